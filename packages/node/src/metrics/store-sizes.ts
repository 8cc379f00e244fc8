import type { DiskUse } from '@cordillera/api'
import { SingleFlight } from '@cordillera/base'
import type { HealthContext } from '../health-context.js'

type StoreSizesDeps = Pick<HealthContext, 'platform' | 'logger' | 'log' | 'stateStore' | 'space'>

/** The last measured sizes. A scrape never waits for them, because the disk may be stalled. */
export class StoreSizes {
  diskBytes = 0
  dataBytes = 0
  used: DiskUse | undefined
  readonly #deps: StoreSizesDeps
  readonly #measuring = new SingleFlight()

  constructor(deps: StoreSizesDeps) {
    this.#deps = deps
  }

  async measureUse(): Promise<DiskUse> {
    const { stateStore, log, space } = this.#deps
    const { logBytes: raftLog, spareBytes: spareSegments } = log.stats
    this.used = { ...(await stateStore.sizes.diskBytes()), raftLog, spareSegments, reserved: space.ballastBytes }
    return this.used
  }

  refresh(): Promise<void> {
    const { platform, stateStore, logger } = this.#deps
    const measure = async (): Promise<void> => {
      this.diskBytes = await platform.logDisk.sizeBytes()
      this.dataBytes = (await stateStore.sizes.sizeOf({ start: '', end: null })).bytes
      await this.measureUse()
    }
    return this.#measuring.run(measure).catch((error) => logger.debug('store-size-unknown', { error: String(error) }))
  }
}
