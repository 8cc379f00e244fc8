import type { Logger } from '@cordillera/base'
import type { Replicas } from '@cordillera/replicas'
import type { Disk, StateStore } from '@cordillera/storage'
import { Ballast } from './ballast.js'

/** Measures what room is left, one measurement at a time: a disk that does not answer must not collect them. */
export interface SpaceMeterParts {
  readonly disk: Pick<Disk, 'freeBytes'>
  /** The same disk, for files in the directory of the ballast. */
  readonly ballastDisk: Disk
  readonly logger: Logger
  readonly stores: Replicas['stores']
  readonly state: StateStore
  isClosed(): boolean
}

export class SpaceMeter {
  readonly #parts: SpaceMeterParts
  readonly #ballast: Ballast
  #isMeasuring = false

  constructor(parts: SpaceMeterParts) {
    this.#parts = parts
    const { ballastDisk: disk, logger, stores, state } = parts
    this.#ballast = new Ballast({ disk, logger, stores, state })
  }

  measure(): void {
    if (this.#isMeasuring) return
    this.#isMeasuring = true
    const { disk, logger } = this.#parts
    disk
      .freeBytes()
      .then((freeBytes) => this.#onMeasured(freeBytes))
      .catch((error) => logger.debug('space-unmeasured', { error: String(error) }))
      .finally(() => {
        this.#isMeasuring = false
      })
  }

  #onMeasured(freeBytes: number): void {
    const { stores, isClosed } = this.#parts
    if (isClosed()) return
    stores.onFreeBytes(freeBytes, this.#ballast.bytes)
    this.#ballast.onMeasured()
  }
}
