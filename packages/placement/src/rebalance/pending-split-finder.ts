import type { Clock, RangeId } from '@cordillera/base'
import { type Descriptor, SYSTEM_RANGE_ID } from '@cordillera/ranges'
import { SAMPLES_MIN } from '../heartbeats/load-split-sampler.js'
import { dueLoadSplits } from '../rules/bottleneck-report.js'
import type { ClusterState } from '../rules/cluster-state.js'

/** A range that has not split after this long may have no split key. */
const SPLIT_MS = 30_000

/** A range has been due to split since this time. A split changes its version. */
interface Wait {
  readonly version: number
  readonly sinceMs: number
}

/**
 * Finds the ranges that are about to split. A forecast does not split, but the halves will have to
 * be balanced too. A range that cannot split stops counting, or `balanced` would never come.
 */
export class PendingSplitFinder {
  readonly #clock: Clock
  #large: readonly Descriptor[] = []
  #largeSinceMs = 0
  /** The ranges that should split for load, but have no split key. */
  #keyless = new Map<RangeId, Wait>()

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Large ranges queue for their splits, so all of them count for as long as any splits. */
  bySize({ ranges, settings }: ClusterState): RangeId[] {
    const nowMs = this.#clock.now()
    const large = ranges
      .filter(({ bytes, descriptor }) => bytes > settings.rangeSplitBytes && descriptor.rangeId !== SYSTEM_RANGE_ID)
      .map(({ descriptor }) => descriptor)
    if (!areSameRanges(large, this.#large)) this.#largeSinceMs = nowMs
    this.#large = large
    return nowMs - this.#largeSinceMs < SPLIT_MS ? large.map(({ rangeId }) => rangeId) : []
  }

  /** A range without a split key counts until its samples have had time to show one. */
  forLoad(cluster: ClusterState): RangeId[] {
    const nowMs = this.#clock.now()
    const due: RangeId[] = []
    const keyless = new Map<RangeId, Wait>()
    for (const { rangeId, requests, reported } of dueLoadSplits(cluster)) {
      if (reported.loadSplit?.kind === 'key') {
        due.push(rangeId)
        continue
      }
      const { version } = reported.descriptor.epoch
      const known = this.#keyless.get(rangeId)
      const wait = known?.version === version ? known : { version, sinceMs: nowMs }
      keyless.set(rangeId, wait)
      const samplingMs = (1_000 * SAMPLES_MIN) / requests
      if (nowMs - wait.sinceMs < samplingMs + SPLIT_MS) due.push(rangeId)
    }
    this.#keyless = keyless
    return due
  }
}

function areSameRanges(a: readonly Descriptor[], b: readonly Descriptor[]): boolean {
  if (a.length !== b.length) return false
  return a.every(({ rangeId, epoch }, at) => rangeId === b[at]!.rangeId && epoch.version === b[at]!.epoch.version)
}
