/** How the commands and the console show keys and values that they have decoded. */
import { HIDDEN_CHARACTER, replaceHidden } from './hidden-characters.js'
import type { Key } from './key.js'
import { bigintText, hexDigitsOf, readMsgpack } from './msgpack-reader.js'
import { tryReadTuple } from './tuple-reader.js'

/** The prefix of a sublevel with Level's default separator, such as `!orders!`. */
const SUBLEVEL = /^![#-~]*!/
/** Bounds the attempts to decode one key. */
const SUBLEVELS_MAX = 16

/**
 * Shows a compound key after the prefixes of its sublevels, as in `!orders! ["ada",2]`. Returns
 * undefined for any other key. `tryReadKey` reverses it.
 */
export function tryShowTuple(key: Key): string | undefined {
  const tuple = tryFindTuple(key)
  return tuple && `${tuple.sublevels} [${tuple.parts.map(showPart)}]`.trimStart()
}

/** Also U+FFFD, which the commands refuse. */
const ESCAPED_IN_PART = new RegExp(String.raw`${HIDDEN_CHARACTER.source}|\ufffd`, 'gu')

function showPart(part: unknown): string {
  // JSON has no infinity, but a number this large is parsed as one.
  if (typeof part === 'number') return String(part).replace('Infinity', '1e999')
  const escapeUnit = (unit: string): string => `\\u${unit.charCodeAt(0).toString(16).padStart(4, '0')}`
  return replaceHidden(decodedToJson(part), ESCAPED_IN_PART, (char) => char.split('').map(escapeUnit).join(''))
}

/**
 * True for a tuple that ends in a string or in bytes. Only such a prefix selects more tuples by its
 * bytes than by its parts.
 */
export function needsWholeParts(prefix: Key): boolean {
  const last = tryFindTuple(prefix)?.parts.at(-1)
  return typeof last === 'string' || last instanceof Uint8Array
}

function tryFindTuple(key: Key): { sublevels: string; parts: unknown[] } | undefined {
  const starts = [0]
  while (starts.length <= SUBLEVELS_MAX) {
    const sublevel = SUBLEVEL.exec(key.slice(starts[0]))
    if (sublevel === null) break
    starts.unshift(starts[0]! + sublevel[0].length)
  }
  // Nine bytes of text, such as `!users!u1`, would also pass for a number.
  if (/^[ -~]*$/.test(key)) starts.length = 1
  // The first byte of a number is also "!", so what looks like the last sublevel may be a part.
  for (const start of starts) {
    const parts = tryReadTuple(key, start, toArray)
    if (parts !== undefined) return { sublevels: key.slice(0, start), parts }
  }
  return undefined
}

function toArray(bytes: Key): Uint8Array {
  return Uint8Array.from(bytes, (byte) => byte.charCodeAt(0))
}

/** The most items of a value that is shown. An item of one byte can decode to a hundred bytes. */
const SHOWN_ITEMS_MAX = 1_000_000

/**
 * Returns JSON, in which a `Map` or `Set` is an array of its entries. Returns undefined if the value
 * is not MessagePack, or has too many items.
 */
export function tryShowMsgpack(value: Uint8Array): string | undefined {
  try {
    return decodedToJson(
      readMsgpack(value, { itemsMax: SHOWN_ITEMS_MAX, collectionsAsArrays: true, toBinary: showBytes }),
    )
  } catch {
    return undefined
  }
}

function showBytes(bytes: Uint8Array): { hex: string } {
  return { hex: hexDigitsOf(bytes) }
}

/**
 * Writes a decoded value as JSON, for reading. Bytes become `{"hex":"00ff"}`. Dates, bigints and
 * numbers that JSON lacks become strings.
 */
export function decodedToJson(value: unknown): string {
  return JSON.stringify(value, function (this: Record<string, unknown>, name, member) {
    // `member` is the result of `toJSON`, which a `Buffer` has.
    const original = this[name]
    if (original instanceof Uint8Array) return showBytes(original)
    if (typeof member === 'bigint') return bigintText(member)
    if (typeof member === 'number' && !Number.isFinite(member)) return String(member)
    return member ?? null
  })
}
