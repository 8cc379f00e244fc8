import { expect, it } from 'vitest'
import type { StoreContext } from './context.js'
import { AwakeGroups, HELD_TICKS_MAX } from './quiescence.js'
import type { Replica } from './replica.js'

/** Counts the ticks that reach a leader and a follower. */
function startStore(): {
  readonly store: { behind: boolean }
  readonly ticks: { leader: number; follower: number }
  tick(times: number): void
} {
  const store = { behind: false }
  const ticks = { leader: 0, follower: 0 }
  const limits = { idleTicksBeforeQuiesce: Number.POSITIVE_INFINITY }
  const awake = new AwakeGroups({ phase: 'running', limits } as StoreContext)
  for (const role of ['leader', 'follower'] as const) {
    const core = { role, quiescent: false, hasReady: () => false, tick: () => ticks[role]++ }
    awake.replicas.add({
      core,
      ageCommits() {},
      isIdle: true,
      idleTicks: 0,
      requestsSinceTick: 0,
    } as unknown as Replica)
  }
  const tick = (times: number): void => {
    for (let i = 0; i < times; i++) awake.tick(store.behind)
  }
  return { store, ticks, tick }
}

it('an overloaded store holds its election timers but ticks its leaders', () => {
  const { store, ticks, tick } = startStore()
  tick(3)
  store.behind = true
  tick(HELD_TICKS_MAX)
  expect(ticks).toEqual({ leader: 3 + HELD_TICKS_MAX, follower: 3 })
  store.behind = false
  tick(2)
  expect(ticks.follower).toBe(5)
})

it('a permanently overloaded store holds its timers only once', () => {
  const { store, ticks, tick } = startStore()
  store.behind = true
  tick(5 * HELD_TICKS_MAX)
  expect(ticks.follower).toBe(4 * HELD_TICKS_MAX)
})

it('a mostly overloaded store still runs its timers most of the time', () => {
  const { store, ticks, tick } = startStore()
  for (let round = 0; round < 100; round++) {
    store.behind = false
    tick(1)
    store.behind = true
    tick(9)
  }
  expect(ticks.follower).toBeGreaterThan(850)
})
