import type { Logger } from '@cordillera/base'
import type { Replicas } from '@cordillera/replicas'
import type { Disk, StateStore } from '@cordillera/storage'
import { Ballast } from './ballast.js'

/** Measures what room is left, one measurement at a time: a disk that does not answer must not collect them. */
export interface SpaceMeterDeps {
  readonly disk: Pick<Disk, 'freeBytes'>
  /** The same disk, for files in the directory of the ballast. */
  readonly ballastDisk: Disk
  readonly logger: Logger
  readonly stores: Replicas['stores']
  readonly state: StateStore
  isClosed(): boolean
}

export class SpaceMeter {
  readonly #deps: SpaceMeterDeps
  readonly #ballast: Ballast
  #isMeasuring = false

  constructor(deps: SpaceMeterDeps) {
    this.#deps = deps
    const { ballastDisk: disk, logger, stores, state } = deps
    this.#ballast = new Ballast({ disk, logger, stores, state })
  }

  measure(): void {
    if (this.#isMeasuring) return
    this.#isMeasuring = true
    const { disk, logger } = this.#deps
    disk
      .freeBytes()
      .then((freeBytes) => this.#onMeasured(freeBytes))
      .catch((error) => logger.debug('space-unmeasured', { error: String(error) }))
      .finally(() => {
        this.#isMeasuring = false
      })
  }

  #onMeasured(freeBytes: number): void {
    const { stores, isClosed } = this.#deps
    if (isClosed()) return
    stores.onFreeBytes(freeBytes, this.#ballast.bytes)
    this.#ballast.onMeasured()
  }
}
