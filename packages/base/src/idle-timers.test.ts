import { expect, test } from 'vitest'
import { IdleTimers } from './idle-timers.js'
import { ManualClock } from './testing/manual-clock.js'
import { IDLE_INTERVAL_MS } from './timeouts/keep-alives.js'

const MINUTE_MS = 60_000

function start() {
  const clock = new ManualClock()
  const idleTimers = new IdleTimers(clock)
  const lateness: number[] = []
  const ticks = idleTimers.everyTick(100, (lateMs) => lateness.push(lateMs))
  const ticksIn = (ms: number): number => {
    const before = lateness.length
    clock.advance(ms)
    return lateness.length - before
  }
  return { clock, idleTimers, lateness, ticks, ticksIn }
}

function startIdle(hasWork = () => false) {
  const started = start()
  started.idleTimers.allow(hasWork)
  started.clock.advance(MINUTE_MS)
  expect(started.idleTimers.isIdle).toBe(true)
  return started
}

test('timers run on time unless idle mode is allowed', () => {
  expect(start().ticksIn(MINUTE_MS)).toBe(600)
})

test('in idle mode, a timer runs once per interval, but never early', () => {
  const { clock, idleTimers, ticksIn } = startIdle()
  let ranAtMs = 0
  idleTimers.after(IDLE_INTERVAL_MS + 1, () => {
    ranAtMs = clock.now()
  })
  expect(ticksIn(10 * IDLE_INTERVAL_MS)).toBe(10)
  expect(ranAtMs).toBe(MINUTE_MS + 2 * IDLE_INTERVAL_MS)
})

test('a wake runs overdue timers at once, and idle mode is at least two intervals away', () => {
  const { clock, idleTimers, ticksIn } = startIdle()
  clock.advance(IDLE_INTERVAL_MS - 100)
  idleTimers.wake()
  expect([ticksIn(0), ticksIn(2 * IDLE_INTERVAL_MS), idleTimers.isIdle]).toEqual([1, 80, false])
})

test('lasting work ends idle mode within an interval, and prevents its return', () => {
  let hasWork = false
  const { clock, ticksIn } = startIdle(() => hasWork)
  hasWork = true
  clock.advance(IDLE_INTERVAL_MS)
  expect(ticksIn(MINUTE_MS)).toBe(600)
})

test('an idle period does not count as lateness, but a later stall does', () => {
  const { clock, idleTimers, lateness } = startIdle()
  clock.advance(1_000)
  idleTimers.wake()
  clock.advance(1_000)
  expect(Math.max(...lateness)).toBe(0)
  clock.stall(700)
  clock.advance(0)
  expect(lateness.at(-1)).toBe(600)
})

test.for(['idle', 'woken'])('a timer that was put off can be cancelled (%s)', (state) => {
  const { idleTimers, ticks, ticksIn } = startIdle()
  if (state === 'woken') idleTimers.wake()
  ticks.cancel()
  expect(ticksIn(MINUTE_MS)).toBe(0)
})

test('a timer that ends idle mode does not make another run twice', () => {
  const { clock, idleTimers } = startIdle()
  let runs = 0
  idleTimers.after(1, () => idleTimers.wake())
  idleTimers.after(1, () => runs++)
  clock.advance(MINUTE_MS)
  expect(runs).toBe(1)
})
