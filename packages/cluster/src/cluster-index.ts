import type { Key, NodeId, RangeId } from '@cordillera/base'
import { compareEpochs, type Descriptor, firstEndingAfter, type Span } from '@cordillera/ranges'
import { DescriptorCache } from '@cordillera/rpc'
import type { Heartbeat, RangeBeat } from './heartbeat-call.js'

export interface IndexedRange extends Omit<RangeBeat, 'unchangedMs'> {
  readonly leader: NodeId
  readonly lastChangedMs: number
}

/** Beats travel for different times. */
const SAME_MS = 5_000

/**
 * What the placement driver knows of all ranges, from the heartbeats of those that lead them: what has changed at once, everything
 * now and then. A beat that does not follow the one before is answered with the wish for everything.
 *
 * No two ranges of the index overlap: what is newer takes the place of what is older, as in a gateway's cache. Of one epoch the
 * later term counts. In memory alone: a new driver hears everything anew.
 */
export class ClusterIndex {
  readonly #order = new DescriptorCache()
  readonly #ranges = new Map<RangeId, IndexedRange>()
  readonly #beats = new Map<NodeId, Pick<Heartbeat, 'sequence' | 'loadDrift'> & { readonly atMs: number }>()
  /** Rises whenever there is something new of a range. */
  changes = 0

  /** False: the node is to send everything. */
  onHeartbeat(nodeId: NodeId, { sequence, isFull, ranges, loadDrift }: Heartbeat, nowMs: number): boolean {
    const known = this.#beats.get(nodeId)
    if (!isFull && known?.sequence !== sequence - 1) return false
    this.#beats.set(nodeId, { sequence, loadDrift, atMs: nowMs })
    for (const beat of ranges) this.#learn(nodeId, beat, nowMs)
    return true
  }

  /** When the node was heard last; undefined: not since this driver began. */
  lastHeartbeatMs(nodeId: NodeId): number | undefined {
    return this.#beats.get(nodeId)?.atMs
  }

  get(rangeId: RangeId): IndexedRange | undefined {
    return this.#ranges.get(rangeId)
  }

  /**
   * In the order of keys, with the loads of now. Where nobody knows the load, it is taken for that of the others on average: as none it
   * would draw leaderships to who has just taken some.
   */
  ranges(): IndexedRange[] {
    const ranges = Array.from(this.#order.all(), ({ rangeId }) => this.#ranges.get(rangeId)!)
    const known = ranges.filter(({ isLoadKnown }) => isLoadKnown)
    const meanOf = (figure: 'readsPerSec' | 'writesPerSec'): number =>
      known.reduce((sum, range) => sum + range[figure], 0) / Math.max(1, known.length)
    const mean = { readsPerSec: meanOf('readsPerSec'), writesPerSec: meanOf('writesPerSec') }
    return ranges.map((range) => (range.isLoadKnown ? this.#withLoadOfNow(range) : { ...range, ...mean }))
  }

  #withLoadOfNow(range: IndexedRange): IndexedRange {
    const { readsPerSec, writesPerSec } = range
    const { loadDrift = 1 } = this.#beats.get(range.leader) ?? {}
    if (loadDrift === 1 || readsPerSec + writesPerSec === 0) return range
    return { ...range, readsPerSec: readsPerSec * loadDrift, writesPerSec: writesPerSec * loadDrift }
  }

  /** Whether it has every key: before that a picture of the cluster would be wrong. */
  get isWhole(): boolean {
    return this.gaps().length === 0
  }

  /** The keys of which nothing is known. */
  gaps(): Span[] {
    return this.#between(() => true)
  }

  /** Whether nothing is known of these keys alone. */
  isWholeBut(unknown: readonly Span[]): boolean {
    return this.gaps().every((gap) => isWithin(gap, unknown))
  }

  /** Ranges of which somebody has said that he leads them. */
  get ledCount(): number {
    let count = 0
    for (const { leader } of this.#ranges.values()) if (leader !== 0) count++
    return count
  }

  /** The keys of which nobody has said that he leads them, from one range that is led to the next. */
  unled(): Span[] {
    return this.#between(({ rangeId }) => this.#ranges.get(rangeId)!.leader !== 0)
  }

  /**
   * Takes in ranges where nothing was heard of any: those without a leader are in nobody's heartbeat. Of them only where they are
   * is known; nobody leads them as far as this goes, and whoever does says so with his next beat.
   */
  fillGaps(descriptors: Iterable<Descriptor>, nowMs: number): void {
    const quiet = {
      term: 0,
      bytes: 0,
      isLoadKnown: false,
      readsPerSec: 0,
      writesPerSec: 0,
      loadMaxPerSec: 0,
      behind: [],
    }
    const unled = this.unled()
    for (const descriptor of descriptors) {
      if (!isWithin(descriptor, unled)) continue
      const replaced = this.#order.tryLearn(descriptor)
      if (replaced === undefined) continue
      for (const { rangeId } of replaced) this.#ranges.delete(rangeId)
      this.#ranges.set(descriptor.rangeId, { descriptor, leader: 0, lastChangedMs: nowMs, ...quiet })
      this.changes++
    }
  }

  #between(counts: (descriptor: Descriptor) => boolean): Span[] {
    const gaps: Span[] = []
    let at: Key | null = ''
    for (const one of this.#order.all()) {
      if (!counts(one)) continue
      if (at !== null && at < one.start) gaps.push({ start: at, end: one.start })
      at = one.end
    }
    if (at !== null) gaps.push({ start: at, end: null })
    return gaps
  }

  #learn(nodeId: NodeId, { unchangedMs, ...beat }: RangeBeat, nowMs: number): void {
    const { descriptor, term } = beat
    const known = this.#ranges.get(descriptor.rangeId)
    const isKnown = known !== undefined && compareEpochs(known.descriptor.epoch, descriptor.epoch) === 0
    if (isKnown && term < known.term) return
    if (!isKnown) {
      const replaced = this.#order.tryLearn(descriptor)
      if (replaced === undefined) return
      for (const { rangeId } of replaced) this.#ranges.delete(rangeId)
    }
    const isSameSpan = known?.descriptor.epoch.version === descriptor.epoch.version
    const { isLoadKnown, readsPerSec, writesPerSec } = beat.isLoadKnown || !isSameSpan ? beat : known
    const load = { isLoadKnown, readsPerSec, writesPerSec }
    const learned = { leader: nodeId, lastChangedMs: nowMs - unchangedMs, ...beat, ...load }
    // Most of a full beat was told before. What is known lives long: to put the same in its place would only make garbage of it.
    if (isKnown && isRepeated(known, learned)) return
    this.#ranges.set(descriptor.rangeId, learned)
    this.changes++
  }
}

function isRepeated(known: IndexedRange, reported: IndexedRange): boolean {
  return (
    known.leader === reported.leader &&
    known.term === reported.term &&
    known.bytes === reported.bytes &&
    known.isLoadKnown === reported.isLoadKnown &&
    known.readsPerSec === reported.readsPerSec &&
    known.writesPerSec === reported.writesPerSec &&
    known.loadMaxPerSec === reported.loadMaxPerSec &&
    known.behind.length + reported.behind.length === 0 &&
    known.loadSplit === undefined &&
    reported.loadSplit === undefined &&
    Math.abs(known.lastChangedMs - reported.lastChangedMs) < SAME_MS
  )
}

/** Whether one of the gaps, which are in order, has all of the span. */
function isWithin(span: Span, gaps: readonly Span[]): boolean {
  const gap = firstEndingAfter(gaps, span)
  if (gap === undefined || gap.start > span.start) return false
  return gap.end === null || (span.end !== null && span.end <= gap.end)
}
