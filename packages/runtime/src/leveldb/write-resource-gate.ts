import { CordilleraError, type Logger } from '@cordillera/base'
import { delay } from '../platform/host-timers.js'
import { hasSpareDescriptors } from '../platform/spare-descriptors.js'
import { freeBytesAt } from '../platform/volume.js'

/** Nothing reports that space or a descriptor has become free, so the gate polls. */
const POLL_MS = 100
/** A batch goes to LevelDB's log, and then to a table. */
const WRITES_OF_BATCH = 2
/** Room for the manifest, and for files that are rounded up to whole blocks. */
const MARGIN_BYTES = 32 << 10

/**
 * Holds a write back until LevelDB has the space and the file descriptors for it, because LevelDB
 * refuses all writes once one has failed. Waiting is safe, since the Raft log already has the data.
 */
export class WriteResourceGate {
  /** False while the database opens or closes, because a wait might never end. */
  mayWait = false
  readonly #directory: string
  readonly #logger: Logger | undefined
  #isWaiting = false

  constructor(directory: string, logger: Logger | undefined) {
    this.#directory = directory
    this.#logger = logger
  }

  /** Rejects with `DISK_FULL` if it may not wait for space. Half a batch would only fill the disk. */
  async pass(batchBytes: number): Promise<void> {
    for (;;) {
      const hasSpace = freeBytesAt(this.#directory) >= WRITES_OF_BATCH * batchBytes + MARGIN_BYTES
      if (hasSpace && (!this.mayWait || hasSpareDescriptors())) break
      if (!this.mayWait)
        throw new CordilleraError('DISK_FULL', { detail: `${this.#directory} has no room; free some space` })
      if (!this.#isWaiting) this.#logger?.warn('state-waiting', { lacking: hasSpace ? 'descriptors' : 'space' })
      this.#isWaiting = true
      await delay(POLL_MS)
    }
    this.#isWaiting = false
  }
}
