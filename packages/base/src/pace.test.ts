import { describe, expect, it } from 'vitest'
import { ManualClock } from './manual-clock.js'
import { paced } from './pace.js'

function work(clock: ManualClock, ms: number): () => Promise<string> {
  return () => new Promise((resolve) => clock.after(ms, () => resolve('done')))
}

describe('paced work', () => {
  it('pauses for seven times the duration of the step, up to a limit', async () => {
    const clock = new ManualClock()
    expect(await clock.run(paced(clock, work(clock, 10)))).toBe('done')
    expect(clock.now()).toBe(80)
    await clock.run(paced(clock, work(clock, 1_000)))
    expect(clock.now()).toBe(80 + 1_000 + 400)
    await clock.run(paced(clock, work(clock, 10), 20))
    expect(clock.now()).toBe(80 + 1_000 + 400 + 10 + 20)
  })

  it('rejects without a pause when the step fails', async () => {
    const clock = new ManualClock()
    await expect(clock.run(paced(clock, () => Promise.reject(new Error('no'))))).rejects.toThrow('no')
    expect(clock.now()).toBe(0)
  })
})
