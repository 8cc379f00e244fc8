import { describe, expect, it } from 'vitest'
import { type Clock, every, everyTick } from './clock.js'

/** Starts at 25 ms and returns the time of each run. Only the first run takes time. */
function runsOf(begin: typeof every, count: number, firstMs: number): number[] {
  let nowMs = 25
  const waiting: { dueMs: number; callback: () => void }[] = []
  const clock = {
    now: () => nowMs,
    after: (delayMs: number, callback: () => void) => {
      waiting.push({ dueMs: nowMs + delayMs, callback })
      return { cancel: () => void waiting.splice(0) }
    },
  } as Partial<Clock> as Clock
  const ran: number[] = []
  const timer = begin(clock, 100, () => {
    ran.push(nowMs)
    if (ran.length === 1) nowMs += firstMs
    if (ran.length === count) timer.cancel()
  })
  for (let next = waiting.shift(); next !== undefined; next = waiting.shift()) {
    nowMs = next.dueMs
    next.callback()
  }
  return ran
}

describe('repeating timers', () => {
  it('every waits a full period after each run and stops when cancelled', () => {
    expect(runsOf(every, 4, 7)).toEqual([125, 232, 332, 432])
  })

  it('everyTick gradually returns to multiples of the period after a slow run', () => {
    expect(runsOf(everyTick, 7, 40)).toEqual([115, 245, 335, 425, 515, 605, 700])
  })
})
