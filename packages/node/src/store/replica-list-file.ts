import { crc32 } from 'node:zlib'
import {
  ByteReader,
  ByteWriter,
  CordilleraError,
  type CurrentProtocol,
  type Logger,
  type ReplicaId,
} from '@cordillera/base'
import { type Descriptor, readDescriptor, writeDescriptor } from '@cordillera/ranges'
import type { Disk, ReplicaRecordStore } from '@cordillera/storage'
import { readSmallFile, replaceSmallFile } from '../small-file.js'

/**
 * Lists this store's replicas in a file beside the state database, shortly after each change.
 * If the database is lost, the file shows which replicas to replace and whether they have peers.
 */
export interface ReplicaList {
  readonly replicas: readonly ReplicaListEntry[]
  /** Their ids are never used again. */
  readonly removed: readonly ReplicaId[]
}

interface ReplicaListEntry {
  readonly replicaId: ReplicaId
  readonly descriptor: Descriptor
  /** If set, a state database that does not know the replica has lost writes. */
  readonly isDurable?: boolean
}

const FILE = 'replicas'
const CHECKSUM_BYTES = 4
/** Each write lists all replicas, so a burst of changes could keep a large store busy with them. */
const ENTRIES_PER_SEC = 10_000

export class ReplicaListFile {
  readonly #disk: Disk
  readonly #logger: Logger
  readonly #protocol: CurrentProtocol
  #written = new Map<ReplicaId, ReplicaListEntry>()
  #removedCount = -1
  #entriesLeft = ENTRIES_PER_SEC
  #isWriting = false
  /** Whether a call arrived during the running write. */
  #wasSkipped = false
  /** Whether the last write failed. Only the first of a series of failures is logged. */
  #hasFailed = false
  readonly #waiting: (() => void)[] = []

  constructor(disk: Disk, logger: Logger, protocol: CurrentProtocol) {
    this.#protocol = protocol
    this.#disk = disk
    this.#logger = logger
  }

  /** Writes the changes that were put off, or whose write failed. */
  onSecond(records: ReplicaRecordStore): void {
    this.#entriesLeft = ENTRIES_PER_SEC
    this.write(records)
  }

  /**
   * Writes the file if the replicas have changed. Call this at every change. After a loss, an
   * unlisted replica depends on its log, so a change waits only beyond {@link ENTRIES_PER_SEC}.
   */
  write(records: ReplicaRecordStore): void {
    this.#wasSkipped = this.#isWriting
    if (this.#isWriting || this.#entriesLeft <= 0) return
    const waiting = this.#waiting.splice(0)
    if (this.#isCurrent(records)) {
      for (const then of waiting) then()
      return
    }
    this.#entriesLeft -= records.live.size
    this.#isWriting = true
    const next = new Map<ReplicaId, ReplicaListEntry>()
    for (const [replicaId, { descriptor }] of records.live) {
      next.set(replicaId, { replicaId, descriptor, isDurable: records.isDurable(replicaId) })
    }
    const replicaList = { replicas: [...next.values()], removed: [...records.removed] }
    replaceSmallFile(this.#disk, FILE, encodeReplicaList(replicaList, this.#protocol.current)).then(
      () => {
        this.#written = next
        this.#removedCount = replicaList.removed.length
        this.#isWriting = false
        if (this.#hasFailed) this.#logger.info('replica-list-written')
        this.#hasFailed = false
        for (const then of waiting) then()
        if (this.#wasSkipped) this.write(records)
      },
      (error) => {
        this.#isWriting = false
        if (!this.#hasFailed) this.#logger.warn('replica-list-not-written', { error: String(error) })
        this.#hasFailed = true
        this.#waiting.push(...waiting)
      },
    )
  }

  /** Calls `then` once the file durably has all changes so far, usually within a second. */
  afterNextWrite(then: () => void): void {
    this.#waiting.push(then)
  }

  /** Starts no further write, because another process may soon own the directory. */
  close(): void {
    this.#wasSkipped = false
  }

  #isCurrent(records: ReplicaRecordStore): boolean {
    const { live, removed } = records
    if (live.size !== this.#written.size || removed.size !== this.#removedCount) return false
    for (const [replicaId, { descriptor }] of live) {
      const entry = this.#written.get(replicaId)
      if (entry?.descriptor !== descriptor || (!entry.isDurable && records.isDurable(replicaId))) return false
    }
    return true
  }
}

/** Undefined if the file is missing or damaged. */
export async function readReplicaList(disk: Disk): Promise<ReplicaList | undefined> {
  try {
    const bytes = await readSmallFile(disk, FILE)
    return bytes && decodeReplicaList(bytes)
  } catch (error) {
    if (error instanceof CordilleraError && error.code === 'CORRUPT') return undefined
    throw error
  }
}

function encodeReplicaList({ replicas, removed }: ReplicaList, protocol: number): Uint8Array {
  const out = new ByteWriter(1024, protocol).stamp().varint(replicas.length)
  for (const { replicaId, descriptor, isDurable } of replicas) {
    writeDescriptor(out.varint(replicaId).u8(isDurable ? 1 : 0), descriptor)
  }
  out.varint(removed.length)
  for (const replicaId of removed) out.varint(replicaId)
  return out.u32(crc32(out.view())).take()
}

function decodeReplicaList(bytes: Uint8Array): ReplicaList {
  const end = bytes.length - CHECKSUM_BYTES
  if (end < 0 || new ByteReader(bytes, end).u32() !== crc32(bytes.subarray(0, end))) {
    throw new CordilleraError('CORRUPT', { detail: 'the list of replicas is damaged' })
  }
  const reader = new ByteReader(bytes, 0, end).stamp()
  const replicas = Array.from({ length: reader.varint() }, () => ({
    replicaId: reader.varint(),
    isDurable: reader.u8() === 1,
    descriptor: readDescriptor(reader),
  }))
  const removed = Array.from({ length: reader.varint() }, () => reader.varint())
  reader.end()
  return { replicas, removed }
}
