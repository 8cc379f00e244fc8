import { OUTCOME_LOCKED } from '@cordillera/ranges'
import type { WriteRequest } from '@cordillera/rpc'
import { expect, test, vi } from 'vitest'
import { defaultRouterLimits } from '../limits.js'
import { keysOf, range, setUp, success } from '../testing/recorded-calls.js'
import { AdaptiveQueueLimit } from './adaptive-queue-limit.js'
import { AdmissionController } from './admission-controller.js'
import type { AnyBatch, BatchRoute } from './range-batch.js'
import { RequestLaneBacklog } from './request-lane-backlog.js'

/** A gateway to the ranges 5 (key `a`) and 6 (key `z`). Range 6 and all reads answer at once. */
function gateway() {
  const { clock, calls, router } = setUp({}, [range({ end: 'm' }), range({ rangeId: 6, start: 'm' })])
  const slow = { perSec: 1_000, delayMs: 0, freeAtMs: 0 }
  const refusedAtMs: Record<string, number[]> = { a: [], z: [] }
  const counts = { written: 0, failed: 0, slowestMs: 0 }
  calls.script = (_, request) => {
    // A read without keys asks a follower whether the slow node still leads.
    if (request.kind === 'read' && request.keys.length === 0)
      return { kind: 'refused', reason: 'not-leader', leader: 1, descriptors: [] }
    if (request.kind !== 'write' || request.rangeId === 6) return success(request)
    if (keysOf(request)[0] === 'locked') return { kind: 'written', outcomes: Array(request.count).fill(OUTCOME_LOCKED) }
    const { reply } = calls.last
    slow.freeAtMs = Math.max(slow.freeAtMs, clock.now()) + ((request as WriteRequest).count * 1_000) / slow.perSec
    clock.after(slow.freeAtMs + slow.delayMs - clock.now(), () => reply(success(request)))
    return undefined
  }
  const put = (key: string, value: Uint8Array = Uint8Array.of(1)): void => {
    const startMs = clock.now()
    const done = (error: { code: string } | undefined): void => {
      if (error?.code === 'OVERLOADED') refusedAtMs[key]!.push(startMs)
      else counts[error === undefined ? 'written' : 'failed']++
      counts.slowestMs = Math.max(counts.slowestMs, clock.now() - startMs)
    }
    const refusal = router.admission.tryAdmit(key, 'write')
    if (refusal === undefined) router.put(key, value, startMs + 5_000, done)
    else done(refusal)
  }
  /** Writes to range 6 must never be refused, nor reads from range 5 while it has a leader. */
  const run = (ms: number, perSec: number, value?: Uint8Array): void => {
    for (let step = 0; step < ms / 10; step++) {
      for (let i = 0; i < perSec / 100; i++) put('a', value)
      put('z', value)
      if (router.leaderOf(5) !== 0) expect(router.admission.tryAdmit('a', 'read')).toBeUndefined()
      clock.advance(10)
    }
    expect(refusedAtMs.z).toEqual([])
  }
  run(2_000, 500)
  return { clock, calls, slow, router, counts, refused: refusedAtMs.a!, put, run }
}

test('five times the sustainable rate is refused from its first second, and nothing times out', () => {
  const { clock, counts, refused, run } = gateway()
  const startMs = clock.now()
  counts.written = 0
  run(10_000, 5_000)
  expect(refused[0]! - startMs).toBeLessThan(750)
  expect(counts.failed).toBe(0)
  expect(counts.slowestMs).toBeLessThan(3_500)
  expect(counts.written).toBeGreaterThan(10_000)
  run(3_000, 500)
  refused.length = 0
  run(3_000, 900)
  expect(refused).toEqual([])
})

test('one slow reply gets a lane refused for two seconds at most while others are overloaded', () => {
  const { clock, calls, slow, router } = gateway()
  clock.advance(8_000)
  slow.perSec = 30
  const { script } = calls
  calls.script = (node, request) => {
    if (request.kind !== 'read' || request.rangeId !== 6) return script!(node, request)
    const { reply } = calls.last
    clock.after(300, () => reply(success(request)))
    return undefined
  }
  const isRefused = (): boolean => {
    for (let i = 0; i < 10; i++) router.put('a', Uint8Array.of(1), clock.now() + 60_000, () => {})
    clock.advance(100)
    return router.admission.tryAdmit(['y', 'z'], 'snapshot') !== undefined
  }
  expect(Array.from({ length: 50 }, isRefused)).not.toContain(true)
  void router.getAt('z', 7, clock.now() + 5_000)
  expect(Array.from({ length: 23 }, isRefused)).toContain(true)
  expect(Array.from({ length: 10 }, isRefused)).not.toContain(true)
})

test('a burst is accepted', () => {
  const { refused, put } = gateway()
  for (let i = 0; i < 4_000; i++) put('a')
  expect(refused).toEqual([])
})

test.each([700, 2_000])('a pause of %i ms, as for a large write or an election, refuses nothing', (pauseMs) => {
  const { clock, slow, refused, run } = gateway()
  const perSec = pauseMs < 1_000 ? 2_000 : 1_000
  slow.perSec = 10_000
  run(2_000, perSec)
  slow.freeAtMs = clock.now() + pauseMs
  run(4_000, perSec)
  expect(refused).toEqual([])
})

test('a range that finishes 30 writes a second refuses early too', () => {
  const { slow, counts, refused, run } = gateway()
  run(4_000, 0)
  slow.perSec = 30
  run(10_000, 100)
  expect(refused.length).toBeGreaterThan(500)
  expect(counts.failed).toBe(0)
})

test('a thousand callers that each wait a second for their answers are not refused', () => {
  const { clock, router } = gateway()
  const errors = new Set<string | undefined>()
  const call = (): void => {
    errors.add(router.admission.tryAdmit('a', 'write')?.code)
    router.put('a', Uint8Array.of(1), clock.now() + 5_000, () => void clock.after(10, call))
  }
  for (let i = 0; i < 1_000; i++) clock.after(i, call)
  clock.advance(8_000)
  expect([...errors]).toEqual([undefined])
})

test('a slow range that catches up after a pause refuses nothing', () => {
  const { clock, slow, refused, run } = gateway()
  Object.assign(slow, { perSec: 200, freeAtMs: clock.now() + 1_500 })
  run(6_000, 100)
  expect(refused).toEqual([])
})

test('a range keeps its throughput when every request takes a second, whatever its size', () => {
  const { slow, counts, refused, run } = gateway()
  Object.assign(slow, { perSec: 100_000, delayMs: 1_000 })
  run(10_000, 200)
  refused.length = 0
  run(5_000, 200)
  expect([refused.length, counts.failed]).toEqual([0, 0])
})

test('a queued write that cannot finish in time is not sent', () => {
  const { clock, calls, put } = setUp({ requestsInFlightMax: 1, requestOperationsMax: 1 })
  calls.script = (_, request) => {
    const { reply } = calls.last
    clock.after(300, () => reply(success(request)))
    return undefined
  }
  const answers = Array.from({ length: 6 }, () => put('a', 'v', clock.now() + 1_300))
  clock.advance(2_000)
  const unsent = { code: 'UNAVAILABLE' }
  expect(answers.flat()).toMatchObject([1, 1, 1, unsent, unsent, unsent])
})

test('an overload of callers with a short timeout counts for them, and not for others', () => {
  const limit = new AdaptiveQueueLimit()
  limit.delayMs = 800
  expect(limit.refuses(100, 1_000, 0, 0)).toBe(true)
  expect([limit.isOverloaded(1_000, 0), limit.isOverloaded(5_000, 0)]).toEqual([true, false])
})

test('a pause that ends shortly before the deadline fails no queued write', () => {
  const { clock, slow, counts, run } = gateway()
  Object.assign(slow, { perSec: 10_000, freeAtMs: clock.now() + 4_000 })
  run(6_000, 100)
  expect(counts.failed).toBe(0)
})

test('a distant range may have thousands of writes on their way', () => {
  const { calls, slow, refused, run } = gateway()
  calls.roundTripMs = () => 300
  Object.assign(slow, { perSec: 10_000, delayMs: 900 })
  run(5_000, 3_000)
  expect(refused).toEqual([])
})

test.each([
  [3_000, 1, 8_000],
  [100, 400_000, 2_000],
])('a range that is down leaves room for the others, at %i writes a second of %i bytes', (perSec, bytes, ms) => {
  const { slow, refused, run } = gateway()
  slow.delayMs = 60_000
  run(ms, perSec, new Uint8Array(bytes))
  expect(refused.length).toBeGreaterThan(0)
})

test('writes that wait for a lock do not count against their range', () => {
  const { clock, refused, put, run } = gateway()
  for (let i = 0; i < 1_100; i++) put('locked')
  clock.advance(10)
  run(1_000, 500)
  expect(refused).toEqual([])
})

test.each([{ operationsMax: 2 }, { operationBytesMax: 4 }])('renewals have room beyond %o', (limits) => {
  const { router, put, calls, clock } = setUp(limits)
  const refused = () =>
    (['write', 'stale', 'renewal'] as const).filter(
      (kind) => router.admission.tryAdmit('a', kind)?.code === 'OVERLOADED',
    )
  const answers = [put('a')]
  expect(refused()).toEqual([])
  answers.push(put('a'))
  expect(refused()).toEqual(['write', 'stale'])
  answers.push(put('a'), put('a'))
  expect(refused()).toEqual(['write', 'stale', 'renewal'])
  // The node's own work does not ask.
  answers.push(put('a'))
  calls.script = (_, request) => success(request)
  clock.turn()
  expect([answers.flat(), refused()]).toEqual([[1, 1, 1, 1, 1], []])
})

test('the parts of a call take no room from other calls, but delay a drain', async () => {
  const { router, calls, clock } = setUp({ operationsMax: 2 })
  const call = router.admission.during(Promise.all(Array.from({ length: 64 }, () => router.getAt('a', 7, 5_000))))
  expect([router.stats.operationsWaiting, router.admission.tryAdmit('a', 'snapshot')]).toEqual([1, undefined])
  const drained = router.drain()
  expect(await Promise.race([drained, 'waits'])).toBe('waits')
  calls.script = (_, request) => success(request)
  clock.turn()
  await Promise.all([call, drained])
  expect(router.stats.operationsWaiting).toBe(0)
})

/** A router with room for 100 calls. Key `a` is healthy, and each of `lostKeys` has a lost range. */
function outage(lostRanges: number) {
  const lostKeys = Array.from({ length: lostRanges }, (_, i) => `m${100 + i}`)
  const lost = lostKeys.map((start, i) => range({ rangeId: 6 + i, start, end: lostKeys[i + 1] ?? null }))
  const world = setUp({ operationsMax: 100 }, [range({ end: lostKeys[0]! }), ...lost])
  world.calls.script = (_, request) =>
    'rangeId' in request && request.rangeId > 5
      ? { kind: 'refused', reason: 'not-leader', leader: 0, descriptors: [] }
      : success(request)
  return { ...world, lostKeys, admission: world.router.admission }
}

test.each([1, 40])('a flood for %i lost ranges leaves healthy ones their room, whichever key is lost', (count) => {
  const { router, admission, lostKeys, clock, calls, put } = outage(count)
  for (let ms = 0; ms < 12_000; ms += 100) {
    for (let i = 0; i < 200; i++)
      if (!admission.tryAdmit(['a', lostKeys[i % count]!], 'write')) put(lostKeys[i % count]!)
    expect(router.stats.operationsWaiting).toBeLessThanOrEqual(100)
    if (ms > 600) expect(admission.tryAdmit(['a', 'b'], 'write')).toBeUndefined()
    expect(admission.tryAdmit('a', 'renewal')).toBeUndefined()
    clock.advance(100)
  }
  expect(admission.tryAdmit(lostKeys[0]!, 'read')).toMatchObject({ details: { rangeId: 6 } })
  calls.script = (_, request) => success(request)
  clock.advance(500)
  for (let i = 0; i < 99; i++) put(lostKeys[0]!)
  expect([admission.tryAdmit(lostKeys, 'write'), router.stats.operationsLeaderless]).toEqual([undefined, 0])
})

test('parts that wait for a lost range leave room for calls with several keys', () => {
  const { router, admission, clock } = outage(1)
  for (let i = 0; i < 1_000; i++) void router.getAt('z', 7, clock.now() + 5_000)
  expect(admission.tryAdmit(['a', 'b'], 'snapshot')?.code).toBe('OVERLOADED')
  clock.advance(600)
  expect(admission.tryAdmit(['a', 'b'], 'snapshot')).toBeUndefined()
})

test('calls for a lost range may not use up the memory of clients', () => {
  const { admission, budget, clock, put } = outage(1)
  const calls = ['a', [{ start: 'a', end: 'b' }], ['a', 'z'], [{ start: 'z', end: null }]]
  const admitted = () => calls.filter((keys) => admission.tryAdmit(keys, 'snapshot') === undefined)
  put('z', 'v', clock.now() + 1_000)
  clock.advance(600)
  expect(admitted()).toEqual(calls)
  budget.pool('http').open(undefined).charge(25)
  expect(admitted()).toEqual(calls.slice(0, 2))
  clock.advance(600)
  expect(admitted()).toEqual(calls.slice(0, 2))
  // Nothing has looked for the leader for a second.
  clock.advance(1_000)
  expect(admitted()).toEqual(calls)
})

test('a scan that may reach a lost range is refused only once many scans are stuck', () => {
  const { router, admission, clock, put } = outage(1)
  const plan = { start: 'z', end: null, reverse: false, limit: 1, bytesMax: 1, values: false, at: 0 }
  for (let i = 0; i < 60; i++) put('z')
  for (const code of [undefined, 'OVERLOADED']) {
    for (let i = 0; i < 13; i++) void router.scan(plan, 5_000)
    clock.advance(600)
    expect(admission.tryAdmit([{ start: 'a', end: null }], 'snapshot')?.code).toBe(code)
    expect(admission.tryAdmit([{ start: 'a', end: 'b' }], 'snapshot')).toBeUndefined()
  }
})

test.each([
  ['forget', 0],
  ['commit', 1],
] as const)('the timeout of a %s step counts as %i failed calls', async (step, count) => {
  const { clock, slow, router } = gateway()
  const onTimedOut = vi.spyOn(router.admission, 'onTimedOut')
  slow.delayMs = 3_000
  const transaction = { nodeId: 1, incarnation: 1, sequence: 1 }
  const outcome = router.transactions.stepSender.send('a', { step, transaction }, clock.now() + 2_000)
  clock.advance(2_500)
  expect(await outcome).toMatchObject({ kind: 'unknown' })
  expect(onTimedOut).toHaveBeenCalledExactlyOnceWith(count)
})

test('a late answer counts as a finished call for a put, but not for a step of a transaction', () => {
  const { clock, slow, router } = gateway()
  const counted = vi.spyOn(router.admission, 'onExpiredAnswered')
  const total = () => counted.mock.calls.reduce((sum, [operations]) => sum + operations, 0)
  clock.advance(100)
  slow.delayMs = 400
  router.put('a', Uint8Array.of(1), clock.now() + 100, () => {})
  clock.advance(1_000)
  expect(total()).toBe(1)
  const transaction = { nodeId: 1, incarnation: 1, sequence: 1 }
  void router.transactions.stepSender.send('a', { step: 'forget', transaction }, clock.now() + 100)
  clock.advance(1_000)
  expect(total()).toBe(1)
})

/**
 * A node with ten waiting calls, of which a transaction is the oldest. Its one lane takes 600 ms
 * for a step, which is too quick for the lane itself to refuse anything.
 */
function slowSteps(transactionAgeMs: number) {
  const { clock, router } = setUp()
  const load = new RequestLaneBacklog('write')
  const route = { rangeId: 5, leader: { settledNode: 1 } } as BatchRoute
  const admission = new AdmissionController({
    clock,
    limits: defaultRouterLimits,
    stats: router.stats,
    budget: undefined,
    routeOf: () => route,
    loadOf: () => load,
    distanceMs: () => 0,
  })
  for (let i = 0; i < 10; i++) admission.tryBegin('a')
  void admission.trackAge(new Promise(() => {}))
  clock.advance(transactionAgeMs)
  const nowMs = clock.now()
  const step = { id: 1, kind: 'write', route, load, live: 1, count: 1, bytes: 1, queuedAtMs: nowMs - 600 }
  const batch = step as AnyBatch
  // The lane has been answering slowly for a second.
  load.onAnswered({ ...step, state: 'in-flight', queuedAtMs: nowMs - 2_000 }, 1, nowMs - 1_000)
  load.onAnswered({ ...step, state: 'in-flight', queuedAtMs: nowMs - 1_000 }, 1, nowMs)
  const measure = () => admission.measure([batch], [])
  return { admission, measure, refusal: () => admission.tryAdmit(['a', 'b'], 'write')?.code }
}

test.each([
  { ageMs: 600, code: undefined },
  { ageMs: 1_800, code: 'OVERLOADED' },
])('a transaction that is $ageMs ms old after slow steps makes admission return $code', (row) => {
  const { measure, refusal } = slowSteps(row.ageMs)
  measure()
  expect(refusal()).toBe(row.code)
})

test.each([
  { timeouts: 0, code: undefined },
  { timeouts: 100, code: 'OVERLOADED' },
])('calls that end just after $timeouts of their steps timed out make admission return $code', (row) => {
  const { admission, measure, refusal } = slowSteps(1_800)
  // The node's rate starts with its first answer.
  admission.onExpiredAnswered(1)
  for (let i = 0; i < 100; i++) admission.tryBegin('a')
  admission.onTimedOut(row.timeouts)
  measure()
  admission.onAnswered(100)
  measure()
  expect(refusal()).toBe(row.code)
})
