import { expect, it } from 'vitest'
import { testClock } from '../testing/http-client.js'
import { AcceptStarvationGuard } from './accept-starvation-guard.js'

/** Accepts one connection per turn. A turn takes `busyMs` if it serves requests, or else 0.5 ms. */
function accept(connections: number, busyMs: number) {
  const result = { nowMs: 0, heldMs: 0, isPaused: false }
  const deferred: (() => void)[] = []
  const guard = new AcceptStarvationGuard({
    ...testClock,
    now: () => result.nowMs,
    defer: (next) => void deferred.push(next),
  })
  const socket = { resume: () => (result.isPaused = false) }
  for (let left = connections; left >= 0; left--) {
    if (left > 0) guard.onAccepted()
    result.isPaused ||= guard.tryHold(socket)
    result.nowMs += result.isPaused ? 0.5 : busyMs
    if (result.isPaused) result.heldMs += 0.5
    for (const next of deferred.splice(0)) next()
  }
  expect([result.isPaused, deferred]).toEqual([false, []])
  return result
}

it('a busy node accepts a crowd soon, and serves requests most of the time', () => {
  const { nowMs, heldMs } = accept(1_200, 30)
  expect(nowMs).toBeLessThan(2_500)
  expect(heldMs / nowMs).toBeLessThan(0.3)
})

it('requests are not held for a few connections, or if turns are short', () => {
  expect([accept(10, 30).heldMs, accept(5_000, 1).heldMs]).toEqual([0, 0])
})
