import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { type Parse, readField } from './parse-input.js'
import { mebibytes, roughDuration } from './phrases.js'
import { duration, fraction, size, sizeInMiB, wholeNumber } from './quantities.js'

const MIB = 2 ** 20
const seconds = duration({ bareUnit: 's' })
const bytes = size({ min: 1 })
const accepted = (parse: Parse<number>, texts: string[]) => texts.filter((text) => !readField('', text, parse).problem)

describe('a duration', () => {
  it.each([
    ['90', 90_000],
    ['0', 0],
    ['1h30m', 5_400_000],
    ['1H30M', 5_400_000],
    [' 1 h 30 min ', 5_400_000],
    ['30min', 1_800_000],
    ['1m0.5s', 60_500],
    ['2 weeks 1 day', 15 * 86_400_000],
    ['.5 Seconds', 500],
    ['1,200 ms', 1_200],
  ])('reads "%s"', (text, ms) => {
    expect(seconds(text)).toBe(ms)
  })

  it('refuses nonsense, and all that could mean two things', () => {
    const nonsense = ['', ' ', 'h', '-1s', '1e3', '1..5s', '1h lunch', 'in 1h', '5 MiB', '5%', '1 5s', '9'.repeat(400)]
    const ambiguous = ['1h30', '30m1h', '1h1h', '1,5h', '0,500h', '1:30', '1M', '1mo', '1y']
    expect(accepted(seconds, [...nonsense, ...ambiguous])).toEqual([])
    expect(accepted(duration({}), ['7', '7d'])).toEqual(['7d'])
  })
})

describe('a size', () => {
  it.each([
    ['5 MiB', 5 * MIB],
    ['5mib', 5 * MIB],
    ['512Mi', 512 * MIB],
    ['100 MB', 1e8],
    ['100mb', 1e8],
    ['1.5 TiB', 1.5 * 2 ** 40],
    ['1,023 KiB', 1_023 * 1_024],
    ['17 bytes', 17],
  ])('reads "%s"', (text, value) => {
    expect(bytes(text)).toBe(value)
  })

  it('refuses nonsense, and all that could mean two things', () => {
    const texts = ['', 'MiB', '-1', '0', '1e3', '5ib', '5 min', '5 MiB each', '5MiB/s', '1,5GB', '5M', '100Mb']
    expect(accepted(bytes, texts)).toEqual([])
  })

  it.each([
    ['5M', 'M is ambiguous, so write 5MB or 5MiB'],
    ['2 g', 'g is ambiguous, so write 2GB or 2GiB'],
    ['100Mb', 'Mb is ambiguous, so write 100MB or 100MiB'],
  ])('says why it refuses "%s"', (text, reason) => {
    for (const parse of [bytes, sizeInMiB(0, 4_096)]) expect(readField('it', text, parse).problem).toContain(reason)
  })

  it('may be a rate, or count MiB', () => {
    expect(size({ isRate: true })('32 MiB/s')).toBe(32 * MIB)
    expect(['0', '256', '2GiB', '100 MB', '1kB'].map(sizeInMiB(0, 4_096))).toEqual([0, 256, 2_048, 96, 1])
  })
})

it('reads percentages exactly, and no fraction as a whole number', () => {
  expect(['0.2', '20%', '0.7 %'].map(fraction({ max: 1 }))).toEqual([0.2, 0.2, 0.007])
  expect(accepted(wholeNumber({}), ['2.5', '3x', '20%', '', '0x10', '10,000'])).toEqual(['10,000'])
})

it('reads what the commands print', () => {
  const durations = [840, 1_500, 12_000, 300_000, 10_800_000]
  expect(durations.map(roughDuration).map(seconds)).toEqual(durations)
  const sizes = [2_048, 1.5 * MIB, 12 * 2 ** 30]
  expect(sizes.map(mebibytes).map(bytes)).toEqual(sizes)
})

it.each([
  [seconds, 'a duration, like 90s or 1h30m'],
  [duration({ min: 10 }), 'a duration with a unit from 10ms up, like 90s or 1h30m'],
  [duration({ bareUnit: 'ms', min: 1_000, max: 7 * 86_400_000 }), 'a duration from 1s to 7d (a plain number is in ms)'],
  [bytes, 'a size, like 500kB or 5MiB'],
  [sizeInMiB(16, 16_384), 'a size from 16MiB to 16GiB (a plain number is in MiB)'],
  [wholeNumber({ min: 1, max: 9 }), 'a whole number from 1 to 9'],
  [fraction({ max: 1 }), 'a number from 0 to 1, like 0.2 or 20%'],
])('a refusal shows forms that work (%#)', (parse, expected) => {
  expect(readField('it', 'x', parse).problem).toBe(`it must be ${expected}, not "x"`)
  const forms = expected.match(/\d[\w.%]*/g)!
  expect(accepted(parse, forms)).toEqual(forms)
})

describe('the forms of release 0.1.0 keep their meaning', () => {
  async function expectSame(amounts: RegExp, units: Record<string, number>, parse: Parse<number>): Promise<void> {
    await fc.assert(
      fc.property(fc.stringMatching(amounts), fc.constantFrom(...Object.keys(units)), (amount, unit) => {
        expect(parse(amount + unit)).toBe(Math.round(Number(amount) * units[unit]!))
      }),
      { seed: 1, numRuns: 500 },
    )
  }

  it('in flags', async () => {
    const timeUnits = { '': 1_000, ms: 1, s: 1_000, m: 60_000, h: 3_600_000, d: 86_400_000 }
    await expectSame(/^\d{1,9}(\.\d+)?$/, timeUnits, seconds)
    const sizeUnits = { '': 1, kB: 1e3, KB: 1e3, MB: 1e6, GB: 1e9, kiB: 1_024, KiB: 1_024, MiB: MIB, GiB: 2 ** 30 }
    await expectSame(/^\d{1,12}(\.\d+)?$/, sizeUnits, size({ isRate: true }))
    await expectSame(/^\d{1,15}$/, { '': 1 }, duration({ bareUnit: 'ms' }))
    await expectSame(/^\d{1,9}$/, { '': 1 }, sizeInMiB(0, 1e9))
    await expectSame(/^\d{1,9}$/, { '': 1 }, wholeNumber({}))
  })

  it('in the console', async () => {
    const amounts = /^\d{0,6}\.?\d{1,4}$/
    const timeUnits = { ' MS': 1, S: 1_000, ' min': 60_000, MIN: 60_000, '  H': 3_600_000, ' d ': 86_400_000 }
    await expectSame(amounts, timeUnits, duration({}))
    await expectSame(amounts, { ' b': 1, B: 1, kib: 1_024, ' Mib': MIB, GIB: 2 ** 30, ' TiB': 2 ** 40 }, size({}))
  })
})
