import { expect, it } from 'vitest'
import { ManualClock } from './testing/manual-clock.js'

it('run fails instead of hanging if a timer repeats and the promise never settles', async () => {
  const clock = new ManualClock()
  const retry = (): void => void clock.after(1_000, retry)
  retry()
  await expect(clock.run(new Promise(() => {}))).rejects.toThrow('still pending after')
})
