import { expect, test } from 'vitest'
import { marksOf, thinMarks, withGaps } from './traffic.js'

const REST = { writesPerSec: 0, errorsPerSec: 0, p50Ms: null, p99Ms: null }
const traffic = (readsPerSec: number, ...seconds: number[]) => ({
  stepMs: 2_000,
  samples: seconds.map((second) => ({ timeMs: 1_000 * second, readsPerSec, ...REST })),
})

test('an outage is a gap', () => {
  expect(withGaps(traffic(5, 2, 4, 30)).map(({ readsPerSec }) => readsPerSec)).toEqual([5, 5, undefined, 5])
})

test('only changes of ranges that took place are marked', () => {
  const split = { kind: 'split', state: 'done', startedAt: new Date(5_000).toISOString() } as const
  expect(marksOf([split, { ...split, state: 'failed' }, { ...split, kind: 'drain' }])).toEqual([
    { timeMs: 5_000, symbol: '▼' },
  ])
})

test('crowded marks are thinned out, and a split stays visible among leader transfers', () => {
  const transfers = Array.from({ length: 100 }, (_, i) => ({ timeMs: 1_000 * i, symbol: '●' }))
  const split = { timeMs: 45_500, symbol: '▼' }
  const kept = thinMarks([...transfers, split], 20_000)
  expect(kept).toEqual([split, ...[0, 20, 66, 86].map((second) => transfers[second])])
})
