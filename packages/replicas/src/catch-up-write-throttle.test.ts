import { ManualClock } from '@cordillera/base/testing'
import { expect, test } from 'vitest'
import { CatchUpWriteThrottle } from './catch-up-write-throttle.js'

function setUp() {
  const clock = new ManualClock()
  const counts = { opened: 0 }
  const throttle = new CatchUpWriteThrottle(() => counts.opened++)
  throttle.onLag(1_000)
  /** Ends a round with this lag, and returns whether a proposal then holds later writes back. */
  const isSlowedAfter = (lagBytes: number): boolean => {
    for (let check = 0; check < 10; check++) throttle.onLag(lagBytes)
    throttle.onProposed(clock)
    return throttle.isHolding
  }
  return { clock, counts, throttle, isSlowedAfter }
}

test('writes keep their speed while the learner gains ground', () => {
  expect([800, 600, 300].map(setUp().isSlowedAfter)).toEqual([false, false, false])
})

test('after a burst, writes pause for as long as it took to commit', async () => {
  const { clock, counts, throttle, isSlowedAfter } = setUp()
  expect(isSlowedAfter(1_000)).toBe(true)
  await clock.advance(40)
  throttle.onAllCommitted(clock)
  await clock.advance(39)
  expect([throttle.isHolding, counts.opened]).toEqual([true, 0])
  await clock.advance(1)
  expect([throttle.isHolding, counts.opened]).toEqual([false, 1])
})

test('held writes go on at once when the learner has caught up', () => {
  const { counts, isSlowedAfter } = setUp()
  expect([1_000, 990, 0].map(isSlowedAfter)).toEqual([true, true, false])
  expect(counts.opened).toBe(1)
})

test('a learner that falls behind anyway slows one round in seven', () => {
  const { isSlowedAfter } = setUp()
  const rounds = Array.from({ length: 15 }, (_, round) => round)
  expect(rounds.filter((round) => isSlowedAfter(2_000 + round))).toEqual([0, 7, 14])
})
