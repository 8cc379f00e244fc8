import { Buffer } from 'node:buffer'
import { crc32 } from 'node:zlib'
import { PAGE_ENTRIES_MAX } from '@cordillera/api'
import {
  assert,
  ByteReader,
  ByteWriter,
  badRequest,
  CordilleraError,
  type Key,
  Protocol,
  type Version,
} from '@cordillera/base'
import { BOUND_BYTES_MAX, isKeyspaceName, KEYSPACE_NAME_BYTES_MAX } from '@cordillera/ranges'
import type { Encoding } from '../messages/key-codec.js'

/**
 * The rest of a scan. A cursor encodes all of it, so any node can continue the scan.
 *
 * The checksum detects damage, not forgery. Forging gains nothing: the bounds cannot leave the
 * keyspace, and the router validates the snapshot.
 */
export interface ScanState {
  readonly keyspace: string
  readonly hashed: boolean
  /** The snapshot version, or 0 before the first page. */
  readonly at: Version
  /** Inclusive. The bounds have no keyspace prefix and no bucket. */
  readonly start: Key
  /** Exclusive; null is the end of the keyspace. */
  readonly end: Key | null
  readonly reverse: boolean
  readonly values: boolean
  readonly limit: number
  readonly encoding: Encoding
}

/** The protocol that introduced this layout. Any node must be able to continue a scan. */
const FORMAT = Protocol.first
const ENCODINGS: readonly Encoding[] = ['text', 'hex', 'base64url']
const REVERSE = 1
const VALUES = 2
const BOUNDED = 4
const HASHED = 8

export function encodeCursor(state: ScanState): string {
  assert(state.at > 0, 'a cursor needs a snapshot')
  const writer = new ByteWriter(64)
  writer.u8(FORMAT).u8(flagsOf(state)).u8(ENCODINGS.indexOf(state.encoding)).varint(state.limit).varint(state.at)
  writer.key(state.keyspace).key(state.start)
  if (state.end !== null) writer.key(state.end)
  writer.u32(crc32(writer.view()))
  return writer.view().toString('base64url')
}

/** Throws BAD_REQUEST for an invalid cursor. */
export function decodeCursor(text: string): ScanState {
  const bytes = Buffer.from(text, 'base64url')
  if (bytes.length < 8 || bytes.toString('base64url') !== text) throw invalidCursor()
  const body = bytes.subarray(0, -4)
  if (bytes.readUInt32LE(body.length) !== crc32(body)) throw invalidCursor()
  try {
    return readState(new ByteReader(body))
  } catch (error) {
    if (error instanceof CordilleraError) throw invalidCursor()
    throw error
  }
}

function readState(reader: ByteReader): ScanState {
  const format = reader.u8()
  const flags = reader.u8()
  const encoding = ENCODINGS[reader.u8()]
  const limit = reader.varint()
  const at = reader.varint()
  const keyspace = reader.key(KEYSPACE_NAME_BYTES_MAX)
  const start = reader.key(BOUND_BYTES_MAX)
  const end = (flags & BOUNDED) === 0 ? null : reader.key(BOUND_BYTES_MAX)
  reader.end()
  const known = format === FORMAT && flags <= (REVERSE | VALUES | BOUNDED | HASHED) && encoding !== undefined
  if (!known || limit < 1 || limit > PAGE_ENTRIES_MAX || at === 0 || !isKeyspaceName(keyspace)) throw invalidCursor()
  const reverse = (flags & REVERSE) !== 0
  const values = (flags & VALUES) !== 0
  const hashed = (flags & HASHED) !== 0
  return { keyspace, hashed, at, start, end, reverse, values, limit, encoding }
}

function flagsOf({ reverse, values, end, hashed }: ScanState): number {
  return (reverse ? REVERSE : 0) | (values ? VALUES : 0) | (end === null ? 0 : BOUNDED) | (hashed ? HASHED : 0)
}

export function invalidCursor(): CordilleraError {
  return badRequest('invalid cursor; pass the cursor of the previous page unchanged')
}
