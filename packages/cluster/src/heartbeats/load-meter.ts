import type { Random, RangeId } from '@cordillera/base'
import type { Replica } from '@cordillera/replicas'
import type { LoadSplit } from '../rules/cluster-picture.js'
import { LoadSampler } from './load-sampler.js'

export interface Load {
  readonly readsPerSec: number
  readonly writesPerSec: number
}

export const PEAK_MINUTES = 6
/** The window of the moving average in {@link LoadMeter.steadyOf}. */
const STEADY_SECONDS = 15
const SHIFTING_SECONDS = 3
/** A leader's first seconds say little about its future load. */
const WARM_UP_SECONDS = 5
/** With clients spread over all nodes, a leader that is worth relieving stays below two thirds. */
const GATEWAY_SHARE_MIN = 0.8
const NO_LOAD: Load = { readsPerSec: 0, writesPerSec: 0 }
const UNMEASURED = { load: NO_LOAD, steady: NO_LOAD, ledSeconds: undefined }

interface Measured {
  sampledAt: number
  /** The epoch's version. A split or merge restarts the steady average. */
  version: number
  reads: number
  writes: number
  load: Load
  steady: Load
  /** Counts only whole intervals. Undefined if the replica did not lead at the last sample. */
  ledSeconds: number | undefined
  /** The peak of each minute, oldest first. */
  readonly maxima: number[]
}

interface Sampling {
  /** The epoch's version. A split or merge invalidates the samples. */
  readonly version: number
  readonly sampler: LoadSampler
}

/**
 * Derives request rates from the replicas' counters, which adds no work to a request. Only leaders
 * that approach the split threshold get a {@link LoadSampler}.
 */
export class LoadMeter {
  readonly #random: Random
  readonly #samplings = new WeakMap<Replica, Sampling>()
  /** The threshold for load-based splits. 0 while the driver wants no split keys. */
  splitLoadPerSec = 0
  /** Shortens the steady average. A lagging one would make older ranges look lighter than new. */
  isLoadShifting = false
  readonly #byRange = new Map<RangeId, Measured>()
  #seconds = 0
  #accepted = 0
  #acceptedPerSec = 0
  #total: Load = NO_LOAD

  constructor(random: Random) {
    this.#random = random
  }

  get total(): Load {
    return this.#total
  }

  /** See `NodePicture.isGateway`. */
  get isGateway(): boolean {
    return this.#acceptedPerSec > GATEWAY_SHARE_MIN * (this.#total.readsPerSec + this.#total.writesPerSec)
  }

  /** Call once a second, with the counters of this node's router. */
  sampleGateway({ reads, writes, scans }: Readonly<Record<'reads' | 'writes' | 'scans', number>>): void {
    const accepted = reads + writes + scans
    this.#acceptedPerSec = (this.#acceptedPerSec + accepted - this.#accepted) / 2
    this.#accepted = accepted
  }

  of(rangeId: RangeId): Load {
    return this.#byRange.get(rangeId)?.load ?? NO_LOAD
  }

  /** A slow average for balancing. Undefined until this node has led the range for a while. */
  steadyOf(rangeId: RangeId): Load | undefined {
    const { steady, ledSeconds = 0 } = this.#byRange.get(rangeId) ?? {}
    return ledSeconds < WARM_UP_SECONDS ? undefined : steady
  }

  /** Peak requests per second in the last {@link PEAK_MINUTES} minutes. */
  maxOf(rangeId: RangeId): number {
    return Math.max(0, ...(this.#byRange.get(rangeId)?.maxima ?? []))
  }

  splitOf(replica: Replica): LoadSplit | undefined {
    const { descriptor } = replica
    const sampling = this.#samplings.get(replica)
    return sampling?.version === descriptor.epoch.version ? sampling.sampler.verdict(descriptor) : undefined
  }

  /** Call once a second. In a sweep, `replicas` must be all replicas of the store. */
  sample(replicas: Iterable<Replica>, isSweep: boolean): void {
    const now = ++this.#seconds
    const window = this.isLoadShifting ? SHIFTING_SECONDS : STEADY_SECONDS
    let { readsPerSec, writesPerSec } = this.#total
    for (const replica of replicas) {
      const { rangeId, epoch } = replica.descriptor
      const { reads, writes } = replica.counts
      const range = this.#byRange.get(rangeId)
      if (range === undefined) {
        this.#byRange.set(rangeId, {
          sampledAt: now,
          version: epoch.version,
          reads,
          writes,
          maxima: [0],
          ...UNMEASURED,
        })
        continue
      }
      const { maxima, load: previous, sampledAt } = range
      const seconds = now - sampledAt
      const isIdle = reads === range.reads && writes === range.writes
      const latest = isIdle
        ? NO_LOAD
        : { readsPerSec: (reads - range.reads) / seconds, writesPerSec: (writes - range.writes) / seconds }
      range.sampledAt = now
      range.reads = reads
      range.writes = writes
      range.load = blend(previous, latest, 1 - 0.5 ** seconds)
      readsPerSec += range.load.readsPerSec - previous.readsPerSec
      writesPerSec += range.load.writesPerSec - previous.writesPerSec

      if (range.version !== epoch.version) range.ledSeconds = undefined
      range.version = epoch.version
      // The first interval does not count, because the replica led for only part of it.
      const led = range.ledSeconds === undefined || !replica.isUsable ? 0 : range.ledSeconds + seconds
      range.ledSeconds = replica.isUsable ? led : undefined
      range.steady = led === 0 ? NO_LOAD : blend(range.steady, latest, Math.min(1, seconds / Math.min(led, window)))

      const loadPerSec = range.load.readsPerSec + range.load.writesPerSec
      recordPeak(maxima, Math.floor(now / 60) - Math.floor(sampledAt / 60), loadPerSec)
      this.#updateSampler(replica, loadPerSec)
    }
    this.#total = { readsPerSec, writesPerSec }
    if (isSweep) this.#endSweep()
  }

  /** Forgets removed replicas, and recomputes the total to clear rounding errors. */
  #endSweep(): void {
    let readsPerSec = 0
    let writesPerSec = 0
    for (const [rangeId, { sampledAt, load }] of this.#byRange) {
      if (sampledAt !== this.#seconds) {
        this.#byRange.delete(rangeId)
        continue
      }
      readsPerSec += load.readsPerSec
      writesPerSec += load.writesPerSec
    }
    this.#total = { readsPerSec, writesPerSec }
  }

  #updateSampler(replica: Replica, loadPerSec: number): void {
    const { version } = replica.descriptor.epoch
    const { splitLoadPerSec } = this
    // Start at half the threshold, so that samples are ready when a split is due.
    if (splitLoadPerSec === 0 || !replica.isUsable || loadPerSec <= splitLoadPerSec / 2) {
      if (replica.sampler === undefined) return
      replica.sampler = undefined
      this.#samplings.delete(replica)
      return
    }
    let sampling = this.#samplings.get(replica)
    if (sampling?.version !== version) {
      sampling = { version, sampler: new LoadSampler(this.#random) }
      this.#samplings.set(replica, sampling)
      replica.sampler = sampling.sampler
    }
    sampling.sampler.loadPerSec = loadPerSec
  }
}

function recordPeak(maxima: number[], minutesPassed: number, loadPerSec: number): void {
  for (let i = 0; i < minutesPassed; i++) if (maxima.push(0) > PEAK_MINUTES) maxima.shift()
  maxima[maxima.length - 1] = Math.max(maxima.at(-1)!, loadPerSec)
}

/** One step of a moving average. Allocates nothing for an idle range. */
function blend(average: Load, latest: Load, weight: number): Load {
  const readsPerSec = zeroIfTiny(average.readsPerSec + (latest.readsPerSec - average.readsPerSec) * weight)
  const writesPerSec = zeroIfTiny(average.writesPerSec + (latest.writesPerSec - average.writesPerSec) * weight)
  return readsPerSec + writesPerSec === 0 ? NO_LOAD : { readsPerSec, writesPerSec }
}

function zeroIfTiny(perSec: number): number {
  return perSec < 0.05 ? 0 : perSec
}
