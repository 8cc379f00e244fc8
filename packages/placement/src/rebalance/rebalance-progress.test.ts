import { ManualClock } from '@cordillera/base/testing'
import { expect, it } from 'vitest'
import { RebalanceProgress } from './rebalance-progress.js'

it('the percentage never falls during a rebalance, and starts again with the next', () => {
  const progress = new RebalanceProgress(new ManualClock())
  const percentAt = (stepsLeft: number, isBalanced = false) =>
    progress.report({ isBalanced, stepsLeft, isCopying: false, isHeld: false }).percentDone
  expect([20, 17, 18, 40, 0, 10].map((left) => percentAt(left))).toEqual([0, 15, 15, 15, 15, 75])
  expect([percentAt(0, true), percentAt(5)]).toEqual([100, 0])
})
