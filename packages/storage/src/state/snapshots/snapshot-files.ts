import { Buffer } from 'node:buffer'
import { CordilleraError, type ReplicaId, Semaphore } from '@cordillera/base'
import type { Disk, DiskFile } from '../../disk/disk.js'

const PREFIX = 'staged-snapshot-'
const LENGTH_BYTES = 4
/** A larger sync would delay those of the log. */
const UNSYNCED_BYTES_MAX = 2 << 20

/**
 * The files of staged snapshots, one per replica. Each is a sequence of `u32 length, chunk`. The
 * end chunk has a checksum of the others, which `SnapshotDecoder` verifies.
 */
export class SnapshotFiles {
  readonly #disk: Disk
  readonly #open = new Map<ReplicaId, { readonly file: DiskFile; bytes: number; syncedBytes: number }>()
  /** Keeps a removal ahead of the next file with the same name. */
  readonly #turns = new Semaphore(1)

  constructor(disk: Disk) {
    this.#disk = disk
  }

  /** The file is durable after the last chunk. Rejects with `DISK_FAILED`; remove the file then. */
  append(replicaId: ReplicaId, chunk: Uint8Array, isLast: boolean): Promise<void> {
    return this.#run(async () => {
      const open = await this.#opened(replicaId, true)
      // If a removal has failed, the file may still have the blocks of a failed sync.
      if (open.bytes === 0) await open.file.truncate(0)
      const length = Buffer.alloc(LENGTH_BYTES)
      length.writeUInt32LE(chunk.length)
      await open.file.write([length, chunk], open.bytes)
      open.bytes += LENGTH_BYTES + chunk.length
      if (!isLast && open.bytes - open.syncedBytes < UNSYNCED_BYTES_MAX) return
      await open.file.sync()
      open.syncedBytes = open.bytes
      if (isLast) await this.#disk.syncDirectory()
    })
  }

  /** Yields unverified chunks, and stops at a length that does not fit. Throws `DISK_FAILED`. */
  async *chunks(replicaId: ReplicaId): AsyncGenerator<Uint8Array> {
    const { file } = await this.#run(() => this.#opened(replicaId, false))
    const size = await this.#run(() => file.size())
    for (let at = 0, length = 0; at + length <= size;) {
      // Each read includes the length of the next chunk.
      const bytes = Buffer.alloc(length + LENGTH_BYTES)
      await this.#run(() => file.read(bytes, at))
      if (at > 0) yield bytes.subarray(0, length)
      at += bytes.length
      length = bytes.readUInt32LE(length)
    }
  }

  /** If this fails, the next start removes the file. */
  remove(replicaId: ReplicaId): void {
    this.#run(async () => {
      const open = this.#open.get(replicaId)
      this.#open.delete(replicaId)
      await open?.file.close()
      await this.#disk.remove(PREFIX + replicaId)
    }).catch(() => undefined)
  }

  async removeAll(): Promise<void> {
    for (const name of await this.#disk.list())
      if (name.startsWith(PREFIX)) this.remove(Number(name.slice(PREFIX.length)))
    await this.#turns.pass()
  }

  close(): Promise<unknown> {
    return this.#turns.run(() => Promise.allSettled([...this.#open.values()].map(({ file }) => file.close())))
  }

  async #opened(replicaId: ReplicaId, create: boolean) {
    if (!this.#open.has(replicaId)) {
      this.#open.set(replicaId, {
        file: await this.#disk.open(PREFIX + replicaId, { create }),
        bytes: 0,
        syncedBytes: 0,
      })
    }
    return this.#open.get(replicaId)!
  }

  #run<T>(task: () => Promise<T>): Promise<T> {
    return this.#turns.run(task).catch((cause) => {
      throw new CordilleraError('DISK_FAILED', { detail: `the file of a staged snapshot failed: ${cause}`, cause })
    })
  }
}
