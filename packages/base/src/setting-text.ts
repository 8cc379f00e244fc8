import { type Parse, parseBoolean } from './parse-input.js'
import {
  BYTE_UNITS,
  duration,
  formatExactly,
  fraction,
  size,
  TIME_UNITS,
  type Units,
  wholeNumber,
} from './quantities.js'
import { isoTime, parseWallMs } from './time-format.js'

export type SettingValue = boolean | number | string

/** A cluster setting in the OpenAPI document of a node, which may run a later release. */
export interface SettingSchema {
  readonly type?: string
  readonly description?: string
  readonly minimum?: number
  readonly maximum?: number
}

/** Later times have more than four digits in their year. */
const YEAR_10000_MS = 253_402_300_800_000

/** The decimal units are there so that a size that was typed as `100 MB` is shown like that. */
const SIZE_UNITS: Units = ['kB', 'MB', 'GB', 'TB']
  .map((name, i): Units[number] => [name, 1_000 ** (i + 1)])
  .concat(BYTE_UNITS)
  .sort(([, a], [, b]) => a - b)

/** The name of a numeric setting says what it measures. */
function measureOf(name: string): 'size' | 'time' | 'duration' | undefined {
  if (name.includes('Bytes')) return 'size'
  if (name.endsWith('UntilMs')) return 'time'
  return name.endsWith('Ms') ? 'duration' : undefined
}

/** A number without a unit is what the HTTP API takes: bytes or milliseconds. */
export function settingParser(name: string, { type, minimum: min, maximum: max }: SettingSchema): Parse<SettingValue> {
  if (type === 'string') return (text) => text
  if (type === 'boolean') return parseBoolean
  switch (measureOf(name)) {
    case 'size':
      return size({ min, max, isRate: name.includes('PerSec') })
    case 'time':
      return parseWallMs
    case 'duration':
      return duration({ min, max, bareUnit: 'ms' })
    case undefined:
      return type === 'integer' ? wholeNumber({ min, max }) : fraction({ min, max })
  }
}

/** {@link settingParser} reads the result back as the same value. */
export function formatSetting(name: string, value: number): string {
  switch (measureOf(name)) {
    case 'size':
      return formatExactly(value, SIZE_UNITS)
    case 'time':
      return value > 0 && value < YEAR_10000_MS ? isoTime(value) : `${value}`
    case 'duration':
      return formatExactly(value, TIME_UNITS)
    case undefined:
      return `${value}`
  }
}
