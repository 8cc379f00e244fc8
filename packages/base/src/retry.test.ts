import { expect, it } from 'vitest'
import { CordilleraError, type ErrorCode, errorKinds, isTransientOrUnknown } from './errors.js'
import { SeededRandom } from './random.js'
import { type RetryPlan, retry } from './retry.js'
import { ManualClock } from './testing/manual-clock.js'

/** Retries a call that fails until its 50th attempt. */
async function run(error: Error, plan: Partial<RetryPlan> = {}, clock = new ManualClock()) {
  const startsMs: number[] = []
  const retried = retry({ clock, random: new SeededRandom(1) }, { pauseMs: 100, ...plan }, async () => {
    if (startsMs.push(clock.now()) < 50) throw error
    return 'done'
  })
  const outcome: unknown = await clock.run(retried).catch((thrown) => thrown)
  expect(clock.pendingTimers).toBe(0)
  return { outcome, startsMs, endMs: clock.now() }
}

const outage = new CordilleraError('UNAVAILABLE')

it('varies its pauses, in the same way for the same seed', async () => {
  const { outcome, startsMs } = await run(outage)
  const pausesMs = startsMs.slice(1).map((atMs, i) => atMs - startsMs[i]!)
  expect(outcome).toBe('done')
  expect(pausesMs.filter((ms) => ms < 50 || ms >= 150)).toEqual([])
  expect(new Set(pausesMs).size).toBeGreaterThan(20)
  expect((await run(outage)).startsMs).toEqual(startsMs)
})

it('retries an unknown outcome only if the caller asks for that', async () => {
  const retriedCodes = async (plan: Partial<RetryPlan>) => {
    const codes = Object.keys(errorKinds) as ErrorCode[]
    const runs = await Promise.all(codes.map((code) => run(new CordilleraError(code), plan)))
    return codes.filter((_, i) => runs[i]!.startsMs.length > 1)
  }
  expect(await retriedCodes({})).toEqual(['OVERLOADED', 'UNAVAILABLE'])
  expect(await retriedCodes({ on: isTransientOrUnknown })).toEqual(['OVERLOADED', 'UNAVAILABLE', 'OUTCOME_UNKNOWN'])
})

it('passes a bug on at once, and unchanged', async () => {
  const bug = new TypeError('bug')
  expect(await run(bug, { giveUp: () => outage })).toEqual({ outcome: bug, startsMs: [0], endMs: 0 })
})

it('ends at the deadline with the last error, after at least one attempt', async () => {
  expect(await run(outage, { deadlineMs: 30 })).toEqual({ outcome: outage, startsMs: [0], endMs: 30 })
  expect(await run(outage, { deadlineMs: -1 })).toEqual({ outcome: outage, startsMs: [0], endMs: 0 })
})

it('starts no attempt after a stop during a pause', async () => {
  const clock = new ManualClock()
  const giveUp = (cause: unknown) => new CordilleraError('CLOSED', { cause })
  const stopped = await run(outage, { isStopped: () => clock.now() > 0, giveUp }, clock)
  expect(stopped).toMatchObject({ outcome: { code: 'CLOSED', cause: outage }, startsMs: [0] })
})
