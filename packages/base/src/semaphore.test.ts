import { expect, it } from 'vitest'
import { sleep } from './clock.js'
import { mapLimited, Semaphore } from './semaphore.js'
import { ManualClock } from './testing/manual-clock.js'

/** A task takes `ms`, and fails if the number is negative. */
function tasks() {
  const clock = new ManualClock()
  const startsMs: number[] = []
  const work = async (ms: number): Promise<number> => {
    startsMs.push(clock.now())
    await sleep(clock, Math.abs(ms))
    if (ms < 0) throw new Error(`failed ${ms}`)
    return clock.now()
  }
  return { clock, startsMs, work }
}

it('hands each slot to the task that has waited longest, also after a failure', async () => {
  const { clock, startsMs, work } = tasks()
  const turns = new Semaphore(2)
  const ends = [-10, 30, 5, 1].map((ms) => turns.run(() => work(ms)).catch(() => turns.run(() => work(2))))
  expect([startsMs, turns.isFree]).toEqual([[0, 0], false])
  expect(await clock.run(Promise.all(ends))).toEqual([18, 30, 15, 16])
  expect(turns.isFree).toBe(true)
})

it('frees the slot of a task that throws synchronously', async () => {
  const turns = new Semaphore(1)
  await expect(turns.run(() => JSON.parse(''))).rejects.toThrow(SyntaxError)
  expect(turns.isFree).toBe(true)
})

it('maps in order, and lets other items pass a slow one', async () => {
  const { clock, work } = tasks()
  expect(await clock.run(mapLimited([30, 1, 2, 3], 2, work))).toEqual([30, 1, 3, 6])
  expect(await mapLimited([], 2, work)).toEqual([])
})

it('stops mapping after a failure, awaits the running items, and reports the earliest', async () => {
  const { clock, startsMs, work } = tasks()
  await expect(clock.run(mapLimited([-20, -10, 30, 1], 3, work))).rejects.toThrow('failed -20')
  expect([startsMs, clock.now()]).toEqual([[0, 0, 0], 30])
})
