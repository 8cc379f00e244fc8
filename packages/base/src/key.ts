import { Buffer } from 'node:buffer'
import type { Flavored } from './ids.js'

/**
 * A byte string, held as a JavaScript string with one character per byte (latin1). Keys sort like
 * their bytes and work natively with `Map`, `===` and `<`. ASCII text needs no conversion.
 */
export type Key = Flavored<string, 'Key'>

export function keyFromBytes(bytes: Uint8Array): Key {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength).toString('latin1')
}

export function keyToBytes(key: Key): Uint8Array {
  return Buffer.from(key, 'latin1')
}

/** Encodes text as UTF-8. Lone surrogates become U+FFFD. */
export function keyFromText(text: string): Key {
  return isAscii(text) ? text : Buffer.from(text, 'utf8').toString('latin1')
}

/** Decodes a key as UTF-8. Returns undefined if it is not valid UTF-8. */
export function keyToText(key: Key): string | undefined {
  if (isAscii(key)) return key
  try {
    return strictUtf8.decode(Buffer.from(key, 'latin1'))
  } catch {
    return undefined
  }
}

/** The smallest key above this one. */
export function keyAfter(key: Key): Key {
  return `${key}\x00`
}

/**
 * The shortest prefix of `high` that is above `low`, or all of `high` if the two are equal. It ends
 * with a whole UTF-8 character, so that a bound between texts is text.
 */
export function shortestBetween(low: Key, high: Key): Key {
  let at = 0
  while (at < high.length && low[at] === high[at]) at++
  return high.slice(0, at) + (/^(?:[\x80-\xff][\x80-\xbf]{0,3}|.)/s.exec(high.slice(at))?.[0] ?? '')
}

export interface PrefixMatch {
  /**
   * The prefix is a tuple, and selects only the keys that begin with its parts. Its bytes alone
   * would select more: a zero within a string is `00 ff`, so `['a\0b']` begins like `['a']`.
   */
  readonly wholeParts?: boolean | undefined
}

/** The smallest key above all keys with this prefix. Undefined for an empty or all-0xff prefix. */
export function prefixEnd(prefix: Key, match?: PrefixMatch): Key | undefined {
  // No part of a tuple starts with 0xff.
  if (match?.wholeParts) return `${prefix}\xff`
  let last = prefix.length - 1
  while (last >= 0 && prefix.charCodeAt(last) === 0xff) last--
  if (last < 0) return undefined
  return prefix.slice(0, last) + String.fromCharCode(prefix.charCodeAt(last) + 1)
}

/** `toString` and `write` end in these methods, but their checks take longer than a key does. */
interface Latin1Buffer extends Buffer {
  latin1Slice(start: number, end: number): string
  latin1Write(text: string, offset: number): number
}

/** Reads the key in `[start, end)`, which must lie within `source`. */
export function keyAt(source: Buffer, start: number, end: number): Key {
  return (source as Latin1Buffer).latin1Slice(start, end)
}

/** From this length on, one native call handles a key faster than a loop over its characters. */
export const LONG_KEY_BYTES = 24

/** Copies the key's bytes, and returns their number. It cuts a long key off at the end of `target`. */
export function copyKey(key: Key, target: Buffer, at: number): number {
  if (key.length >= LONG_KEY_BYTES) return (target as Latin1Buffer).latin1Write(key, at)
  for (let i = 0; i < key.length; i++) target[at + i] = key.charCodeAt(i)
  return key.length
}

/** Negative if the key in `[start, end)` sorts before `other`, and 0 if they are equal. */
export function compareKeyAt(source: Uint8Array, start: number, end: number, other: Key): number {
  const length = Math.min(end - start, other.length)
  for (let i = 0; i < length; i++) {
    const difference = source[start + i]! - other.charCodeAt(i)
    if (difference !== 0) return difference
  }
  return end - start - other.length
}

const NOT_ASCII = /[\x80-\uffff]/g
const strictUtf8 = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true })

export function isAscii(text: string, start = 0): boolean {
  NOT_ASCII.lastIndex = start
  return !NOT_ASCII.test(text)
}
