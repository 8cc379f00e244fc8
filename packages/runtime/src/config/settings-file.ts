import { closeSync, openSync, readSync } from 'node:fs'
import { invalidConfig } from '../errors.js'
import { decodeText } from './decode-text.js'

/** The largest file of settings or credentials. A bundle of all public CAs has a quarter of this. */
const FILE_BYTES_MAX = 1 << 20

/**
 * Reads a small text file that a user has named, such as a configuration or a token. Throws
 * `CONFIG_INVALID` if it is too large, `BAD_ENCODING`, or the error of the file system.
 */
export function readSettingsFile(path: string): string {
  const bytes = Buffer.allocUnsafeSlow(FILE_BYTES_MAX + 1)
  const descriptor = openSync(path, 'r')
  try {
    // A pipe does not tell its size, so this reads up to the limit.
    for (let length = 0; length < bytes.length;) {
      const read = readSync(descriptor, bytes.subarray(length))
      if (read === 0) return decodeText(bytes.subarray(0, length))
      length += read
    }
  } finally {
    closeSync(descriptor)
  }
  throw invalidConfig(`it is larger than ${FILE_BYTES_MAX >> 20} MiB; check that the path names the right file`)
}
