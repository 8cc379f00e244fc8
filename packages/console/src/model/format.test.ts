import fc from 'fast-check'
import { expect, it } from 'vitest'
import { formatAge, formatBytes, formatRate, formatSetting, parseSetting } from './format.js'

it('shows an unknown figure as a dash, and zero as 0', () => {
  expect([null, undefined, Number.NaN, 0, 0.26, 1_234, 56_789].map(formatRate)).toEqual([
    '–',
    '–',
    '–',
    '0',
    '0.3',
    '1,234',
    '56.8K',
  ])
  expect([0, 1_536, 64 << 20].map(formatBytes)).toEqual(['0 B', '1.5 KiB', '64 MiB'])
  expect([-5, 59_999, 300_000].map(formatAge)).toEqual(['0 s', '59 s', '5 min'])
})

it('reads back every setting that it shows', () => {
  const value = fc.tuple(fc.nat(5_000), fc.constantFrom(1, 1_000, 1_024, 60_000, 2 ** 30)).map(([a, b]) => a * b)
  fc.assert(
    fc.property(fc.constantFrom('splitBytes', 'afterMs', 'replicas'), value, (name, value) => {
      expect(parseSetting(name, formatSetting(name, value))).toBe(value)
    }),
  )
  expect(parseSetting('splitBytes', '1.5mib')).toBe(1.5 * 2 ** 20)
  for (const text of ['', '5 min', '-1', '1e3', 'MiB']) expect(parseSetting('splitBytes', text)).toBeNaN()
})
