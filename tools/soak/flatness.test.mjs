import { expect, test } from 'vitest'
import { judgeFlatness, RISE_MIB_MAX } from './flatness.mjs'

/** Every measure fills up for 20 minutes, and then is a sawtooth. The disk may also leak. */
function samplesOf({ minutes = 60, logMiBPerMinute = 13, leakMiBPerMinute = 0 }) {
  return Array.from({ length: 3 * minutes }, (_, i) => {
    const level = 20 * Math.min(i / 3, 20) + 30 * (i % 4)
    const measures = Object.fromEntries(Object.keys(RISE_MIB_MAX).map((measure) => [measure, level]))
    const disk = level + (leakMiBPerMinute * i) / 3
    return { ...measures, 'node disk': disk, minutes: i / 3, logMiB: (logMiBPerMinute * i) / 3 }
  })
}

const rising = (samples) => judgeFlatness(samples).flatMap(({ measure, isFlat }) => (isFlat ? [] : [measure]))

test('growth during the warm-up is flat, but a log that is never cut is not', () => {
  expect(rising(samplesOf({}))).toEqual([])
  expect(rising(samplesOf({ leakMiBPerMinute: 13 }))).toEqual(['node disk'])
})

test('a run that is short, or has written too little, is not judged', () => {
  for (const run of [{ minutes: 0 }, { minutes: 35 }, { logMiBPerMinute: 4 }]) {
    expect(judgeFlatness(samplesOf(run))).toBeUndefined()
  }
})
