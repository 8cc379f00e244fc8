import { expect, it } from 'vitest'
import { SafePointCalculator } from './safe-point-calculator.js'

it('gives cursors with unreported snapshots time to return', () => {
  const calculator = new SafePointCalculator({ nowMs: 1_000, holders: [], expectsClients: false, returnMs: 5_000 })
  calculator.onReport(1, 900, true, 1_500)
  calculator.onReport(2, 900, true, 1_500)
  expect(calculator.candidate([1, 2], 5_999).highest).toBe(0)
  // A cursor returns to node 2.
  calculator.onReport(2, 700, true, 5_999)
  expect(calculator.candidate([1, 2], 6_000).highest).toBe(700)
})
