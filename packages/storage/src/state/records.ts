import { crc32 } from 'node:zlib'
import {
  asBuffer,
  ByteReader,
  ByteWriter,
  CordilleraError,
  type LogIndex,
  type ReplicaId,
  type Term,
  type Version,
} from '@cordillera/base'
import {
  type Descriptor,
  readDescriptor,
  readSpan,
  SafePoint,
  type Span,
  writeDescriptor,
  writeSpan,
} from '@cordillera/ranges'

/**
 * Metadata records. Each starts with `u8 protocol` and ends with a CRC-32. Decoders throw
 * `CORRUPT`.
 *
 * - Removed replica: `u8 kind, varint replicaId`.
 * - Live replica: adds `varint appliedIndex, varint appliedTerm, u32 metadataChecksum, descriptor`.
 * - Installing replica: further adds the span to clear, `key start, u8 bounded, [key end]`.
 * - Store: `varint count, u32 digest, safePoint, varint historyEnd`.
 */
const KINDS = { live: 1, removed: 2, installing: 3 } as const
const CHECKSUM_BYTES = 4

export type ReplicaRecord = LiveRecord | InstallingRecord | RemovedRecord

export interface LiveRecord {
  readonly kind: 'live'
  readonly replicaId: ReplicaId
  readonly appliedIndex: LogIndex
  readonly appliedTerm: Term
  readonly descriptor: Descriptor
  /** 0 if no metadata has been written yet. */
  readonly metadataChecksum: number
}

/** A fully staged snapshot is replacing the replica's data. */
export interface InstallingRecord extends Omit<LiveRecord, 'kind'> {
  readonly kind: 'installing'
  /** Covers the snapshot's span and the spans of the replicas that it replaces. */
  readonly clears: Span
}

/** A tombstone, which prevents reuse of the id. */
export interface RemovedRecord {
  readonly kind: 'removed'
  readonly replicaId: ReplicaId
}

export interface StoreRecord {
  /** The number of replica records, including tombstones. */
  readonly count: number
  /** Sum of their checksums, modulo 2^32. */
  readonly digest: number
  readonly safePoint: SafePoint
  readonly historyEnd: Version
}

export function tombstone(replicaId: ReplicaId): RemovedRecord {
  return { kind: 'removed', replicaId }
}

export function encodeReplicaRecord(record: ReplicaRecord, protocol: number): Uint8Array {
  const writer = new ByteWriter(128, protocol)
  writer.stamp().u8(KINDS[record.kind]).varint(record.replicaId)
  if (record.kind !== 'removed') {
    writer.varint(record.appliedIndex).varint(record.appliedTerm).u32(record.metadataChecksum)
    writeDescriptor(writer, record.descriptor)
  }
  if (record.kind === 'installing') writeSpan(writer, record.clears)
  return seal(writer)
}

export function decodeReplicaRecord(bytes: Uint8Array): ReplicaRecord {
  const reader = unseal(bytes, 'replica record')
  const kind = reader.u8()
  const replicaId = reader.varint()
  if (kind === KINDS.removed) {
    reader.end()
    return { kind: 'removed', replicaId }
  }
  if (kind !== KINDS.live && kind !== KINDS.installing) throw malformed('replica record', `kind ${kind} is unknown`)
  const appliedIndex = reader.varint()
  const appliedTerm = reader.varint()
  const metadataChecksum = reader.u32()
  const indexes = { replicaId, appliedIndex, appliedTerm, descriptor: readDescriptor(reader), metadataChecksum }
  const record: ReplicaRecord =
    kind === KINDS.live ? { kind: 'live', ...indexes } : { kind: 'installing', ...indexes, clears: readSpan(reader) }
  reader.end()
  return record
}

export function encodeStoreRecord({ count, digest, safePoint, historyEnd }: StoreRecord, protocol: number): Uint8Array {
  return seal(safePoint.write(new ByteWriter(32, protocol).stamp().varint(count).u32(digest)).varint(historyEnd))
}

export function decodeStoreRecord(bytes: Uint8Array): StoreRecord {
  const reader = unseal(bytes, 'store record')
  const record = {
    count: reader.varint(),
    digest: reader.u32(),
    safePoint: SafePoint.read(reader),
    historyEnd: reader.varint(),
  }
  reader.end()
  return record
}

export function recordChecksum(bytes: Uint8Array): number {
  return asBuffer(bytes).readUInt32LE(bytes.length - CHECKSUM_BYTES)
}

/** Never 0, which stands for a missing table. */
export function metadataChecksum(bytes: Uint8Array): number {
  return crc32(bytes) || 1
}

function seal(writer: ByteWriter): Uint8Array {
  return writer.u32(crc32(writer.view())).take()
}

/** Verifies checksum and protocol, and returns a reader for the rest. */
function unseal(bytes: Uint8Array, what: string): ByteReader {
  const end = bytes.length - CHECKSUM_BYTES
  if (end < 1) throw malformed(what, 'it is truncated')
  if (crc32(bytes.subarray(0, end)) !== recordChecksum(bytes)) throw malformed(what, 'its checksum does not match')
  return new ByteReader(bytes, 0, end).stamp()
}

function malformed(what: string, why: string): CordilleraError {
  return new CordilleraError('CORRUPT', { detail: `the state database has a damaged ${what}: ${why}` })
}
