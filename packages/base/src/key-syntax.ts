/**
 * Reads the keys that people type into the commands, the console and the admin API. The text
 * `["a"]` is a valid key too, so the user chooses the syntax, and it is never detected.
 */
import type { Key } from './key.js'
import { tryParseKey, utf8KeyOf } from './key-spelling.js'

/** `escaped` is what `showKey` writes, and `tuple` is what `tryShowTuple` writes. */
export type KeySyntax = 'escaped' | 'tuple'

/** What to tell a user whose text {@link tryReadKey} refuses. */
export const KEY_SYNTAX_RULES: Readonly<Record<KeySyntax, string>> = {
  escaped: 'a backslash in a key must begin an escape such as \\x00; write a backslash as \\x5c',
  tuple:
    'write a tuple as a JSON array after the prefix of its sublevel, as in !orders! ["ada", 17]; a part is a string, a number that needs no rounding, a boolean, null or {"hex": "00ff"}',
}

/** Returns undefined if the text breaks the rule of its syntax. The empty text is the empty key. */
export function tryReadKey(text: string, syntax: KeySyntax): Key | undefined {
  return syntax === 'tuple' && text !== '' ? tryParseTuple(text) : tryParseKey(text)
}

/** Any number of sublevels, each a name between two equal punctuation marks, and then an array. */
const TUPLE = /^(?<sublevels>(?:(?<mark>[!-/:-@])(?:(?!\k<mark>)[!-~])*\k<mark>)*)\s*(?<json>\[.*)$/s

function tryParseTuple(text: string): Key | undefined {
  const { sublevels, json = '' } = TUPLE.exec(text)?.groups ?? {}
  let parts: unknown[]
  try {
    parts = JSON.parse(json, refuseRounded)
  } catch {
    return undefined
  }
  const encoded = parts.map(tryEncodePart)
  return encoded.includes(undefined) ? undefined : sublevels + encoded.join('')
}

/** Rounding would give several 64-bit ids the same key. */
function refuseRounded(_: string, value: unknown, context?: { source?: string }): unknown {
  const digits = /^(-?\d{16,})(?:\.0+)?$/.exec(context?.source ?? '')?.[1]
  // Keys are shown in the shortest form of their number, which must read back although it is not exact.
  if (digits === undefined || String(value) === digits || BigInt(value as number) === BigInt(digits)) return value
  throw new RangeError(digits)
}

/** Writes what the library's `encodeTuple` writes, whose own code needs Node.js. */
function tryEncodePart(part: unknown): Key | undefined {
  if (part === null) return '\x00'
  if (typeof part === 'boolean') return part ? '\x27' : '\x26'
  if (typeof part === 'number') return `\x21${encodeDouble(part)}`
  if (typeof part === 'string') return part.isWellFormed() ? `\x02${terminate(utf8KeyOf(part))}` : undefined
  const { hex, ...others } = part as { hex?: unknown }
  if (typeof hex !== 'string' || !/^(?:[\da-f]{2})*$/i.test(hex) || Object.keys(others).length > 0) return undefined
  return `\x01${terminate(hex.replace(/../g, (pair) => String.fromCharCode(Number.parseInt(pair, 16))))}`
}

function terminate(bytes: Key): Key {
  return `${bytes.replaceAll('\x00', '\x00\xff')}\x00`
}

/** A negative number has all its bits flipped. Any other gets the sign bit, so -0 is written as 0. */
function encodeDouble(number: number): Key {
  const bytes = new Uint8Array(8)
  new DataView(bytes.buffer).setFloat64(0, number)
  return String.fromCharCode(...bytes.map((byte, i) => (number < 0 ? ~byte : i === 0 ? byte | 0x80 : byte)))
}
