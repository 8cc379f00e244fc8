import { assert } from '@cordillera/base'
import type { Span } from '../descriptors/descriptor.js'
import { DEFAULT_KEYSPACE, keyspacePrefix, SYSTEM_SPAN } from './keyspace.js'

/** Far more than a new cluster needs, and few enough for each range to get a bound of its own. */
const INITIAL_RANGES_MAX = 65_536
/** Gives more distinct bounds than {@link INITIAL_RANGES_MAX}. */
const KEY_CHARS = 4
const HEX_DIGITS = '0123456789abcdef'
const LETTERS = 'abcdefghijklmnopqrstuvwxyz'

/**
 * The spans of a new cluster's ranges, which cover everything after the system range.
 *
 * No keys exist yet, so the boundaries are a guess that suits numbers, hashes and lowercase words
 * in the default keyspace. Eight spans are cut at `4`, `8`, `c`, `g`, `l`, `q` and `v`.
 */
export function initialSpans(count: number): Span[] {
  assert(Number.isInteger(count) && count >= 1 && count <= INITIAL_RANGES_MAX, 'the number of initial ranges is valid')
  const prefix = keyspacePrefix(DEFAULT_KEYSPACE)
  const spans: Span[] = []
  let start: string = SYSTEM_SPAN.end
  for (let i = 1; i < count; i++) {
    const padding = i / count < 0.5 ? /0+$/ : /a+$/
    const end = prefix + keyAtFraction(i / count).replace(padding, '')
    spans.push({ start, end })
    start = end
  }
  spans.push({ start, end: null })
  return spans
}

/**
 * Maps `[0, 1)` in order to the keys that initial ranges divide evenly. The lower half becomes
 * `0000` to `ffff`, and the upper half `gaaa` to `zzzz`.
 */
export function keyAtFraction(fraction: number): string {
  return fraction < 0.5 ? spell(2 * fraction, HEX_DIGITS, '0') : spell(2 * fraction - 1, LETTERS, 'g')
}

/** The word at a fraction of all words that start with `first` or a later character. */
function spell(fraction: number, alphabet: string, first: string): string {
  const base = alphabet.length
  const skipped = alphabet.indexOf(first) * base ** (KEY_CHARS - 1)
  const index = skipped + Math.floor(fraction * (base ** KEY_CHARS - skipped))
  let word = ''
  for (let place = KEY_CHARS - 1; place >= 0; place--) word += alphabet[Math.floor(index / base ** place) % base]
  return word
}
