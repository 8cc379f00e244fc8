import { expect, it } from 'vitest'
import { SafePointKeeper } from './safe-point-keeper.js'

it('gives cursors with unreported snapshots time to return', () => {
  const keeper = new SafePointKeeper({ nowMs: 1_000, holders: [], expectsClients: false, returnMs: 5_000 })
  keeper.onReport(1, 900, true, 1_500)
  keeper.onReport(2, 900, true, 1_500)
  expect(keeper.candidate([1, 2], 5_999).highest).toBe(0)
  // A cursor returns to node 2.
  keeper.onReport(2, 700, true, 5_999)
  expect(keeper.candidate([1, 2], 6_000).highest).toBe(700)
})
