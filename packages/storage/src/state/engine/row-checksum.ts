import { crc32 } from 'node:zlib'
import { asBuffer, CordilleraError, fnvOfKey, type Key, ScratchBuffer, type Version, writeU32 } from '@cordillera/base'
import { storedValueBytes, writeStoredValue } from '@cordillera/ranges'

/**
 * Every row of the engine ends with a CRC-32 of its key and value. LevelDB may return damaged rows
 * without an error. The key is included because a valid value could appear under the wrong key.
 *
 * Every supported runtime has CRC-32 natively, unlike LevelDB's CRC-32C. Checksums inside the
 * encodings would complicate three formats, and miss the expiry index.
 */
export const CHECKSUM_BYTES = 4

/** Appends checksums; the result is valid until the next call. */
export class RowChecksumWriter {
  readonly #scratch = new ScratchBuffer()

  withChecksum(key: Key, value: Uint8Array): Uint8Array {
    const { length } = value
    const row = this.#scratch.take(length + CHECKSUM_BYTES)
    row.set(value, 0)
    writeU32(row, length, checksumOf(key, value) >>> 0)
    return row
  }

  /** Like {@link withChecksum} for the stored form of a value, which it encodes in place. */
  dataRow(key: Key, version: Version, value: Uint8Array, expiresAt: Version | undefined): Uint8Array {
    const length = storedValueBytes(value, expiresAt)
    const row = this.#scratch.take(length + CHECKSUM_BYTES)
    writeStoredValue(row, version, value, expiresAt)
    writeU32(row, length, checksumOf(key, this.#scratch.take(length)) >>> 0)
    return row
  }
}

/** Verifies a row and returns a view of its value. Throws `STATE_DAMAGED`. */
export function verifyRow(key: Key, row: Uint8Array): Uint8Array {
  const value = tryVerifyRow(key, row)
  if (value !== undefined) return value
  const detail = `the stored row ${JSON.stringify(key)} is damaged: its checksum does not match`
  throw new CordilleraError('STATE_DAMAGED', { detail, details: { engineKey: key } })
}

export function tryVerifyRow(key: Key, row: Uint8Array): Uint8Array | undefined {
  const length = row.length - CHECKSUM_BYTES
  if (length < 0) return undefined
  const value = row.subarray(0, length)
  return asBuffer(row).readInt32LE(length) === (checksumOf(key, value) | 0) ? value : undefined
}

/** Seeded with the key's FNV-1a hash, which changes whenever a single character does. */
function checksumOf(key: Key, value: Uint8Array): number {
  const seed = fnvOfKey(key)
  // zlib ignores the seed for some empty buffers, depending on how they were used before.
  return value.length === 0 ? seed : crc32(value, seed >>> 0)
}
