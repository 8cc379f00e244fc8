import { expect, it } from 'vitest'
import { agreedTime } from './agreed-time.js'

it.each([
  ['a lone clock', 5, [], 90, 5],
  ['a slow clock of three', 5, [50, 51], 0, 50],
  ['a fast clock of three', 500, [50, 51], 0, 51],
  ['a slow clock beside a fast one', 5, [50, 500], 500, 50],
  ['two fast clocks of five', 50, [49, 51, 500, 500], 0, 51],
  ['a slow clock of four', 5, [50, 51, 52], 0, 50],
  ['a slow clock of two', 5, [50], 48, 50],
  ['a slow peer', 50, [5], 48, 50],
  ['a fast peer', 50, [500], 53, 50],
  ['two clocks without other evidence', 500, [50], 0, 50],
])('agrees on a time with %s', (_, own, others, cluster, agreed) => {
  expect(agreedTime(own, others, cluster)).toBe(agreed)
})
