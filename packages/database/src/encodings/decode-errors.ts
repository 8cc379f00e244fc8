/** Adds the key to a `LEVEL_DECODE_ERROR`, which `abstract-level` reports without it. */
import { asBuffer, type Key } from '@cordillera/base'
import { LevelError } from '../level-error.js'
import { decodeKey, type Encoding, type Encodings, type Formatted, formatKey } from './formats.js'

interface Options {
  readonly valueEncoding?: unknown
}

/** The error for a value that does not fit its encoding. `key` is in the application's form. */
export function decodeError(key: unknown, cause: unknown): LevelError {
  const message = `Could not decode the value of the key ${describeKey(key)}. Check the valueEncoding`
  return new LevelError('LEVEL_DECODE_ERROR', message, cause)
}

/** Returns any other error as it is. */
export function withKey(key: unknown, error: unknown): unknown {
  const { code, cause } = error as LevelError
  return code === 'LEVEL_DECODE_ERROR' ? decodeError(key, cause) : error
}

/** Names the key if a `get` cannot decode its value. */
export function namingKey<T>(
  level: Encodings,
  key: unknown,
  options: Options | undefined,
  read: Promise<T>,
): Promise<T> {
  return isRaw(level, options) ? read : read.catch((error) => Promise.reject(withKey(key, error)))
}

/** Decodes the values of a `getMany`, because `abstract-level` would not say which one failed. */
export function decodeEach<Given extends Options>(
  level: Encodings,
  keys: unknown[],
  options: Given | undefined,
  read: (options: Given | undefined) => Promise<unknown>,
): Promise<unknown> {
  if (isRaw(level, options)) return read(options)
  const encoding = level.valueEncoding(options?.valueEncoding)
  const decode = (value: Formatted | undefined, index: number) => {
    try {
      return value === undefined ? undefined : encoding.decode(value)
    } catch (cause) {
      throw decodeError(keys[index], cause)
    }
  }
  const raw = read(Object.assign({}, options, { valueEncoding: encoding.format }))
  return raw.then((values) => (values as (Formatted | undefined)[]).map(decode))
}

/** Returns a stored key in the application's form, or as text if it does not fit the encoding. */
export function readableKey<K>(stored: Key, prefixLength: number, encoding: Encoding<K>): unknown {
  try {
    return decodeKey(stored, prefixLength, encoding)
  } catch {
    return formatKey(stored, prefixLength, 'utf8')
  }
}

export function describeKey(key: unknown): string {
  if (key instanceof Uint8Array) return `0x${asBuffer(key).toString('hex')}`
  // JSON would show `Infinity` as `null`.
  if (typeof key === 'number') return String(key)
  try {
    if (Array.isArray(key)) return `[${key.map(describeKey)}]`
    return JSON.stringify(key)
  } catch {
    return String(key)
  }
}

/** True if decoding cannot fail, as in every call that a sublevel passes on to its database. */
function isRaw(level: Encodings, options: Options | undefined): boolean {
  const name = options?.valueEncoding ?? level.valueEncoding().name
  return name === 'utf8' || name === 'buffer' || name === 'view'
}
