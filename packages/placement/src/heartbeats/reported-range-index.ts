import type { NodeId, RangeId } from '@cordillera/base'
import { compareEpochs, type Descriptor, firstEndingAfter, gapsBetween, type Span } from '@cordillera/ranges'
import { RangeDescriptorCache } from '@cordillera/rpc'
import { LOAD_MEMORY_MS } from '../rules/bottleneck-detector.js'
import { diskBytesOf } from '../rules/cluster-state.js'
import { activityOf, addRates, IDLE, NO_RATES, scaleRates } from '../rules/resources.js'
import type { Heartbeat, RangeReport } from './heartbeat-rpc.js'
import { SplitMergeLoadEstimator } from './split-merge-load-estimator.js'

export interface CachedRange extends Omit<RangeReport, 'unchangedMs'> {
  readonly leader: NodeId
  readonly lastChangedMs: number
}

/** Network delays make `lastChangedMs` vary between reports. */
const JITTER_MS = 5_000
/** A store has usually freed the space of a removed replica within this time. */
const RELEASE_MS = 120_000
const UNKNOWN_LOAD = { isLoadKnown: false, loadMaxPerSec: 0, ...NO_RATES }

/**
 * The driver's in-memory view of all ranges, built from heartbeats. Its ranges never overlap. A
 * newer descriptor replaces older ones, and within one epoch the higher term wins.
 */
export class ReportedRangeIndex {
  readonly #order = new RangeDescriptorCache()
  readonly #ranges = new Map<RangeId, CachedRange>()
  readonly #heartbeats = new Map<NodeId, Omit<Heartbeat, 'isFull' | 'ranges'> & { readonly atMs: number }>()
  readonly #inherited = new SplitMergeLoadEstimator()
  /** Replicas that were recently removed, oldest first. */
  readonly #released: { readonly nodeId: NodeId; readonly bytes: number; readonly atMs: number }[] = []
  changes = 0

  /** Returns false after a gap in the sequence. The node must then send a full heartbeat. */
  onHeartbeat(nodeId: NodeId, heartbeat: Heartbeat, nowMs: number): boolean {
    const { isFull, ranges, ...figures } = heartbeat
    const known = this.#heartbeats.get(nodeId)
    if (!isFull && known?.sequence !== figures.sequence - 1) return false
    this.#heartbeats.set(nodeId, { ...figures, atMs: nowMs })
    while (nowMs - (this.#released[0]?.atMs ?? nowMs) >= RELEASE_MS) this.#released.shift()
    for (const report of ranges) this.#learn(nodeId, report, nowMs)
    return true
  }

  lastHeartbeatMs(nodeId: NodeId): number | undefined {
    return this.#heartbeats.get(nodeId)?.atMs
  }

  reachabilityOf(nodeId: NodeId): Heartbeat['reachability'] {
    return this.#heartbeats.get(nodeId)?.reachability
  }

  /** The part of a `ReportedNode` that comes from heartbeats. */
  figuresOf(nodeId: NodeId) {
    const { utilization = IDLE, bottlenecks = [], isGateway = false, disk } = this.#heartbeats.get(nodeId) ?? {}
    const releasedBytes = this.#released.reduce((sum, one) => (one.nodeId === nodeId ? sum + one.bytes : sum), 0)
    return { utilization, bottlenecks, isGateway, disk, releasedBytes }
  }

  get(rangeId: RangeId): CachedRange | undefined {
    return this.#ranges.get(rangeId)
  }

  /** In no order, but cheaper than {@link ranges}. */
  reported(): Iterable<CachedRange> {
    return this.#ranges.values()
  }

  /**
   * All ranges in key order. An unknown load counts as the mean. Counting it as zero would draw
   * more leaderships to a node that has just received some.
   */
  ranges(): CachedRange[] {
    const ranges = Array.from(this.#order.all(), ({ rangeId }) => this.#ranges.get(rangeId)!)
    const known = ranges.filter(({ isLoadKnown }) => isLoadKnown)
    const busy = known.filter((range) => activityOf(range) > 0)
    const mean = scaleRates(busy.reduce(addRates, NO_RATES), 1 / Math.max(1, known.length))
    return ranges.map((range) => (range.isLoadKnown ? this.#withDrift(range) : { ...range, ...mean }))
  }

  #withDrift(range: CachedRange): CachedRange {
    const { loadDrift = 1 } = this.#heartbeats.get(range.leader) ?? {}
    if (loadDrift === 1 || activityOf(range) === 0) return range
    return { ...range, ...scaleRates(range, loadDrift) }
  }

  /** The spans that no known range covers. */
  gaps(): Span[] {
    return gapsBetween(this.#order.all())
  }

  /** True if every gap lies within `except`. */
  isComplete(except: readonly Span[] = []): boolean {
    return this.gaps().every((gap) => isWithin(gap, except))
  }

  get ledCount(): number {
    let count = 0
    for (const { leader } of this.#ranges.values()) if (leader !== 0) count++
    return count
  }

  /** The spans for which no leader has reported. */
  leaderless(): Span[] {
    return gapsBetween(this.#order.all().filter(({ rangeId }) => this.#ranges.get(rangeId)!.leader !== 0))
  }

  /** Adds leaderless ranges, which appear in no heartbeat. Never replaces a range with a leader. */
  fillGaps(descriptors: Iterable<Descriptor>, nowMs: number): void {
    const leaderless = this.leaderless()
    for (const descriptor of descriptors) {
      if (!isWithin(descriptor, leaderless) || !this.#tryInsert(descriptor)) continue
      const range = { descriptor, leader: 0, term: 0, bytes: 0, behind: [], lastChangedMs: nowMs, ...UNKNOWN_LOAD }
      this.#ranges.set(descriptor.rangeId, range)
      this.changes++
    }
  }

  /** Returns the ranges that the descriptor replaces, or undefined if it is stale. */
  #tryInsert(descriptor: Descriptor): CachedRange[] | undefined {
    const replaced = this.#order.tryLearn(descriptor)?.flatMap(({ rangeId }) => this.#ranges.get(rangeId) ?? [])
    for (const range of replaced ?? []) this.#ranges.delete(range.descriptor.rangeId)
    return replaced
  }

  #learn(nodeId: NodeId, { unchangedMs, ...report }: RangeReport, nowMs: number): void {
    const { descriptor, term } = report
    const known = this.#ranges.get(descriptor.rangeId)
    const isKnown = known !== undefined && compareEpochs(known.descriptor.epoch, descriptor.epoch) === 0
    if (isKnown && term < known.term) return
    const replaced = isKnown ? [] : this.#tryInsert(descriptor)
    if (replaced === undefined) return
    const isSameSpan = known?.descriptor.epoch.version === descriptor.epoch.version
    for (const { nodeId } of isSameSpan && !isKnown ? known.descriptor.replicas : []) {
      const hasLeft = descriptor.replicas.every((replica) => replica.nodeId !== nodeId)
      if (hasLeft) this.#released.push({ nodeId, bytes: diskBytesOf(report), atMs: nowMs })
    }
    const former = isSameSpan ? known : this.#inherited.take(descriptor, replaced)
    const measured = report.isLoadKnown ? report : (former ?? report)
    const load = { isLoadKnown: measured.isLoadKnown, ...scaleRates(measured, 1) }
    const learned = { leader: nodeId, lastChangedMs: nowMs - unchangedMs, ...report, ...load }
    if (isSameSpan) {
      // A new leader knows nothing of the range's past. A merge often moves a leader first, and
      // must not wait for another cooldown then.
      learned.lastChangedMs = Math.min(learned.lastChangedMs, known.lastChangedMs)
      const knowsPeak = unchangedMs >= LOAD_MEMORY_MS
      if (!knowsPeak) learned.loadMaxPerSec = Math.max(learned.loadMaxPerSec, known.loadMaxPerSec)
    } else if (known !== undefined && (replaced.length > 1 || known.descriptor.end === descriptor.end)) {
      // A range keeps its age through a merge, or the number of ranges would only halve per cooldown.
      // An aborted merge also raises the version, but has a back-off of its own.
      learned.lastChangedMs = known.lastChangedMs
      const peaks = replaced.reduce((sum, { loadMaxPerSec }) => sum + loadMaxPerSec, 0)
      learned.loadMaxPerSec = Math.max(learned.loadMaxPerSec, peaks)
    }
    // A full heartbeat mostly repeats itself. Keeping the old objects saves garbage collection.
    if (isKnown && isRepeated(known, learned)) return
    this.#ranges.set(descriptor.rangeId, learned)
    this.changes++
  }
}

function isRepeated(known: CachedRange, reported: CachedRange): boolean {
  return (
    known.leader === reported.leader &&
    known.term === reported.term &&
    known.bytes === reported.bytes &&
    known.unflushedBytes === reported.unflushedBytes &&
    known.isLoadKnown === reported.isLoadKnown &&
    known.readsPerSec === reported.readsPerSec &&
    known.writesPerSec === reported.writesPerSec &&
    known.diskBytes === reported.diskBytes &&
    activityOf(known) === activityOf(reported) &&
    known.loadMaxPerSec === reported.loadMaxPerSec &&
    known.behind.length + reported.behind.length === 0 &&
    known.loadSplit === undefined &&
    reported.loadSplit === undefined &&
    Math.abs(known.lastChangedMs - reported.lastChangedMs) < JITTER_MS
  )
}

/** `gaps` must be sorted. */
function isWithin(span: Span, gaps: readonly Span[]): boolean {
  const gap = firstEndingAfter(gaps, span)
  if (gap === undefined || gap.start > span.start) return false
  return gap.end === null || (span.end !== null && span.end <= gap.end)
}
