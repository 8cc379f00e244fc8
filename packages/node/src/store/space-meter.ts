import type { Logger } from '@cordillera/base'
import type { Replicas } from '@cordillera/replicas'
import type { StateStore } from '@cordillera/storage'
import type { NodePorts } from '../config.js'
import { Ballast } from './ballast.js'

export interface SpaceMeterDeps {
  readonly ports: Pick<NodePorts, 'logDisk' | 'identityDisk'>
  readonly logger: Logger
  readonly stores: Replicas['stores']
  readonly state: StateStore
  isClosed(): boolean
}

/** Measures free space, one call at a time so that calls do not pile up on a stalled disk. */
export class SpaceMeter {
  readonly #deps: SpaceMeterDeps
  readonly #ballast: Ballast
  #isMeasuring = false

  constructor(deps: SpaceMeterDeps) {
    this.#deps = deps
    this.#ballast = new Ballast({ ...deps, disk: deps.ports.identityDisk })
  }

  measure(): void {
    if (this.#isMeasuring) return
    this.#isMeasuring = true
    const { ports, logger } = this.#deps
    ports.logDisk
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
