import { ManualClock } from '@cordillera/base/testing'
import { expect, it } from 'vitest'
import { ReadStallDetector } from './read-stall-detector.js'

function open() {
  const clock = new ManualClock()
  const system = { reads: 7, changedAtMs: -500 }
  const stalls = new ReadStallDetector(clock, {
    diskReads: () => system.reads,
    filesChangedAtMs: () => system.changedAtMs,
  })
  stalls.onRead(1)
  return { clock, system, stalls }
}

it('ignores a long read without evidence, and evidence without a long read', () => {
  const { system, stalls } = open()
  stalls.onRead(50)
  stalls.onBlocked(50)
  Object.assign(system, { reads: 8, changedAtMs: 0 })
  stalls.onRead(0.01)
  stalls.onBlocked(1)
  expect([stalls.isCold, stalls.isContended]).toEqual([false, false])
})

it('does not blame a read for disk reads that may be long past', () => {
  const { clock, system, stalls } = open()
  system.reads++
  clock.advance(5_000)
  stalls.onRead(50)
  expect(stalls.isCold).toBe(false)
  system.reads++
  clock.advance(5_000)
  stalls.onRead(5_000)
  expect(stalls.isCold).toBe(true)
})

it('stays slow until the evidence has been absent for a second', () => {
  const { clock, system, stalls } = open()
  Object.assign(system, { reads: 8, changedAtMs: -10 })
  stalls.onRead(20)
  stalls.onBlocked(20)
  Object.assign(system, { reads: 9, changedAtMs: 500 })
  clock.advance(1_999)
  expect([stalls.isCold, stalls.isContended]).toEqual([true, true])
  clock.advance(1)
  expect([stalls.isCold, stalls.isContended, clock.pendingTimers]).toEqual([false, false, 0])
})
