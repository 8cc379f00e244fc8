import { expect, test } from 'vitest'
import { Chooser, WORKLOADS } from './workloads.mjs'

const DRAWS = 20_000

test.each(Object.entries(WORKLOADS))('workload %s has the specified mix of operations', (name, { shares }) => {
  const chooser = new Chooser(name, 100)
  const counts = {}
  for (let i = 0; i < DRAWS; i++) {
    const operation = chooser.operation()
    counts[operation] = (counts[operation] ?? 0) + 1
  }
  expect(Object.keys(counts).sort()).toEqual(Object.keys(shares).sort())
  for (const [operation, share] of Object.entries(shares)) expect(counts[operation] / DRAWS).toBeCloseTo(share, 1)
})

test('workload D favours the newest records, even after inserts', () => {
  const chooser = new Chooser('D', 1_000)
  chooser.count += 10
  const drawn = Array.from({ length: DRAWS }, () => chooser.record())
  expect(Math.max(...drawn)).toBe(1_009)
  expect(Math.min(...drawn)).toBeGreaterThanOrEqual(10)
  const newest = drawn.filter((record) => record >= 1_000).length / DRAWS
  expect(newest).toBeGreaterThan(0.3)
})
