import type { Random, RangeId } from '@cordillera/base'
import type { Replica } from '@cordillera/replicas'
import { PEAK_MINUTES } from '../rules/bottleneck-detector.js'
import type { LoadSplit } from '../rules/cluster-state.js'
import { activityOf, addRates, combineRates, NO_RATES, type RequestRates } from '../rules/resources.js'
import { LoadSplitSampler } from './load-split-sampler.js'

/**
 * The window of the moving average in {@link RangeLoadMeter.steadyOf}. It is long enough that a
 * burst moves no leader.
 */
const STEADY_SECONDS = 15
/** While load shifts, the long average would report the old load and cause wrong moves. */
const SHIFTING_SECONDS = 3
/** A leader's first seconds say little about its future load. */
const WARM_UP_SECONDS = 5
/** With clients spread over all nodes, a leader that is worth relieving stays below two thirds. */
const GATEWAY_FRACTION_MIN = 0.8
const UNMEASURED = { load: NO_RATES, steady: NO_RATES, ledSeconds: undefined }

type Counts = Replica['counts']

interface Measured {
  sampledAt: number
  /** The epoch's version. A split or merge restarts the steady average. */
  version: number
  readonly counts: Counts
  load: RequestRates
  steady: RequestRates
  /** Counts only whole intervals. Undefined if the replica did not lead at the last sample. */
  ledSeconds: number | undefined
  /** The peak of each minute, oldest first. */
  readonly maxima: number[]
}

interface Sampling {
  /** The epoch's version. A split or merge invalidates the samples. */
  readonly version: number
  readonly sampler: LoadSplitSampler
}

/**
 * Derives request rates from the replicas' counters, which adds no work to a request. Only leaders
 * that approach the split threshold get a {@link LoadSplitSampler}.
 */
export class RangeLoadMeter {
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
  #total: RequestRates = NO_RATES

  constructor(random: Random) {
    this.#random = random
  }

  get total(): RequestRates {
    return this.#total
  }

  /** See `ReportedNode.isGateway`. */
  get isGateway(): boolean {
    return this.#acceptedPerSec > GATEWAY_FRACTION_MIN * (this.#total.readsPerSec + this.#total.writesPerSec)
  }

  /** Call once a second, with the counters of this node's router. */
  sampleGateway({ reads, writes, scans }: Readonly<Record<'reads' | 'writes' | 'scans', number>>): void {
    const accepted = reads + writes + scans
    this.#acceptedPerSec = (this.#acceptedPerSec + accepted - this.#accepted) / 2
    this.#accepted = accepted
  }

  of(rangeId: RangeId): RequestRates {
    return this.#byRange.get(rangeId)?.load ?? NO_RATES
  }

  /** A slow average for balancing. Undefined until this node has led the range for a while. */
  steadyOf(rangeId: RangeId): RequestRates | undefined {
    const { steady, ledSeconds = 0 } = this.#byRange.get(rangeId) ?? {}
    return ledSeconds < WARM_UP_SECONDS ? undefined : steady
  }

  /** The peak activity in the last {@link PEAK_MINUTES} minutes. */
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
    let total = this.#total
    for (const replica of replicas) {
      const { rangeId, epoch } = replica.descriptor
      const { counts } = replica
      const range = this.#byRange.get(rangeId)
      if (range === undefined) {
        this.#byRange.set(rangeId, {
          sampledAt: now,
          version: epoch.version,
          counts: { ...counts },
          maxima: [0],
          ...UNMEASURED,
        })
        continue
      }
      const { maxima, load: previous, sampledAt } = range
      const seconds = now - sampledAt
      const latest = ratesBetween(range.counts, counts, seconds)
      range.sampledAt = now
      // A follower has no rates, but the entries that it applies must not count once it leads.
      Object.assign(range.counts, counts)
      range.load = blend(previous, latest, 1 - 0.5 ** seconds)
      if (range.load !== previous)
        total = addRates(
          total,
          combineRates(range.load, previous, (now, before) => now - before),
        )

      if (range.version !== epoch.version) range.ledSeconds = undefined
      range.version = epoch.version
      // The first interval does not count, because the replica led for only part of it.
      const led = range.ledSeconds === undefined || !replica.isReadyLeader ? 0 : range.ledSeconds + seconds
      range.ledSeconds = replica.isReadyLeader ? led : undefined
      range.steady = led === 0 ? NO_RATES : blend(range.steady, latest, Math.min(1, seconds / Math.min(led, window)))

      recordPeak(maxima, Math.floor(now / 60) - Math.floor(sampledAt / 60), activityOf(range.load))
      this.#updateSampler(replica, range.load)
    }
    this.#total = total
    if (isSweep) this.#endSweep()
  }

  /** Forgets removed replicas, and recomputes the total to clear rounding errors. */
  #endSweep(): void {
    let total = NO_RATES
    for (const [rangeId, { sampledAt, load }] of this.#byRange) {
      if (sampledAt !== this.#seconds) {
        this.#byRange.delete(rangeId)
        continue
      }
      if (load !== NO_RATES) total = addRates(total, load)
    }
    this.#total = total
  }

  #updateSampler(replica: Replica, load: RequestRates): void {
    const { version } = replica.descriptor.epoch
    const { splitLoadPerSec } = this
    // Start at half the threshold, so that samples are ready when a split is due.
    if (splitLoadPerSec === 0 || !replica.isReadyLeader || activityOf(load) <= splitLoadPerSec / 2) {
      if (replica.sampler === undefined) return
      replica.sampler = undefined
      this.#samplings.delete(replica)
      return
    }
    let sampling = this.#samplings.get(replica)
    if (sampling?.version !== version) {
      sampling = { version, sampler: new LoadSplitSampler(this.#random) }
      this.#samplings.set(replica, sampling)
      replica.sampler = sampling.sampler
    }
    sampling.sampler.onSecond(load.readsPerSec + load.writesPerSec)
  }
}

function recordPeak(maxima: number[], minutesPassed: number, loadPerSec: number): void {
  for (let i = 0; i < minutesPassed; i++) if (maxima.push(0) > PEAK_MINUTES) maxima.shift()
  maxima[maxima.length - 1] = Math.max(maxima.at(-1)!, loadPerSec)
}

function ratesBetween(before: Counts, now: Counts, seconds: number): RequestRates {
  if (now.reads === before.reads && now.writes === before.writes) return NO_RATES
  return {
    readsPerSec: (now.reads - before.reads) / seconds,
    writesPerSec: (now.writes - before.writes) / seconds,
    readBytesPerSec: (now.readBytes - before.readBytes) / seconds,
    writeBytesPerSec: (now.writeBytes - before.writeBytes) / seconds,
    entriesPerSec: (now.entriesApplied - before.entriesApplied) / seconds,
  }
}

/** One step of a moving average. Allocates nothing for an idle range. */
function blend(average: RequestRates, latest: RequestRates, weight: number): RequestRates {
  if (average === NO_RATES && latest === NO_RATES) return NO_RATES
  const blended = combineRates(average, latest, (before, now) => zeroIfTiny(before + (now - before) * weight))
  return blended.readsPerSec + blended.writesPerSec === 0 ? NO_RATES : blended
}

function zeroIfTiny(perSec: number): number {
  return perSec < 0.05 ? 0 : perSec
}
