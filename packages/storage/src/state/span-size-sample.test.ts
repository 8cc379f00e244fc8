import { SeededRandom } from '@cordillera/base'
import { expect, test, vi } from 'vitest'
import { SpanSizeSample } from './span-size-sample.js'

test('a few rows are counted exactly', () => {
  const sample = new SpanSizeSample()
  sample.add('m', 10)
  expect(sample.bytesIn({ start: '', end: 'm' })).toBe(0)
  sample.add('a', 7)
  expect(sample.bytesIn({ start: '', end: 'm' })).toBe(7)
  expect(sample.bytesIn({ start: 'm', end: null })).toBe(10)
})

test('a quarter of many rows gets about a quarter of their bytes', () => {
  const [sample, random] = [new SpanSizeSample(), new SeededRandom(1)]
  for (let i = 0; i < 180_000; i++) sample.add(String(random.below(4)), 100)
  expect(sample.bytesIn({ start: '', end: null }) / 18e6).toBeCloseTo(1, 2)
  expect(sample.bytesIn({ start: '1', end: '2' }) / 18e6).toBeCloseTo(0.25, 1)
})

test('estimates between writes count every row, and rarely sort', () => {
  const [sample, random] = [new SpanSizeSample(), new SeededRandom(1)]
  const sort = vi.spyOn(Array.prototype, 'sort')
  let [expected, wrong] = [0, 0]
  for (let i = 0; i < 400; i++) {
    const key = String(random.below(4))
    sample.add(key, 100)
    if (key === '1') expected += 100
    if (sample.bytesIn({ start: '1', end: '2' }) !== expected) wrong++
  }
  const sorts = sort.mock.calls.length
  sort.mockRestore()
  expect({ wrong, sorts }).toEqual({ wrong: 0, sorts: 3 })
})
