import { expect, it } from 'vitest'
import { SweepSchedule } from './sweep-schedule.js'

function sweepsOf(count: number, secondsMin?: number): string {
  const schedule = new SweepSchedule(secondsMin)
  return Array.from({ length: 12 }, () => (schedule.isDue(count) ? 'x' : '.')).join('')
}

it('sweeps up to 1,000 ranges every second, and more ranges less often', () => {
  expect(sweepsOf(0)).toBe('xxxxxxxxxxxx')
  expect(sweepsOf(1_000)).toBe('xxxxxxxxxxxx')
  expect(sweepsOf(1_001)).toBe('.x.x.x.x.x.x')
  expect(sweepsOf(5_000)).toBe('....x....x..')
})

it('keeps the minimum interval between sweeps', () => {
  expect(sweepsOf(0, 5)).toBe('....x....x..')
  expect(sweepsOf(6_000, 5)).toBe('.....x.....x')
})
