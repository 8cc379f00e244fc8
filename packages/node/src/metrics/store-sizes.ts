import type { Logger } from '@cordillera/base'
import type { Disk, StateStore } from '@cordillera/storage'

interface StoreSizesDeps {
  readonly disk: Disk
  readonly state: Pick<StateStore, 'sizeOf'>
  readonly logger: Logger
}

/** The last measured sizes. A scrape never waits for them, because the disk may be stalled. */
export class StoreSizes {
  diskBytes = 0
  dataBytes = 0
  readonly #deps: StoreSizesDeps
  #isMeasuring = false

  constructor(deps: StoreSizesDeps) {
    this.#deps = deps
  }

  async refresh(): Promise<void> {
    if (this.#isMeasuring) return
    this.#isMeasuring = true
    const { disk, state, logger } = this.#deps
    try {
      this.diskBytes = await disk.sizeBytes()
      this.dataBytes = (await state.sizeOf({ start: '', end: null })).bytes
    } catch (error) {
      logger.debug('store-size-unknown', { error: String(error) })
    }
    this.#isMeasuring = false
  }
}
