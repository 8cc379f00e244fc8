import { expect, it } from 'vitest'
import { estimatedDuration, mebibytes, roughDuration } from './phrases.js'

it('a duration has at most three digits', () => {
  const texts = [840, 999.7, 1_500, 1_998, 12_400, 300_000].map(roughDuration)
  expect(texts).toEqual(['840 ms', '1 s', '1.5 s', '2 s', '12 s', '5 min'])
})

it('an estimate has no fractions of a second', () => {
  const texts = [0, 999, 1_400, 1_998].map(estimatedDuration)
  expect(texts).toEqual(['less than a second', 'less than a second', 'about 1 s', 'about 2 s'])
})

it('a small size is not rounded to zero, and a large one is in GiB', () => {
  const texts = [0, 1, 64 * 2 ** 10, 2 ** 20 - 1, 11.5 * 2 ** 20, 500 * 2 ** 30].map(mebibytes)
  expect(texts).toEqual(['0 MiB', '1 KiB', '64 KiB', '1 MiB', '11.5 MiB', '500 GiB'])
})
