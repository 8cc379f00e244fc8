/** Numbers and times for people. An unknown value shows as a dash, never as 0. */
export const UNKNOWN = '–'

type Maybe = number | null | undefined
type Units = readonly (readonly [name: string, size: number])[]

const BYTE_UNITS: Units = ['B', 'KiB', 'MiB', 'GiB', 'TiB'].map((name, i) => [name, 1024 ** i])
const TIME_UNITS: Units = [
  ['ms', 1],
  ['s', 1_000],
  ['min', 60_000],
  ['h', 3_600_000],
  ['d', 86_400_000],
]

const whole = new Intl.NumberFormat('en', { maximumFractionDigits: 0 })
const compact = new Intl.NumberFormat('en', { notation: 'compact', maximumSignificantDigits: 3 })
const clock = new Intl.DateTimeFormat('en-GB', { timeStyle: 'medium' })
const calendar = new Intl.DateTimeFormat('en-GB', { dateStyle: 'medium', timeStyle: 'medium' })

const ifKnown =
  (format: (value: number) => string) =>
  (value: Maybe): string =>
    typeof value === 'number' && Number.isFinite(value) ? format(value) : UNKNOWN

const short = (value: number): string => (value < 10 ? `${Number(value.toFixed(1))}` : whole.format(value))

function scaled(value: number, units: Units): string {
  const [name, size] = units.findLast(([, size]) => value >= size) ?? units[0]!
  return `${short(value / size)} ${name}`
}

export const formatCount = ifKnown(whole.format)
export const formatRate = ifKnown((value) => (value < 10_000 ? short(value) : compact.format(value)))
export const formatBytes = ifKnown((value) => scaled(value, BYTE_UNITS))
export const formatMs = ifKnown((value) => scaled(value, TIME_UNITS))
export const formatPercent = ifKnown((fraction) => `${short(100 * fraction)} %`)
export const formatClock = ifKnown(clock.format)
export const formatDate = ifKnown(calendar.format)

/** Like {@link formatMs}, but in whole units and at least seconds. */
export const formatAge = ifKnown((ms) => {
  const [name, size] = TIME_UNITS.findLast(([, size]) => ms >= size && size > 1) ?? TIME_UNITS[1]!
  return `${Math.max(0, Math.floor(ms / size))} ${name}`
})

export const plural = (count: number, noun: string): string => `${formatCount(count)} ${noun}${count === 1 ? '' : 's'}`

export const capitalize = (text: string): string => text.charAt(0).toUpperCase() + text.slice(1)

/** The name of a setting says what it measures. */
function unitsOf(setting: string): Units {
  if (setting.includes('Bytes')) return BYTE_UNITS
  return setting.endsWith('Ms') ? TIME_UNITS : []
}

/** Uses the largest unit that loses nothing, so that {@link parseSetting} returns the same value. */
export function formatSetting(setting: string, value: number): string {
  const unit = unitsOf(setting).findLast(([, size]) => value >= size && value % size === 0)
  return unit === undefined ? `${value}` : `${value / unit[1]} ${unit[0]}`
}

/** Returns NaN unless the text is a number, with an optional unit that fits the setting. */
export function parseSetting(setting: string, text: string): number {
  const [, digits, unit] = /^(\d*\.?\d+)\s*([a-z]*)$/.exec(text.trim().toLowerCase()) ?? []
  if (!unit) return Number(digits)
  const size = unitsOf(setting).find(([name]) => name.toLowerCase() === unit)?.[1]
  return Math.round(Number(digits) * Number(size))
}
