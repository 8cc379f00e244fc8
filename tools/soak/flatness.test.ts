import { describe, expect, test } from 'vitest'
import { judgeFlatness, MEASURES, type Sample } from './flatness.ts'

/** Every measure fills up for 20 minutes, and then is a sawtooth. The disk may also leak. */
function samplesOf({ minutes = 60, logMiBPerMinute = 13, leakMiBPerMinute = 0 }) {
  return Array.from({ length: 3 * minutes }, (_, i) => {
    const level = 20 * Math.min(i / 3, 20) + 30 * (i % 4)
    const measures = Object.fromEntries(Object.keys(MEASURES).map((measure) => [measure, level]))
    const disk = level + (leakMiBPerMinute * i) / 3
    return { ...measures, 'node disk': disk, minutes: i / 3, logMiB: (logMiBPerMinute * i) / 3 }
  })
}

const rising = (samples: Sample[]) =>
  judgeFlatness(samples)!.flatMap(({ measure, isFlat }) => (isFlat ? [] : [measure]))

test('growth during the warm-up is flat, but a log that is never cut is not', () => {
  expect(rising(samplesOf({}))).toEqual([])
  expect(rising(samplesOf({ leakMiBPerMinute: 13 }))).toEqual(['node disk'])
})

test('a run that is short, or has written too little, is not judged', () => {
  for (const run of [{ minutes: 0 }, { minutes: 35 }, { logMiBPerMinute: 4 }]) {
    expect(judgeFlatness(samplesOf(run))).toBeUndefined()
  }
})

/** An hour with one sample a minute, in which only `measure` changes. The halves meet at 40. */
function hourOf(measure: string, valueAt: (minute: number) => number) {
  const flat = Object.fromEntries(Object.keys(MEASURES).map((name) => [name, 1]))
  return Array.from({ length: 61 }, (_, minutes) => ({
    ...flat,
    [measure]: valueAt(minutes),
    minutes,
    logMiB: 13 * minutes,
  }))
}

/** `perMinute` is about what one workload adds if nothing is cleaned. */
describe.each([
  { measure: 'node disk', base: 400, perMinute: 9 },
  { measure: 'queue scan', base: 2, perMinute: 1 },
  { measure: 'cache scan', base: 2, perMinute: 1 },
  { measure: 'series scan', base: 2, perMinute: 1 },
])('$measure', ({ measure, base, perMinute }) => {
  const judge = (valueAt: (minute: number) => number) => rising(hourOf(measure, valueAt))
  const sawtooth = (period: number, phase: number) => (minute: number) => base + perMinute * ((minute + phase) % period)

  test('a sawtooth is flat, at any phase and any period that fits into a half', () => {
    for (let period = 2; period <= 20; period++) {
      for (let phase = 0; phase < period; phase++) expect(judge(sawtooth(period, phase))).toEqual([])
    }
  })

  test('peaks are flat, even if faults spoil two thirds of the second half', () => {
    expect(judge((minute) => (minute > 46 ? 100 * base : base))).toEqual([])
  })

  test('two dips in the first half are flat', () => {
    expect(judge((minute) => (minute === 25 || minute === 26 ? 0 : 10 * base))).toEqual([])
  })

  test('steady growth fails, also under a sawtooth, peaks and a dip', () => {
    const leak = (minute: number) => perMinute * minute
    const noisy = (minute: number) => (minute % 7 === 0 ? 100 * base : sawtooth(5, 0)(minute)) + leak(minute)
    expect(judge((minute) => base + leak(minute))).toEqual([measure])
    expect(judge((minute) => (minute === 58 ? 0 : noisy(minute)))).toEqual([measure])
  })
})
