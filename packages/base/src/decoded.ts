/** How the commands and the console show keys and values that they have decoded. */
import type { Key } from './key.js'

/** The prefix of a sublevel with Level's default separator, such as `!orders!`. */
const SUBLEVEL = /^![#-~]*!/
/** Bounds the attempts to decode one key. */
const SUBLEVELS_MAX = 16

/**
 * Shows a compound key after the prefixes of its sublevels, as in `!orders! ["ada",2]`. Returns
 * undefined for any other key. `tryDecode` returns the parts of a tuple, or undefined.
 */
export function tryShowTuple(key: Key, tryDecode: (bytes: Key) => unknown[] | undefined): string | undefined {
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
    const parts = tryDecode(key.slice(start))
    if (parts !== undefined) return `${key.slice(0, start)} ${decodedToJson(parts)}`.trimStart()
  }
  return undefined
}

/**
 * Writes a decoded value as JSON, for reading. A `Map` or `Set` becomes an array of its entries,
 * and bytes become `{"hex":"00ff"}`. Dates, bigints and numbers that JSON lacks become strings.
 */
export function decodedToJson(value: unknown): string {
  return JSON.stringify(value, function (this: Record<string, unknown>, name, member) {
    // `member` is the result of `toJSON`, which a `Buffer` has.
    const original = this[name]
    if (original instanceof Uint8Array)
      return { hex: Array.from(original, (byte) => byte.toString(16).padStart(2, '0')).join('') }
    if (member instanceof Map || member instanceof Set) return [...member]
    if (typeof member === 'bigint' || (typeof member === 'number' && !Number.isFinite(member))) return String(member)
    return member ?? null
  })
}
