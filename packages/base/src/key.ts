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

/** Sorts the keys, because a `Set` is slower: V8 interns every string that it is given. */
export function hasDuplicateKey(items: readonly { readonly key: Key }[]): boolean {
  if (items.length <= 2) return items.length === 2 && items[0]!.key === items[1]!.key
  return items
    .map(({ key }) => key)
    .sort()
    .some((key, i, sorted) => i > 0 && key === sorted[i - 1])
}

/** Folded FNV-1a of 30 bits, which V8 keeps as a small integer. Collisions are easy to craft. */
export function hashOfKey(key: Key): number {
  let hash = 0x811c9dc5
  for (let i = 0; i < key.length; i++) hash = Math.imul(hash ^ key.charCodeAt(i), 0x01000193)
  return (hash ^ (hash >>> 16)) & 0x3fffffff
}

const strictUtf8 = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true })

export function isAscii(text: string, start = 0): boolean {
  for (let i = start; i < text.length; i++) if (text.charCodeAt(i) > 0x7f) return false
  return true
}
