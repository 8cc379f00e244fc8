import { Buffer } from 'node:buffer'
import {
  asBuffer,
  assert,
  CordilleraError,
  isProtocol,
  type LogIndex,
  Protocol,
  type Term,
  writeU32,
} from '@cordillera/base'

/**
 * An entry is encoded once. The log and all peers get the same bytes.
 *
 * | offset | size | field |
 * | --- | --- | --- |
 * | 0 | 4 | payload length |
 * | 4 | 1 | type |
 * | 5 | 1 | protocol |
 * | 6 | 2 + 4 | term: high 16 bits, low 32 |
 * | 12 | 2 + 4 | index: high 16 bits, low 32 |
 * | 18 | … | payload |
 *
 * Integers are little-endian. Checksums are left to the log and the transport.
 */
export const ENTRY_HEADER_BYTES = 18

/**
 * - `command`, `admin`: opaque to Raft. The host defines their meaning.
 * - `empty`: a new leader's first entry, which commits those of earlier terms (thesis 3.6.2).
 * - `change`: changes the configuration. The host defines the payload.
 * - `leave`: ends a joint configuration. It has no payload.
 */
export const EntryType = { command: 0, empty: 1, change: 2, leave: 3, admin: 4 } as const
export type EntryType = (typeof EntryType)[keyof typeof EntryType]

/** Whether applying the entry may change the configuration. */
export function isConfChange(type: EntryType): boolean {
  return type === EntryType.change || type === EntryType.leave
}

export interface Entry {
  readonly term: Term
  readonly index: LogIndex
  readonly type: EntryType
  /** The header and the payload, which {@link entryPayload} returns. Immutable. */
  readonly bytes: Uint8Array
}

/** The bytes that were proposed. This is a view of the log's entry, so do not modify it. */
export function entryPayload(entry: Entry): Buffer {
  return asBuffer(entry.bytes).subarray(ENTRY_HEADER_BYTES)
}

/** Copies a payload into a new buffer, after room for the header. */
export function withHeaderRoom(payload: Uint8Array): Buffer {
  // `set` would silently turn a string into zeros, and truncate the elements of a wider array.
  assert(payload?.BYTES_PER_ELEMENT === 1, 'a payload must be a Uint8Array or a Buffer')
  const bytes = Buffer.alloc(ENTRY_HEADER_BYTES + payload.length)
  bytes.set(payload, ENTRY_HEADER_BYTES)
  return bytes
}

/** Every replica applies the entry by the rules of this protocol, whatever its own is. */
export function entryProtocol(entry: Entry): number {
  return entry.bytes[5]!
}

/** Writes the header in place. The payload must start at {@link ENTRY_HEADER_BYTES}. */
export function sealEntry(
  term: Term,
  index: LogIndex,
  type: EntryType,
  bytes: Uint8Array,
  protocol: number = Protocol.first,
): Entry {
  assert(bytes.length >= ENTRY_HEADER_BYTES, 'an entry must have room for its header')
  const buffer = asBuffer(bytes)
  writeU32(buffer, 0, bytes.length - ENTRY_HEADER_BYTES)
  buffer[4] = type
  buffer[5] = protocol
  buffer.writeUInt16LE(Math.floor(term / 0x1_0000_0000), 6)
  writeU32(buffer, 8, term >>> 0)
  buffer.writeUInt16LE(Math.floor(index / 0x1_0000_0000), 12)
  writeU32(buffer, 14, index >>> 0)
  return { term, index, type, bytes }
}

/** Decodes the entry at `offset` as a view of the input. Throws `CORRUPT` if it is malformed. */
export function decodeEntry(bytes: Uint8Array, offset = 0): Entry {
  const buffer = asBuffer(bytes)
  if (offset + ENTRY_HEADER_BYTES > buffer.length)
    throw new CordilleraError('CORRUPT', { detail: 'truncated entry header' })
  const end = offset + ENTRY_HEADER_BYTES + buffer.readUInt32LE(offset)
  const type = buffer[offset + 4]!
  if (end > buffer.length || type > EntryType.admin || !isProtocol(buffer[offset + 5]!)) {
    throw new CordilleraError('CORRUPT', { detail: 'invalid entry header' })
  }
  return {
    term: readU48(buffer, offset + 6),
    index: readU48(buffer, offset + 12),
    type: type as EntryType,
    bytes: buffer.subarray(offset, end),
  }
}

/** Whether the header at `offset` has the entry's length, term and index. Allocates nothing. */
export function matchesHeader({ term, index, bytes }: Entry, buffer: Buffer, offset: number): boolean {
  return (
    ENTRY_HEADER_BYTES + buffer.readUInt32LE(offset) === bytes.length &&
    readU48(buffer, offset + 6) === term &&
    readU48(buffer, offset + 12) === index
  )
}

/** Small values stay integers, because V8 boxes every field that has once held a float. */
function readU48(buffer: Buffer, at: number): number {
  const high = buffer.readUInt16LE(at)
  const low = buffer.readInt32LE(at + 2)
  return high === 0 && low >= 0 ? low : high * 0x1_0000_0000 + (low >>> 0)
}
