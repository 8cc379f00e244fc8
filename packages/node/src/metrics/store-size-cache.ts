import type { DiskUse } from '@cordillera/api'
import { SingleFlight } from '@cordillera/base'
import { gapsBetween } from '@cordillera/ranges'
import type { HealthContext } from '../health-context.js'

type StoreSizeCacheDeps = Pick<HealthContext, 'platform' | 'logger' | 'log' | 'stateStore' | 'space' | 'replicas'>

/** The most replicas that a report or a scrape measures one by one. */
export const MEASURED_REPLICAS_MAX = 100

/** The last measured sizes. A scrape never waits for them, because the disk may be stalled. */
export class StoreSizeCache {
  diskBytes = 0
  dataBytes = 0
  used: DiskUse | undefined
  readonly #deps: StoreSizeCacheDeps
  readonly #measuring = new SingleFlight()

  constructor(deps: StoreSizeCacheDeps) {
    this.#deps = deps
  }

  async measureUse(): Promise<DiskUse> {
    const { stateStore, log, space } = this.#deps
    const { logBytes: raftLog, spareBytes: spareSegments } = log.stats
    this.used = { ...(await stateStore.sizes.diskBytes()), raftLog, spareSegments, reserved: space.ballastBytes }
    return this.used
  }

  /** Counts as `node ls` does. On a small store, the dead copies of moved ranges would stand out. */
  async #measureData(): Promise<number> {
    const { replicas, stateStore } = this.#deps
    if (replicas.size > MEASURED_REPLICAS_MAX) return (await stateStore.sizes.sizeOf({ start: '', end: null })).bytes
    const held = Array.from(replicas.replicas(), ({ descriptor }) => descriptor)
    held.sort((a, b) => (a.start < b.start ? -1 : 1))
    let bytes = 0
    // Between the gaps lie runs of neighbours, and each run needs only one measurement.
    for (const run of gapsBetween(gapsBetween(held))) bytes += (await stateStore.sizes.sizeOf(run)).bytes
    return bytes
  }

  refresh(): Promise<void> {
    const { platform, logger } = this.#deps
    const measure = async (): Promise<void> => {
      this.diskBytes = await platform.logDisk.sizeBytes()
      this.dataBytes = await this.#measureData()
      await this.measureUse()
    }
    return this.#measuring.run(measure).catch((error) => logger.debug('store-size-unknown', { error: String(error) }))
  }
}
