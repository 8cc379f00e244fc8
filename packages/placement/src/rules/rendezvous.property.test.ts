import { expect, test } from 'vitest'
import { rendezvousScore } from './rendezvous.js'

test('scores never change, because placements depend on them', () => {
  expect([rendezvousScore(1, 1), rendezvousScore(1, 2), rendezvousScore(123456, 9)]).toMatchInlineSnapshot(`
    [
      4126659816,
      2436111738,
      865359082,
    ]
  `)
})

test('many ranges spread evenly: within four standard deviations', () => {
  const counts = [0, 0, 0, 0, 0]
  for (let id = 1; id <= 10_000; id++) {
    const scores = [1, 2, 3, 4, 5].map((nodeId) => rendezvousScore(id, nodeId))
    counts[scores.indexOf(Math.max(...scores))]!++
  }
  for (const count of counts) expect(Math.abs(count - 2000)).toBeLessThan(160)
})
