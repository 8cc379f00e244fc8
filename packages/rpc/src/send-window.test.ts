import { expect, it } from 'vitest'
import { SendWindow } from './send-window.js'

interface Path {
  readonly bytesPerMs: number
  readonly roundTripMs: number
  /** The peer reads its socket only this often. */
  readonly turnMs: number
}

/** Keeps the window full for a minute. Measures the second half, in steps of a millisecond. */
function saturate({ bytesPerMs, roundTripMs, turnMs }: Path) {
  const window = new SendWindow()
  const echoes: { readonly atMs: number; readonly bytes: number }[] = []
  let [freeAtMs, queueMsMax, carriedBytes] = [0, 0, 0]
  for (let nowMs = 0; nowMs < 60_000; nowMs++) {
    if (nowMs === 30_000) queueMsMax = carriedBytes = 0
    if (nowMs % 100 === 0) window.tick()
    while (nowMs % turnMs === 0 && echoes.length > 0 && echoes[0]!.atMs <= nowMs) {
      carriedBytes += echoes[0]!.bytes
      window.onEcho(echoes.shift()!.bytes, nowMs, roundTripMs)
    }
    while (window.roomBytes > 0) {
      window.onSent(window.stepBytes)
      const bytes = window.takeMark(nowMs, roundTripMs)
      freeAtMs = Math.max(freeAtMs, nowMs) + bytes / bytesPerMs
      echoes.push({ atMs: freeAtMs + roundTripMs, bytes })
    }
    queueMsMax = Math.max(queueMsMax, freeAtMs - nowMs)
  }
  return { queueMsMax, fraction: carriedBytes / 30_000 / bytesPerMs }
}

it.each([
  [125, 1],
  [125, 250],
  [6_250, 1],
  [6_250, 80],
  [125_000, 1],
  [12_500, 250],
])('fills %i bytes per ms with a round trip of %i ms, and keeps the queue short', (bytesPerMs, roundTripMs) => {
  const { queueMsMax, fraction } = saturate({ bytesPerMs, roundTripMs, turnMs: 1 })
  expect(fraction).toBeGreaterThan(0.9)
  expect(queueMsMax).toBeLessThan(175 + 1.5 * roundTripMs)
})

it('does not mistake a peer with long turns for a slow link', () => {
  const { fraction } = saturate({ bytesPerMs: 50_000, roundTripMs: 1, turnMs: 200 })
  expect(fraction).toBeGreaterThan(0.9)
})

it('marks a large write, even if it fills little of the window', () => {
  const window = new SendWindow()
  window.onSent(8 << 20)
  window.onEcho(window.takeMark(0, 1), 1, 1)
  expect(window.stepBytes).toBe(4 << 20)
  window.onSent(300_000)
  expect(window.isMarkDue).toBe(true)
})
