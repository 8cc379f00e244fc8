import { SeededRandom } from '@cordillera/base'
import { expect, test } from 'vitest'
import { SizeSample } from './size-sample.js'

test('a few rows are counted exactly', () => {
  const sample = new SizeSample()
  sample.add('m', 10)
  expect(sample.bytesIn({ start: '', end: 'm' })).toBe(0)
  sample.add('a', 7)
  expect(sample.bytesIn({ start: '', end: 'm' })).toBe(7)
  expect(sample.bytesIn({ start: 'm', end: null })).toBe(10)
})

test('a quarter of many rows gets about a quarter of their bytes', () => {
  const [sample, random] = [new SizeSample(), new SeededRandom(1)]
  for (let i = 0; i < 180_000; i++) sample.add(String(random.below(4)), 100)
  expect(sample.bytesIn({ start: '', end: null }) / 18e6).toBeCloseTo(1, 2)
  expect(sample.bytesIn({ start: '1', end: '2' }) / 18e6).toBeCloseTo(0.25, 1)
})
