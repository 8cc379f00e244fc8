import { describe, expect, it } from 'vitest'
import { SystemClock } from './system-clock.js'

const clock = new SystemClock()

/** After a pause of the process, a timer can run before callbacks that were deferred earlier. */
function afterTimersAndDeferred(ms: number): Promise<void> {
  return new Promise((resolve) => clock.after(ms, () => clock.defer(resolve)))
}

describe('SystemClock', () => {
  it('never runs a timer early', async () => {
    const early = await Promise.all(
      Array.from({ length: 50 }, (_, i) => {
        const dueMs = clock.now() + i / 7
        return new Promise<boolean>((resolve) => clock.after(i / 7, () => resolve(clock.now() < dueMs)))
      }),
    )
    expect(early).not.toContain(true)
  })

  it('reports errors of callbacks instead of ending the process', async () => {
    const errors: unknown[] = []
    const clock = new SystemClock({ onError: (error) => errors.push(error) })
    const fail = (): void => {
      throw new Error('a defect')
    }
    clock.defer(fail)
    clock.after(1, fail)
    await afterTimersAndDeferred(5)
    expect(errors).toHaveLength(2)
  })

  it('skips cancelled timers, and runs deferred callbacks in order', async () => {
    const ran: string[] = []
    const timer = clock.after(0, () => ran.push('cancelled'))
    timer.cancel()
    timer.cancel()
    clock.defer(() => ran.push('first'))
    clock.defer(() => ran.push('second'))
    await afterTimersAndDeferred(2)
    expect(ran).toEqual(['first', 'second'])
  })
})
