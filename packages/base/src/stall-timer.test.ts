import { expect, it, vi } from 'vitest'
import { StallTimer } from './stall-timer.js'
import { ManualClock } from './testing/manual-clock.js'

it('waits for as long as bytes move, and only while the node needs the client', async () => {
  const clock = new ManualClock()
  const onStalled = vi.fn()
  const timer = new StallTimer(clock, onStalled, 100)
  timer.start()
  for (let i = 0; i < 20; i++) {
    await clock.advance(99)
    timer.onProgress()
  }
  timer.stop()
  await clock.advance(1_000)
  timer.start()
  await clock.advance(99)
  expect(onStalled).not.toHaveBeenCalled()
  // More work for the client is not progress.
  timer.start()
  await clock.advance(1)
  expect(onStalled).toHaveBeenCalledOnce()
})
