import { expect, it } from 'vitest'
import { waitAtMost } from './clock.js'
import { CordilleraError } from './errors.js'
import { Deferred, promised, SingleFlight } from './promises.js'
import { ManualClock } from './testing/manual-clock.js'

it('turns a result, an error and an exception into a promise', async () => {
  const error = new CordilleraError('CLOSED')
  expect(await promised((done) => done(undefined, 7))).toBe(7)
  await expect(promised((done) => done(error, 0))).rejects.toBe(error)
  await expect(promised(() => JSON.parse(''))).rejects.toThrow(SyntaxError)
})

it('waits for the work or the time, and leaves no timer', async () => {
  const clock = new ManualClock()
  const work = new Deferred<number>()
  expect(await clock.run(waitAtMost(clock, 10, work.promise))).toBeUndefined()
  work.resolve(7)
  expect(await waitAtMost(clock, 10, work.promise)).toBe(7)
  expect([clock.now(), clock.pendingTimers]).toEqual([10, 0])
})

it('calls share the running task, and the next call after a failure starts a new one', async () => {
  const flight = new SingleFlight<string>()
  const shared = [flight.run(() => Promise.reject(new Error('first'))), flight.run(async () => 'skipped')]
  expect(flight.isRunning).toBe(true)
  for (const outcome of shared) await expect(outcome).rejects.toThrow('first')
  expect(await flight.run(async () => 'next')).toBe('next')
  expect(flight.isRunning).toBe(false)
})
