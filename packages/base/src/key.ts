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
const LONG_KEY_BYTES = 24

/** Copies the key's bytes. `target` must have room for them. */
export function copyKey(key: Key, target: Buffer, at: number): void {
  if (key.length >= LONG_KEY_BYTES) (target as Latin1Buffer).latin1Write(key, at)
  else for (let i = 0; i < key.length; i++) target[at + i] = key.charCodeAt(i)
}

/**
 * Sorts the hashes of the keys, and the keys themselves only if two hashes are equal. A `Set` is
 * slower, because V8 interns every string that it is given.
 */
export function hasDuplicateKey(items: readonly { readonly key: Key }[]): boolean {
  if (items.length <= 2) return items.length === 2 && items[0]!.key === items[1]!.key
  const hashes = new Int32Array(items.length)
  for (let i = 0; i < items.length; i++) hashes[i] = seededHashOfKey(items[i]!.key, 0)
  hashes.sort()
  let distinct = 1
  while (distinct < hashes.length && hashes[distinct] !== hashes[distinct - 1]) distinct++
  if (distinct === hashes.length) return false
  return items
    .map(({ key }) => key)
    .sort()
    .some((key, i, sorted) => i > 0 && key === sorted[i - 1])
}

/** Holds a long key while it is hashed. Reading a joined or sliced string is several times slower. */
const hashedWords = new Int32Array(1024)
const hashedBytes = Buffer.from(hashedWords.buffer) as Latin1Buffer

/** FNV-1a as a signed integer. Stored data depends on it, so it must not change. */
export function fnvOfKey(key: Key): number {
  let hash = 0x811c9dc5 | 0
  const copied = key.length < LONG_KEY_BYTES ? 0 : hashedBytes.latin1Write(key, 0)
  for (let i = 0; i < copied; i++) hash = Math.imul(hash ^ hashedBytes[i]!, 0x01000193)
  for (let i = copied; i < key.length; i++) hash = Math.imul(hash ^ key.charCodeAt(i), 0x01000193)
  return hash
}

/** Folded FNV-1a of 30 bits, which V8 keeps as a small integer. Collisions are easy to craft. */
export function hashOfKey(key: Key): number {
  const hash = fnvOfKey(key)
  return (hash ^ (hash >>> 16)) & 0x3fffffff
}

/**
 * Not cryptographic, but keys crafted to collide under one seed do not collide under others. The
 * result depends on the byte order of the machine, so it must not be stored.
 */
export function seededHashOfKey(key: Key, seed: number): number {
  let hash = seed
  const words = key.length < LONG_KEY_BYTES ? 0 : hashedBytes.latin1Write(key, 0) >> 2
  for (let i = 0; i < words; i++) {
    // One round would pass on a change of the highest bit in the same way for every seed.
    hash = Math.imul(hash ^ hashedWords[i]!, 0x85ebca6b)
    hash = Math.imul(hash ^ (hash >>> 15), 0xc2b2ae35)
    hash ^= hash >>> 13
  }
  for (let i = 4 * words; i < key.length; i++) {
    hash = Math.imul(hash ^ key.charCodeAt(i), 0x01000193)
    hash ^= hash >>> 15
  }
  hash = Math.imul(hash, 0x2c1b3c6d)
  return hash ^ (hash >>> 13)
}

const NOT_ASCII = /[\x80-\uffff]/g
const strictUtf8 = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true })

export function isAscii(text: string, start = 0): boolean {
  NOT_ASCII.lastIndex = start
  return !NOT_ASCII.test(text)
}
