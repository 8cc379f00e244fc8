import { expect, test } from 'vitest'
import { ManualClock } from './manual-clock.js'
import { BEAT_MS, Rest } from './rest.js'

const MINUTE_MS = 60_000

function start() {
  const clock = new ManualClock()
  const rest = new Rest(clock)
  const lateness: number[] = []
  const ticks = rest.everyTick(100, (lateMs) => lateness.push(lateMs))
  const ticksIn = (ms: number): number => {
    const before = lateness.length
    clock.advance(ms)
    return lateness.length - before
  }
  return { clock, rest, lateness, ticks, ticksIn }
}

function startResting(hasWork = () => false) {
  const started = start()
  started.rest.allow(hasWork)
  started.clock.advance(MINUTE_MS)
  expect(started.rest.isResting).toBe(true)
  return started
}

test('timers run on time unless a rest is allowed', () => {
  expect(start().ticksIn(MINUTE_MS)).toBe(600)
})

test('during a rest, a timer runs once per beat, but never early', () => {
  const { clock, rest, ticksIn } = startResting()
  let ranAtMs = 0
  rest.after(BEAT_MS + 1, () => {
    ranAtMs = clock.now()
  })
  expect(ticksIn(10 * BEAT_MS)).toBe(10)
  expect(ranAtMs).toBe(MINUTE_MS + 2 * BEAT_MS)
})

test('a wake runs overdue timers at once, and the next rest is at least two beats away', () => {
  const { clock, rest, ticksIn } = startResting()
  clock.advance(BEAT_MS - 100)
  rest.wake()
  expect([ticksIn(0), ticksIn(2 * BEAT_MS), rest.isResting]).toEqual([1, 80, false])
})

test('lasting work ends a rest at the next beat, and prevents another', () => {
  let hasWork = false
  const { clock, ticksIn } = startResting(() => hasWork)
  hasWork = true
  clock.advance(BEAT_MS)
  expect(ticksIn(MINUTE_MS)).toBe(600)
})

test('a rest does not count as lateness, but a later stall does', () => {
  const { clock, rest, lateness } = startResting()
  clock.advance(1_000)
  rest.wake()
  clock.advance(1_000)
  expect(Math.max(...lateness)).toBe(0)
  clock.stall(700)
  clock.advance(0)
  expect(lateness.at(-1)).toBe(600)
})

test.for(['resting', 'woken'])('a timer that was put off can be cancelled (%s)', (state) => {
  const { rest, ticks, ticksIn } = startResting()
  if (state === 'woken') rest.wake()
  ticks.cancel()
  expect(ticksIn(MINUTE_MS)).toBe(0)
})

test('a timer that ends the rest does not make another run twice', () => {
  const { clock, rest } = startResting()
  let runs = 0
  rest.after(1, () => rest.wake())
  rest.after(1, () => runs++)
  clock.advance(MINUTE_MS)
  expect(runs).toBe(1)
})
