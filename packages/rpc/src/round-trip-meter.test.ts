import { expect, test } from 'vitest'
import { RoundTripMeter } from './round-trip-meter.js'

function setUp() {
  const meter = new RoundTripMeter()
  let [sequence, nowMs] = [0, 0]
  /** Pings twice a second. */
  const pingFor = (seconds: number, tookMs: number, heldMs = 0): number => {
    for (const endMs = nowMs + seconds * 1_000; nowMs < endMs; nowMs += 500) {
      meter.onPing(++sequence, nowMs)
      meter.onPong(sequence, heldMs, nowMs + tookMs + heldMs)
    }
    return meter.roundTripMs
  }
  return { meter, pingFor }
}

test('the time that the peer held a pong does not count', () => {
  const { meter, pingFor } = setUp()
  expect(meter.roundTripMs).toBe(0)
  expect(pingFor(1, 80, 300)).toBe(80)
})

test('a shorter round trip counts at once, and a longer one within a minute', () => {
  const { pingFor } = setUp()
  expect([pingFor(5, 80), pingFor(0.5, 1), pingFor(29, 80), pingFor(31, 80)]).toEqual([80, 1, 1, 80])
})

test('a pong is not timed against a later ping', () => {
  const { meter } = setUp()
  for (let sequence = 1; sequence <= 9; sequence++) meter.onPing(sequence, 100 * sequence)
  meter.onPong(1, 0, 901)
  meter.onPong(2, 0, 901)
  expect(meter.roundTripMs).toBe(701)
})
