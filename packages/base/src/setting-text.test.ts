import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { formatSetting, settingParser } from './setting-text.js'

const parse = (name: string, text: string) => settingParser(name, { type: 'integer' })(text)

it('reads back every setting that it shows, and reads a bare number as the HTTP API does', async () => {
  const names = fc.constantFrom('splitBytes', 'copyBytesPerSec', 'afterMs', 'pausedUntilMs', 'replicas')
  const scaled = fc.tuple(fc.nat(5_000), fc.constantFrom(1, 1_000, 1_024, 60_000, 2 ** 30)).map(([a, b]) => a * b)
  await fc.assert(
    fc.property(names, fc.oneof(scaled, fc.maxSafeNat()), (name, value) => {
      expect(parse(name, formatSetting(name, value))).toBe(value)
      expect(parse(name, `${value}`)).toBe(value)
    }),
    { seed: 1, numRuns: 500 },
  )
})

it.each(['100 MB', '10 GB', '1500 kB', '64 MiB', '1000 KiB', '10 GiB', '1001 B'])(
  'shows %s as it was typed',
  (text) => {
    expect(formatSetting('splitBytes', parse('splitBytes', text) as number)).toBe(text)
  },
)

it('takes a time for the end of a pause, and no duration, which would be a moment in 1970', () => {
  expect(formatSetting('pausedUntilMs', 1_800_000_000_000)).toBe('2027-01-15T08:00:00.000Z')
  expect(() => parse('pausedUntilMs', '1 h')).toThrow('a time with its zone')
})
