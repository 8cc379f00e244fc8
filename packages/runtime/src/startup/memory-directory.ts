import { CordilleraError } from '@cordillera/base'
import { MemoryEngine, OverlayDisk, type StateEngine } from '@cordillera/storage'
import { SystemClock } from '../platform/system-clock.js'
import type { NodeDirectory } from './data-directory.js'

/** A data directory without files. One node after the other may use it, and finds the same data. */
export class MemoryDirectory implements NodeDirectory {
  readonly identityDisk = new OverlayDisk()
  readonly logDisk = new OverlayDisk()
  readonly lossDetector = { isGone: () => false, goneError: () => new CordilleraError('DIRECTORY_INVALID') }
  #engine: MemoryEngine | undefined

  async openEngine(): Promise<StateEngine> {
    await this.close()
    this.#engine = this.#engine?.reopen() ?? new MemoryEngine({ clock: new SystemClock() })
    return this.#engine
  }

  async close(): Promise<void> {
    await this.#engine?.close()
    this.#engine?.settleBatches()
  }
}
