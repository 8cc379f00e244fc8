import { expect, it } from 'vitest'
import { DiskSpaceTrend } from './disk-space-trend.js'

function rateAfter(minutes: number, usedAt: (second: number) => number): number {
  const trend = new DiskSpaceTrend()
  for (let second = 0; second <= minutes * 60; second++) trend.add(second * 1_000, 1e9 - usedAt(second))
  return trend.bytesPerSec
}

it('reports steady growth after ten minutes', () => {
  expect([9, 10, 90].map((minutes) => rateAfter(minutes, (second) => 7 * second))).toEqual([0, 7, 7])
})

it('ignores one large file, and growth that has ended', () => {
  expect(rateAfter(20, (second) => (second > 1_000 ? 9e8 : 0))).toBe(0)
  expect(rateAfter(75, (second) => Math.min(second, 3_600))).toBe(0)
})
