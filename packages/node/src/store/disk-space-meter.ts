import { type Logger, Semaphore } from '@cordillera/base'
import type { StoreMonitor } from '@cordillera/replicas'
import type { StateGarbageCollector } from '@cordillera/storage'
import type { NodeConfig, NodePlatform } from '../config.js'
import { Ballast } from './ballast.js'

export interface DiskSpaceMeterDeps {
  readonly platform: Pick<NodePlatform, 'logDisk' | 'identityDisk' | 'random'>
  readonly logger: Logger
  readonly storeMonitor: StoreMonitor
  readonly garbageCollector: StateGarbageCollector
  readonly config: Pick<NodeConfig, 'replicas'>
  isClosed(): boolean
}

/**
 * Writes can fill a small volume between two ticks, so using this fraction of the rest measures it.
 */
const UNMEASURED_FRACTION = 1 / 64

/** Measures free space, one call at a time so that calls do not pile up on a stalled disk. */
export class DiskSpaceMeter {
  /** For the placement rules, without the reserve. Undefined for an unlimited disk. */
  disk: { readonly capacityBytes: number; readonly freeBytes: number } | undefined
  readonly #deps: DiskSpaceMeterDeps
  readonly #ballast: Ballast
  readonly #measuring = new Semaphore(1)
  #unmeasuredBytes = 0

  constructor(deps: DiskSpaceMeterDeps) {
    this.#deps = deps
    const { platform, logger, storeMonitor, garbageCollector } = deps
    this.#ballast = new Ballast({
      disk: platform.identityDisk,
      random: platform.random,
      logger,
      storeMonitor,
      garbageCollector,
    })
  }

  get ballastBytes(): number {
    return this.#ballast.bytes
  }

  onLogWritten(bytes: number): void {
    this.#unmeasuredBytes += bytes
    if (this.#unmeasuredBytes > this.#deps.storeMonitor.freeBytes * UNMEASURED_FRACTION) this.measure()
  }

  measure(): void {
    if (!this.#measuring.isFree) return
    this.#unmeasuredBytes = 0
    const { logger } = this.#deps
    // The last figure stays. If it is too high, writes that find the disk full wait for space.
    this.#measuring.run(() => this.#read()).catch((error) => logger.debug('space-unmeasured', { error: String(error) }))
  }

  async #read(): Promise<void> {
    const { platform, config, storeMonitor, isClosed } = this.#deps
    const [freeBytes, sizeBytes] = await Promise.all([platform.logDisk.freeBytes(), platform.logDisk.sizeBytes()])
    if (isClosed()) return
    storeMonitor.onFreeBytes(freeBytes, this.#ballast.bytes)
    this.#ballast.onMeasured(sizeBytes)
    const usable = (bytes: number): number => Math.max(0, bytes - config.replicas.store.diskReserveBytes)
    const isLimited = Number.isFinite(sizeBytes)
    this.disk = isLimited ? { capacityBytes: usable(sizeBytes), freeBytes: usable(freeBytes) } : undefined
  }
}
