import { expect, test } from 'vitest'
import { AdaptiveQueueLimit } from './adaptive-queue-limit.js'

/** Floods a queue whose calls all take the same time, as they do when the costs are per batch. */
function flood() {
  const limit = new AdaptiveQueueLimit()
  const admittedAtMs: number[] = []
  let nowMs = 0
  /** Offers 100 calls a second, and returns how many wait at the end. */
  return (ms: number, latencyMs: number): number => {
    for (const endMs = nowMs + ms; nowMs < endMs; nowMs += 10) {
      for (; nowMs - admittedAtMs[0]! >= latencyMs; admittedAtMs.shift()) limit.onFinished(1, nowMs)
      limit.delayMs = nowMs < 3_000 ? 0 : nowMs - (admittedAtMs[0] ?? nowMs)
      if (!limit.refuses(admittedAtMs.length, 5_000, 0, nowMs)) admittedAtMs.push(nowMs)
    }
    return admittedAtMs.length
  }
}

test('the limit stays up while calls are slow but in time, and falls while they are late', () => {
  const run = flood()
  expect(run(5_000, 2_000)).toBe(200)
  run(5_000, 4_500)
  const waiting = run(10_000, 2_000)
  expect(waiting).toBeGreaterThan(50)
  expect(waiting).toBeLessThan(200)
  expect(run(60_000, 2_000)).toBeGreaterThanOrEqual(waiting)
  expect(run(60_000, 4_500)).toBeLessThan(waiting / 2)
  expect(run(15_000, 500)).toBe(50)
})

test.each([
  [0, false],
  [2_000, true],
])('after an overload of %i ms, the limit still holds a second later: %s', (overloadMs, holds) => {
  const limit = new AdaptiveQueueLimit()
  limit.delayMs = 4_000
  for (let nowMs = 0; nowMs <= overloadMs; nowMs += 100) expect(limit.refuses(20, 5_000, 0, nowMs)).toBe(true)
  limit.delayMs = 0
  expect(limit.refuses(20, 5_000, 0, overloadMs + 1_000)).toBe(holds)
})

test.each([50, 1_000, 4_000, 4_600])('a caller with a timeout of %i ms gets no usual caller refused', (timeoutMs) => {
  const limit = new AdaptiveQueueLimit()
  for (let nowMs = 0; nowMs < 20_000; nowMs += 10) {
    // Each call waits for 2.9 s, which is just in time for a timeout of 5 s.
    limit.onFinished(1, nowMs)
    limit.delayMs = nowMs < 10_000 ? 0 : 2_900
    limit.refuses(290, timeoutMs, 0, nowMs)
    if (nowMs % 100 === 0) expect(limit.refuses(290, 5_000, 0, nowMs)).toBe(false)
  }
})
