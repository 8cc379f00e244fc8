import { expect, it } from 'vitest'
import { SafePointKeeper } from './safe-point-keeper.js'

it('gives cursors whose snapshots nobody reports the time to come back', () => {
  const keeper = new SafePointKeeper({ nowMs: 1_000, holders: [], expectsClients: false, returnMs: 5_000 })
  keeper.onReport(1, 900, true, 1_500)
  keeper.onReport(2, 900, true, 1_500)
  expect(keeper.candidate([1, 2], 5_999)).toBe(0)
  // One has come back, to the second node.
  keeper.onReport(2, 700, true, 5_999)
  expect(keeper.candidate([1, 2], 6_000)).toBe(700)
})
