import { expect, test } from 'vitest'
import { busyMeter } from './available-cores.js'

test('a process that uses up a new CPU limit is busy, although its event loop mostly waits', () => {
  let cores = Number.POSITIVE_INFINITY
  let seconds = 0
  const busyMs = busyMeter(
    () => cores,
    () => ({ upMs: seconds * 1_000, loopMs: seconds * 100, cpuMs: seconds * 250 }),
  )
  seconds = 1
  expect(busyMs()).toBe(100)
  cores = 0.25
  seconds = 11
  expect(busyMs()).toBe(10_100)
})
