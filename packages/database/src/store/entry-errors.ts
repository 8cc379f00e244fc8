import { Buffer } from 'node:buffer'
import { CordilleraError, type ErrorCode, type Key, keyToText } from '@cordillera/base'
import { splitKeyspace } from '@cordillera/ranges'

/** With these errors, a write fails because of its entry, so they name the key. */
const ENTRY_ERRORS: readonly ErrorCode[] = [
  'VERSION_MISMATCH',
  'NOT_AN_INTEGER',
  'OUT_OF_BOUNDS',
  'KEY_NOT_FOUND',
  'VALUE_TOO_LARGE',
  'STATE_DAMAGED',
]

/**
 * Adds the key to an error that is about its entry, without the prefix of its keyspace. The errors
 * of a batch or a transaction bring their own `storedKey`.
 */
export function namingEntry<Failure>(error: Failure, givenKey?: Key): Failure | CordilleraError {
  if (!(error instanceof CordilleraError) || !ENTRY_ERRORS.includes(error.code)) return error
  const { code, message, cause } = error
  const { storedKey: blamedKey, ...details } = error.details ?? {}
  const storedKey = givenKey ?? (blamedKey as Key | undefined)
  if (storedKey === undefined) return error
  const key = nameOfKey(storedKey)
  const quoted = JSON.stringify(typeof key === 'string' ? key : key.toString('latin1'))
  if (code !== 'VERSION_MISMATCH') {
    const detail = `cannot change the key ${quoted}: ${message}`
    return new CordilleraError(code, { detail, details: { ...details, key }, cause })
  }
  const detail = `the condition on ${quoted} failed: ${message}`
  return new CordilleraError(code, { detail, details: { key, version: details.version } })
}

/** Without the prefix of its keyspace, and as text if possible. */
export function nameOfKey(storedKey: Key): string | Buffer {
  const own = splitKeyspace(storedKey)?.key ?? storedKey
  return keyToText(own) ?? Buffer.from(own, 'latin1')
}

export function rethrowNamingEntry(error: unknown): never {
  throw namingEntry(error)
}
