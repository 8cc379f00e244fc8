import { BYTE_UNITS, TIME_UNITS, type Units } from '@cordillera/base'

/** Numbers and times for people. An unknown value shows as a dash, never as 0. */
export const UNKNOWN = '–'

type Maybe = number | null | undefined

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

/** A key can have thousands of bytes, and keys often differ only at their ends. */
export const shorten = (title: string): string => title.replace(/^(.{50}).{10,}(.{30})$/su, '$1…$2')
