import { type BackgroundPriority, CordilleraError, type ReplicaId } from '@cordillera/base'
import { SnapshotDecoder, type SnapshotHead } from './snapshot-codec.js'
import type { SnapshotFiles } from './snapshot-files.js'

/** An incoming Raft snapshot, stored on disk until it is installed. */
export class StagedSnapshot {
  readonly replicaId: ReplicaId
  /** Applies to each further step of the installation. */
  priority: BackgroundPriority = 'normal'
  readonly #decoder = new SnapshotDecoder()
  readonly #files: SnapshotFiles
  readonly #onAbandoned: () => void
  #isComplete = false
  #isAbandoned = false

  constructor(replicaId: ReplicaId, files: SnapshotFiles, onAbandoned: () => void) {
    this.replicaId = replicaId
    this.#files = files
    this.#onAbandoned = onAbandoned
  }

  get head(): SnapshotHead | undefined {
    return this.#decoder.head
  }

  get metadata(): Uint8Array {
    return this.#decoder.metadata
  }

  /** Whether all chunks are verified and durable. */
  get isComplete(): boolean {
    return this.#isComplete
  }

  /**
   * Stores the next chunk. Calls must not overlap. Rejects with `CORRUPT` if it is malformed or out
   * of order, and with `DISK_FAILED` if it cannot be written. Abandon the snapshot then.
   */
  async add(chunk: Uint8Array): Promise<void> {
    if (this.#isAbandoned) throw new CordilleraError('CLOSED', { detail: 'the snapshot was abandoned' })
    this.#decoder.add(chunk)
    await this.#files.append(this.replicaId, chunk, this.#decoder.isComplete)
    this.#isComplete = this.#decoder.isComplete
  }

  /** Deletes the file, unless installation has started. */
  abandon(): void {
    this.#isAbandoned = true
    this.#onAbandoned()
  }
}
