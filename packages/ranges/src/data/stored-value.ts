import { Buffer } from 'node:buffer'
import { asBuffer, type Version, writeU32 } from '@cordillera/base'
import { malformed } from '../codec.js'
import type { Expiring } from './expiry.js'

/** A stored value is `u8 format, u56 version, [u56 expiresAt], value`, little-endian. */
export const STORED_VALUE_HEADER_BYTES_MAX = 15

const FORMAT = 1
const FORMAT_EXPIRING = 2
const VERSION_BYTES = 7
const HEADER_BYTES = 1 + VERSION_BYTES
const HIGH_MAX = 0x1fffff

export interface VersionedValue extends Expiring {
  readonly version: Version
  readonly value: Uint8Array
}

export function encodeStoredValue(version: Version, value: Uint8Array, expiresAt?: Version): Uint8Array {
  const target = Buffer.allocUnsafe(storedValueBytes(value, expiresAt))
  writeStoredValue(target, version, value, expiresAt)
  return target
}

export function storedValueBytes(value: Uint8Array, expiresAt?: Version): number {
  return HEADER_BYTES + (expiresAt === undefined ? 0 : VERSION_BYTES) + value.length
}

/** `target` must be large enough. Returns the number of bytes written. */
export function writeStoredValue(target: Buffer, version: Version, value: Uint8Array, expiresAt?: Version): number {
  target[0] = FORMAT
  writeVersion(target, 1, version)
  let at = HEADER_BYTES
  if (expiresAt !== undefined) {
    target[0] = FORMAT_EXPIRING
    writeVersion(target, at, expiresAt)
    at += VERSION_BYTES
  }
  target.set(value, at)
  return at + value.length
}

/** The value is a view of `bytes`. Throws `CORRUPT`. */
export function decodeStoredValue(bytes: Uint8Array): VersionedValue {
  const buffer = asBuffer(bytes)
  if (buffer.length < HEADER_BYTES) throw malformed('stored value', 'truncated header')
  const version = readVersion(buffer, 1)
  if (buffer[0] === FORMAT) return { version, value: buffer.subarray(HEADER_BYTES) }
  if (buffer[0] !== FORMAT_EXPIRING) throw malformed('stored value', 'unknown format')
  if (buffer.length < HEADER_BYTES + VERSION_BYTES) throw malformed('stored value', 'truncated header')
  const expiresAt = readVersion(buffer, HEADER_BYTES)
  if (expiresAt <= version) throw malformed('stored value', 'it expires before it was written')
  return { version, value: buffer.subarray(HEADER_BYTES + VERSION_BYTES), expiresAt }
}

export function expiryOfStored(bytes: Uint8Array): Version | undefined {
  return bytes[0] === FORMAT_EXPIRING ? decodeStoredValue(bytes).expiresAt : undefined
}

function writeVersion(target: Buffer, at: number, version: Version): void {
  const high = Math.floor(version / 0x1_0000_0000)
  writeU32(target, at, version >>> 0)
  target[at + 4] = high
  target[at + 5] = high >>> 8
  target[at + 6] = high >>> 16
}

function readVersion(buffer: Buffer, at: number): Version {
  const high = buffer[at + 4]! | (buffer[at + 5]! << 8) | (buffer[at + 6]! << 16)
  if (high > HIGH_MAX) throw malformed('stored value', 'a version of more than 53 bits')
  const version = high * 0x1_0000_0000 + buffer.readUInt32LE(at)
  if (version === 0) throw malformed('stored value', 'version 0')
  return version
}
