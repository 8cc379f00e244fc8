import { duration, size } from '@cordillera/base'
import { expect, it } from 'vitest'
import { formatAge, formatBytes, formatMs, formatRate } from './format.js'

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

it('shows sizes and durations as they can be typed', () => {
  const sizes = [0, 1_023, 1_536, 1_023 * 2 ** 20, 2 ** 40]
  expect(sizes.map(formatBytes).map(size({}))).toEqual(sizes)
  const durations = [0, 999, 1_500, 300_000, 1_200 * 86_400_000]
  expect(durations.map(formatMs).map(duration({}))).toEqual(durations)
})
