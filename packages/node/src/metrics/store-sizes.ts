import type { DiskUse } from '@cordillera/api'
import type { Logger } from '@cordillera/base'
import type { Disk, RaftLog, StateStore } from '@cordillera/storage'

export interface StoreSizesDeps {
  readonly disk: Disk
  readonly state: Pick<StateStore, 'sizeOf' | 'diskBytes'>
  readonly log: Pick<RaftLog, 'stats'>
  readonly space: { readonly ballastBytes: number }
  readonly logger: Logger
}

/** The last measured sizes. A scrape never waits for them, because the disk may be stalled. */
export class StoreSizes {
  diskBytes = 0
  dataBytes = 0
  used: DiskUse | undefined
  readonly #deps: StoreSizesDeps
  #isMeasuring = false

  constructor(deps: StoreSizesDeps) {
    this.#deps = deps
  }

  async measureUse(): Promise<DiskUse> {
    const { state, log, space } = this.#deps
    const { logBytes: raftLog, spareBytes: spareSegments } = log.stats
    this.used = { ...(await state.diskBytes()), raftLog, spareSegments, reserved: space.ballastBytes }
    return this.used
  }

  async refresh(): Promise<void> {
    if (this.#isMeasuring) return
    this.#isMeasuring = true
    const { disk, state, logger } = this.#deps
    try {
      this.diskBytes = await disk.sizeBytes()
      this.dataBytes = (await state.sizeOf({ start: '', end: null })).bytes
      await this.measureUse()
    } catch (error) {
      logger.debug('store-size-unknown', { error: String(error) })
    }
    this.#isMeasuring = false
  }
}
