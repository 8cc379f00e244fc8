import { expect, it } from 'vitest'
import { type BackgroundPriority, BackgroundTimeBudget } from './background-time-budget.js'
import { sleep } from './clock.js'
import { ManualClock } from './testing/manual-clock.js'

/** Runs the jobs together, with 100 steps each. Returns the seconds after which each was done. */
async function secondsOf(jobs: readonly BackgroundPriority[], { hasUsers = true, lateMs = 0, stepMs = 2 } = {}) {
  const clock = new ManualClock()
  const budget = new BackgroundTimeBudget(clock)
  budget.onUserWork()
  for (let tick = 0; tick < 100; tick++) budget.onTick(lateMs)
  if (hasUsers) budget.onUserWork()
  const startMs = clock.now()
  const run = async (priority: BackgroundPriority): Promise<number> => {
    for (let step = 0; step < 100; step++) await budget.run(priority, () => sleep(clock, stepMs))
    return Math.round((clock.now() - startMs) / 100) / 10
  }
  return clock.run(Promise.all(jobs.map(run)))
}

it('gives all jobs together a quarter of the time', async () => {
  expect(await secondsOf(['normal'])).toEqual([0.8])
  expect(await secondsOf(['normal', 'normal', 'low'])).toEqual([2.4, 2.4, 2.4])
})

it('shrinks the fraction when timers are late, down to a tenth', async () => {
  expect(await secondsOf(['normal'], { lateMs: 8 })).toEqual([1.6])
  expect(await secondsOf(['normal'], { lateMs: 5_000 })).toEqual([2])
})

it('slows a repair neither for other jobs nor for late timers', async () => {
  expect(await secondsOf(['repair', 'normal'], { lateMs: 5_000 })).toEqual([0.8, 2.8])
})

it('slows only jobs of low priority once the users have left', async () => {
  expect(await secondsOf(['repair', 'normal', 'low'], { hasUsers: false })).toEqual([0.2, 0.2, 0.8])
})

it('does not multiply the time that a step spends in a queue', async () => {
  expect(await secondsOf(['normal'], { stepMs: 50 })).toEqual([6.5])
})

it('holds back the results of only eight requests at once', async () => {
  const clock = new ManualClock()
  const budget = new BackgroundTimeBudget(clock)
  budget.onUserWork()
  const isHeld = async () => (await budget.serve(() => sleep(clock, 2).then(() => clock.now()))) < clock.now()
  for (let round = 0; round < 2; round++) {
    const held = await clock.run(Promise.all(Array.from({ length: 20 }, isHeld)))
    expect(held.filter(Boolean)).toHaveLength(8)
  }
})

it('takes the time of a sweep from the other jobs, and never slows it for them', async () => {
  expect(await secondsOf(['sweep'], { hasUsers: false })).toEqual([1.6])
  expect(await secondsOf(['sweep', 'normal'])).toEqual([1.6, 1.6])
  expect(await secondsOf(['sweep', 'normal', 'normal'], { lateMs: 5_000 })).toEqual([1.6, 4.8, 4.8])
})

it('limits the pause of a sweep after a slow step', async () => {
  expect(await secondsOf(['sweep'], { stepMs: 1_000 })).toEqual([140])
  const clock = new ManualClock()
  await clock.run(new BackgroundTimeBudget(clock).run('sweep', () => sleep(clock, 10), 20))
  expect(clock.now()).toBe(30)
})
