import { Buffer, isUtf8 } from 'node:buffer'
import { asBuffer, CordilleraError, isAscii, type Key, keyToText } from '@cordillera/base'
import { KEY_BYTES_MAX } from '@cordillera/ranges'

/**
 * How keys and values are written in URLs and JSON. `text` must be valid UTF-8.
 *
 * A key is percent-decoded once and never normalized, so `a/../b` and `b` are different keys. URLs
 * arrive as latin1 strings, so an unescaped byte above 0x7f stands for itself.
 */
export type Encoding = 'text' | 'hex' | 'base64url'

/** Throws KEY_EMPTY, KEY_TOO_LARGE or BAD_ENCODING. */
export function decodeKeyPath(raw: string, encoding: Encoding): Key {
  return nonEmpty(decodeKey(decodePercent(raw), encoding))
}

/** Like {@link decodeKeyPath}, for a string in a JSON body. Unlike a path, it may be empty. */
export function decodeJsonKey(text: string, encoding: Encoding): Key {
  return decodeKey(encoding === 'text' ? utf8Of(text).toString('latin1') : text, encoding)
}

export function nonEmpty(key: Key): Key {
  if (key.length === 0) throw new CordilleraError('KEY_EMPTY', { detail: 'the key must not be empty' })
  return key
}

/** Decodes a key or a bound, which may be empty. Throws KEY_TOO_LARGE or BAD_ENCODING. */
export function decodeKey(text: Key, encoding: Encoding, bytesMax = KEY_BYTES_MAX): Key {
  return checkKeySize(decodeBytes(text, encoding), bytesMax)
}

export function checkKeySize(key: Key, bytesMax = KEY_BYTES_MAX): Key {
  if (key.length <= bytesMax) return key
  throw new CordilleraError('KEY_TOO_LARGE', { detail: `a key can have at most ${bytesMax} bytes, not ${key.length}` })
}

export function decodePercent(raw: string): Key {
  let percent = raw.indexOf('%')
  if (percent < 0) return raw
  let decoded = ''
  let from = 0
  do {
    const high = hexDigit(raw.charCodeAt(percent + 1))
    const low = hexDigit(raw.charCodeAt(percent + 2))
    if (high < 0 || low < 0) throw badEncoding('% must be followed by two hex digits; write a percent sign as %25')
    decoded += raw.slice(from, percent) + String.fromCharCode(high * 16 + low)
    from = percent + 3
    percent = raw.indexOf('%', from)
  } while (percent >= 0)
  return decoded + raw.slice(from)
}

/** `encoding` is set if text was requested but the entry is not UTF-8. */
export interface EncodedEntry {
  key: string
  value?: string
  encoding?: 'base64url'
}

export function encodeEntry(key: Key, value: Uint8Array | undefined, encoding: Encoding): EncodedEntry {
  if (encoding === 'text') {
    const text = keyToText(key)
    if (text !== undefined && (value === undefined || isUtf8(value))) {
      return value === undefined ? { key: text } : { key: text, value: asBuffer(value).toString('utf8') }
    }
    const entry = encodeEntry(key, value, 'base64url')
    entry.encoding = 'base64url'
    return entry
  }
  const encoded = Buffer.from(key, 'latin1').toString(encoding)
  return value === undefined ? { key: encoded } : { key: encoded, value: asBuffer(value).toString(encoding) }
}

/** Like {@link encodeEntry}, but leaves out the value, for a caller that encodes it in slices. */
export function encodeKeyOf(key: Key, value: Uint8Array, encoding: Encoding): EncodedEntry {
  if (encoding !== 'text' || isUtf8(value)) return encodeEntry(key, undefined, encoding)
  return { ...encodeEntry(key, undefined, 'base64url'), encoding: 'base64url' }
}

function decodeBytes(text: Key, encoding: Encoding): Key {
  switch (encoding) {
    case 'text':
      if (!isAscii(text) && !isUtf8(Buffer.from(text, 'latin1'))) {
        throw badEncoding('the key is not UTF-8; use encoding=base64url')
      }
      return text
    case 'hex':
      if (text.length % 2 !== 0 || !HEX.test(text)) throw badEncoding('hex must be pairs of the digits 0-9 and a-f')
      return Buffer.from(text, 'hex').toString('latin1')
    case 'base64url': {
      const digits = text.length % 4 === 0 ? text.replace(/={1,2}$/, '') : text
      const bytes = Buffer.from(digits, 'base64url')
      if (bytes.toString('base64url') !== digits) {
        throw badEncoding('invalid base64url; see RFC 4648, section 5')
      }
      return bytes.toString('latin1')
    }
  }
}

const HEX = /^[0-9a-fA-F]*$/

/** Returns -1 for other characters, and for the NaN that `charCodeAt` returns past the end. */
function hexDigit(code: number): number {
  if (code >= 0x30 && code <= 0x39) return code - 0x30
  const letter = code | 0x20
  return letter >= 0x61 && letter <= 0x66 ? letter - 0x57 : -1
}

/** JSON strings can hold lone surrogates, which `Buffer.from` would silently replace. */
export function utf8Of(text: string): Buffer {
  if (!text.isWellFormed()) throw badEncoding('the text has a lone surrogate; send binary data as base64url')
  return Buffer.from(text, 'utf8')
}

export function badEncoding(detail: string): CordilleraError {
  return new CordilleraError('BAD_ENCODING', { detail })
}
