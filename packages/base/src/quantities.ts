/**
 * Numbers, durations and sizes as people type them. The libraries for this guess at bad input:
 * `parse-duration` skips words that it does not know and reads "1,5h" as 15 hours, `ms` reads "1M"
 * as a minute, `filesize-parser` reads MB as MiB, and `bytes-iec` reads megabits as megabytes.
 */
import type { Parse } from './parse-input.js'

/** The units that we print, from the smallest to the largest. */
export type Units = readonly (readonly [name: string, size: number])[]

const [SECOND, MINUTE, HOUR, DAY] = [1_000, 60_000, 3_600_000, 86_400_000]
const MIB = 2 ** 20

export const BYTE_UNITS: Units = ['B', 'KiB', 'MiB', 'GiB', 'TiB'].map((name, i) => [name, 1_024 ** i])
export const TIME_UNITS: Units = [
  ['ms', 1],
  ['s', SECOND],
  ['min', MINUTE],
  ['h', HOUR],
  ['d', DAY],
]

/** Months and years are missing, because their length varies. */
const TIME_SPELLINGS: readonly (readonly [spelling: RegExp, ms: number])[] = [
  [/^(?:ms|msecs?|milliseconds?)$/i, 1],
  [/^(?:s|secs?|seconds?)$/i, SECOND],
  [/^(?:m|mins?|minutes?)$/i, MINUTE],
  [/^(?:h|hrs?|hours?)$/i, HOUR],
  [/^(?:d|days?)$/i, DAY],
  [/^(?:w|weeks?)$/i, 7 * DAY],
]

/** Commas may only separate thousands, as in the console, so "1,5" is no number. */
const NUMBER = String.raw`(?:[1-9]\d{0,2}(?:,\d{3})+|\d+)(?:\.\d+)?|\.\d+`
const AMOUNT_AND_UNIT = new RegExp(String.raw`^(${NUMBER})\s*([a-z%]*)$`, 'i')

/** Both ends are included. */
export interface Bounds {
  readonly min?: number | undefined
  readonly max?: number | undefined
}

/** Parses `90s`, `30 min` or `1h30m` into whole milliseconds. Only `bareUnit` allows `90` alone. */
export function duration({ bareUnit, ...bounds }: Bounds & { readonly bareUnit?: 'ms' | 's' }): Parse<number> {
  const bareNote = bareUnit === undefined ? '' : ` (a plain number is in ${bareUnit === 's' ? 'seconds' : 'ms'})`
  const hint = bounds.max === undefined ? ', like 90s or 1h30m' : bareNote
  const expected = `a duration${bareUnit === undefined ? ' with a unit' : ''}${boundsText(bounds, TIME_UNITS)}${hint}`
  return bounded(bounds, expected, (text) => {
    const parts = text.split(/(?<=[a-z])\s*(?=\d)/i).map(splitUnit)
    // Elsewhere "1M" is a month. As a minute, it would make `--keep 1M` delete backups.
    if (parts[0]!.unit === 'M') return Number.NaN
    let [totalMs, previousUnitMs] = [0, Number.POSITIVE_INFINITY]
    for (const { amount, unit } of parts) {
      const name = unit || (parts.length === 1 && bareUnit) || ''
      const unitMs = TIME_SPELLINGS.find(([spelling]) => spelling.test(name))?.[1]
      if (unitMs === undefined || unitMs >= previousUnitMs) return Number.NaN
      totalMs += amount * unitMs
      previousUnitMs = unitMs
    }
    return Math.round(totalMs)
  })
}

/** Parses `5 MiB` or `100MB` into whole bytes. A rate may end with `/s`. */
export function size({ isRate = false, ...bounds }: Bounds & { readonly isRate?: boolean }): Parse<number> {
  const example = bounds.max === undefined ? ', like 500kB or 5MiB' : ''
  return bounded(bounds, `a size${boundsText(bounds, BYTE_UNITS)}${example}`, (text) =>
    Math.round(bytesOf(isRate ? text.replace(/\/s$/, '') : text, 1)),
  )
}

/** For an option that counts MiB. It rounds up, so that a small size does not turn into 0. */
export function sizeInMiB(min: number, max: number): Parse<number> {
  const expected = `a size${boundsText({ min: min * MIB, max: max * MIB }, BYTE_UNITS)} (a plain number is in MiB)`
  return bounded({ min, max }, expected, (text) => Math.ceil(bytesOf(text, MIB) / MIB))
}

export function wholeNumber(bounds: Bounds): Parse<number> {
  return bounded(bounds, `a whole number${boundsText(bounds, [])}`, (text) => {
    const { amount, unit } = splitUnit(text)
    return unit === '' && Number.isInteger(amount) ? amount : Number.NaN
  })
}

/** Parses `0.2` or `20%`. */
export function fraction(bounds: Bounds): Parse<number> {
  return bounded(bounds, `a number${boundsText(bounds, [])}, like 0.2 or 20%`, (text) => {
    const { amount, unit } = splitUnit(text)
    // Dividing would turn 0.7% into 0.006999999999999999.
    return unit === '' ? amount : unit === '%' ? Number(`${amount}e-2`) : Number.NaN
  })
}

/** Uses the largest unit that loses nothing, so that parsing returns the same value. */
export function formatExactly(value: number, units: Units, separator = ' '): string {
  const unit = units.findLast(([, size]) => value >= size && value % size === 0)
  return unit === undefined ? `${value}` : `${value / unit[1]}${separator}${unit[0]}`
}

/** `read` returns NaN for text that it does not understand. */
function bounded({ min = 0, max = Number.MAX_VALUE }: Bounds, expected: string, read: Parse<number>): Parse<number> {
  return (text) => {
    const value = read(text.trim())
    if (value >= min && value <= max) return value
    throw new Error(expected)
  }
}

/** The bounds double as examples. They have no spaces, so that a shell needs no quotes. */
function boundsText({ min = 0, max }: Bounds, units: Units): string {
  const show = (value: number): string => formatExactly(value, units, '')
  if (max !== undefined) return ` from ${show(min)} to ${show(max)}`
  return min > 1 ? ` from ${show(min)} up` : ''
}

function splitUnit(text: string): { amount: number; unit: string } {
  const [, digits, unit = ''] = AMOUNT_AND_UNIT.exec(text) ?? []
  return { amount: Number(digits?.replaceAll(',', '')), unit }
}

/** Refuses `5M`, which is decimal in some tools and binary in others, and `5Mb`, which is bits. */
function bytesOf(text: string, bareUnitBytes: number): number {
  const { amount, unit } = splitUnit(text)
  if (unit === '') return amount * bareUnitBytes
  if (/^(?:b|bytes?)$/i.test(unit)) return amount
  const [, prefix, binary] = /^([kmgt])(?:b|(i)b?)$/i.exec(unit) ?? []
  if (/^(?:[kmgtKMGT]|[KMGT]b)$/.test(unit)) {
    const start = `${amount}${unit[0]!.toUpperCase()}`
    throw new Error(`a size with a clear unit (${unit} is ambiguous, so write ${start}B or ${start}iB)`)
  }
  if (prefix === undefined) return Number.NaN
  return amount * (binary ? 1_024 : 1_000) ** (1 + 'kmgt'.indexOf(prefix.toLowerCase()))
}
