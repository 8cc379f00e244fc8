import { ManualClock } from '@cordillera/base/testing'
import { expect, it } from 'vitest'
import { TurnBudget } from './turn-budget.js'

it.for([
  { isShared: false, shortMs: 0.2, longMs: 0.3 },
  { isShared: true, shortMs: 0.01, longMs: 0.03 },
])('results wait for the next turn after $longMs ms', async ({ isShared, shortMs, longMs }) => {
  const clock = new ManualClock()
  const budget = new TurnBudget(clock)
  for (let turn = 0; turn < 2; turn++) {
    expect(budget.pause(isShared)).toBeUndefined()
    clock.stall(shortMs)
    expect(budget.pause(isShared)).toBeUndefined()
    clock.stall(longMs - shortMs)
    const pause = budget.pause(isShared)
    expect(pause).toBeInstanceOf(Promise)
    await clock.run(pause!)
  }
})

it('results wait even if the clock stands still', () => {
  const budget = new TurnBudget(new ManualClock())
  expect(Array.from({ length: 2_000 }, () => budget.pause(false)).at(-1)).toBeInstanceOf(Promise)
})

it('a burst of reads becomes requests once it has held the event loop for long', async () => {
  const clock = new ManualClock()
  const budget = new TurnBudget(clock)
  let reads = 0
  for (; reads < 1_000 && budget.tryRead(); reads++) clock.stall(1)
  expect(reads).toBeLessThan(64)
  await clock.run(budget.nextTurn!)
  expect(budget.tryRead()).toBe(true)
})
