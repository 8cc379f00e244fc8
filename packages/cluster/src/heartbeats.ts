import { type Clock, CordilleraError, type Logger, type NodeId, type RangeId, type Term } from '@cordillera/base'
import type { RangeFinder } from '@cordillera/range-operations'
import { type Descriptor, SYSTEM_RANGE_ID } from '@cordillera/ranges'
import type { Replica, Replicas } from '@cordillera/replicas'
import type { Calls } from '@cordillera/rpc'
import type { StateStore } from '@cordillera/storage'
import { HEARTBEAT, type HeartbeatAnswer, type RangeBeat } from './heartbeat-call.js'
import type { LoadMeter } from './load-meter.js'

/**
 * Tells the placement driver, wherever it is, about once a second what has changed of the ranges that are led here; everything when
 * it is another driver, when that one asks for it, and now and then. What it answers is what this node is to be.
 */
export interface HeartbeatsDeps {
  readonly replicas: Replicas
  readonly state: StateStore
  readonly load: LoadMeter
  readonly calls: Calls
  readonly finder: Pick<RangeFinder, 'nodesOf'>
  readonly clock: Clock
  readonly logger: Logger
  /** The driver has answered. */
  onAnswer(answer: HeartbeatAnswer): void
}

interface Reported {
  readonly at: string
  readonly bytes: number
  readonly load: number
}

/** Beats from one that tells everything to the next: where thousands of ranges rest, telling them costs more than they do. */
const FULL_BEATS = 60
const FULL_BEATS_PER_RANGE = 0.1
const FULL_BEATS_MAX = 300
/** A change of less than this part of a figure is told with the next full beat. */
const PART = 0.1
/** A range that nothing was applied to is measured again so late: what it takes on disk changes with compactions alone. */
const MEASURE_MS = 600_000
const LOAD_MIN = 5
const BYTES_MIN = 256 << 10
const LAG_ENTRIES_MAX = 1_024

interface Measured {
  readonly version: number
  readonly appliedIndex: number
  readonly atMs: number
  readonly bytes: number
}

export class Heartbeats {
  readonly #deps: HeartbeatsDeps
  readonly #reported = new Map<RangeId, Reported>()
  /** Of what has been told, ranges that rested without load, as they were: there is nothing new of them while they are that. */
  readonly #quiesced = new Map<RangeId, { readonly descriptor: Descriptor; readonly term: Term }>()
  /** Since when a range has been of its version. */
  readonly #since = new Map<RangeId, { readonly version: number; readonly atMs: number }>()
  readonly #measured = new Map<RangeId, Measured>()
  #driver: NodeId = 0
  #sequence = 0
  #beatsToFull = 0
  #isInFlight = false

  constructor(deps: HeartbeatsDeps) {
    this.#deps = deps
  }

  /**
   * To be called about once a second; nothing happens while a beat is under way. `isSweep`: every range is looked at; otherwise those
   * that do not rest, unless the driver lacks everything.
   */
  onSecond(isSweep = true): void {
    if (this.#isInFlight) return
    this.#isInFlight = true
    this.#beat(isSweep)
      .catch((error) => {
        if (!(error instanceof CordilleraError)) this.#deps.logger.error('heartbeat-failed', { error: String(error) })
        this.#driver = 0
      })
      .finally(() => {
        this.#isInFlight = false
      })
  }

  async #beat(isSweep: boolean): Promise<void> {
    const { calls, finder, onAnswer } = this.#deps
    const driver = finder.nodesOf(SYSTEM_RANGE_ID).find((node) => calls.canReach(node)) ?? 0
    if (driver === 0) return
    if (driver !== this.#driver || this.#beatsToFull-- <= 0) this.#resync(driver)
    const isFull = this.#reported.size === 0
    const ranges = await this.#changed(isSweep || isFull)
    if (isFull) this.#beatsToFull = fullBeats(ranges.length)
    const heartbeat = { sequence: ++this.#sequence, isFull, ranges, loadDrift: this.#loadDrift() }
    const answer = await calls.ask(driver, HEARTBEAT, heartbeat)
    if (answer.resync) this.#driver = 0
    onAnswer(answer)
  }

  #resync(driver: NodeId): void {
    this.#driver = driver
    this.#reported.clear()
    this.#quiesced.clear()
  }

  async #changed(isSweep: boolean): Promise<RangeBeat[]> {
    const { replicas, load } = this.#deps
    const beats: RangeBeat[] = []
    const led = new Set<RangeId>()
    for (const replica of [...(isSweep ? replicas.replicas() : replicas.awake())]) {
      if (replica.isClosed || !replica.isUsable) continue
      const { rangeId, epoch } = replica.descriptor
      led.add(rangeId)
      if (this.#isStillQuiesced(replica)) continue
      this.#noteVersion(rangeId, epoch.version)
      const bytes = await this.#bytesOf(replica)
      const split = load.splitOf(replica)
      const isLoadKnown = load.steadyOf(rangeId) !== undefined
      const behind = this.#behind(replica)
      const at = [replica.term, epoch.version, epoch.confVersion, isLoadKnown, behind, split?.kind, split?.key].join(
        ':',
      )
      const now = { at, bytes, load: this.#loadOf(rangeId) }
      const isQuiesced = replica.core.quiescent && isLoadKnown && now.load === 0 && split === undefined
      if (isQuiesced) this.#quiesced.set(rangeId, { descriptor: replica.descriptor, term: replica.term })
      else this.#quiesced.delete(rangeId)
      if (!hasChanged(this.#reported.get(rangeId), now)) continue
      this.#reported.set(rangeId, now)
      beats.push({ ...this.#describe(replica, bytes), ...(split && { loadSplit: split }) })
    }
    if (!isSweep) return beats
    for (const known of [this.#reported, this.#quiesced, this.#since, this.#measured]) {
      for (const rangeId of known.keys()) if (!led.has(rangeId)) known.delete(rangeId)
    }
    return beats
  }

  #isStillQuiesced({ descriptor, term, core }: Replica): boolean {
    const quiesced = this.#quiesced.get(descriptor.rangeId)
    if (quiesced === undefined || !core.quiescent) return false
    return quiesced.descriptor === descriptor && quiesced.term === term && this.#loadOf(descriptor.rangeId) === 0
  }

  #loadOf(rangeId: RangeId): number {
    const { readsPerSec = 0, writesPerSec = 0 } = this.#deps.load.steadyOf(rangeId) ?? {}
    return readsPerSec + writesPerSec
  }

  /** See {@link Heartbeat}. Of ranges of which {@link PART} is all that is not told, so that it is about 1. */
  #loadDrift(): number {
    let [reported, now] = [0, 0]
    for (const [rangeId, { load }] of this.#reported) {
      if (load * PART < LOAD_MIN) continue
      reported += load
      now += this.#loadOf(rangeId)
    }
    return reported === 0 ? 1 : now / reported
  }

  /** Asking the engine costs more than all the rest of a beat: ranges at rest are not asked for. */
  async #bytesOf({ descriptor, core: { appliedIndex } }: Replica): Promise<number> {
    const { state, clock } = this.#deps
    const { rangeId, epoch } = descriptor
    const known = this.#measured.get(rangeId)
    const isSame = known?.version === epoch.version && known.appliedIndex === appliedIndex
    if (isSame && clock.now() - known.atMs < MEASURE_MS) return known.bytes
    const bytes = await state.approximateBytes(descriptor)
    this.#measured.set(rangeId, { version: epoch.version, appliedIndex, atMs: clock.now(), bytes })
    return bytes
  }

  #describe(replica: Replica, bytes: number): RangeBeat {
    const { clock, load } = this.#deps
    const { descriptor, term } = replica
    const { rangeId } = descriptor
    const steady = load.steadyOf(rangeId)
    const { readsPerSec, writesPerSec } = steady ?? { readsPerSec: 0, writesPerSec: 0 }
    const unchangedMs = Math.max(0, clock.now() - this.#since.get(rangeId)!.atMs)
    const behind = this.#behind(replica)
    return {
      descriptor,
      term,
      bytes,
      isLoadKnown: steady !== undefined,
      readsPerSec,
      writesPerSec,
      loadMaxPerSec: load.maxOf(rangeId),
      unchangedMs,
      behind,
    }
  }

  #noteVersion(rangeId: RangeId, version: number): void {
    if (this.#since.get(rangeId)?.version === version) return
    this.#since.set(rangeId, { version, atMs: this.#deps.clock.now() })
  }

  #behind({ core, descriptor, replicaId }: Replica): NodeId[] {
    return descriptor.replicas.flatMap((place) => {
      if (place.replicaId === replicaId) return []
      const progress = core.progressOf(place.replicaId)
      return progress === undefined || core.lastIndex - progress.matchIndex > LAG_ENTRIES_MAX ? [place.nodeId] : []
    })
  }
}

function hasChanged(reported: Reported | undefined, now: Reported): boolean {
  if (reported === undefined || reported.at !== now.at) return true
  const isOther = (before: number, after: number, min: number): boolean =>
    Math.abs(after - before) > Math.max(min, PART * Math.max(before, after))
  return isOther(reported.bytes, now.bytes, BYTES_MIN) || isOther(reported.load, now.load, LOAD_MIN)
}

function fullBeats(ranges: number): number {
  return Math.min(FULL_BEATS_MAX, Math.max(FULL_BEATS, FULL_BEATS_PER_RANGE * ranges))
}
