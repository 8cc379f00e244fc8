import {
  mismatchOutcome,
  OUTCOME_LOCKED,
  OUTCOME_REUSED,
  OUTCOME_TABLE_FULL,
  type TransactionStep,
} from '@cordillera/ranges'
import { DEFERRED, type RangeReply, type RefusedReply } from '@cordillera/rpc'
import { expect, test, vi } from 'vitest'
import { ClientCallMeter } from './client-call-meter.js'

const keys = ['a', 'b', 'c']
const gets = { kind: 'gets', rangeId: 2, rangeIds: [2, 2, 2], keys } as const
const read = { kind: 'read', rangeId: 2, epochVersion: 1, at: 0, byFollower: false, keys } as const
const write = { kind: 'write', rangeId: 2, count: 3, block: new Uint8Array() } as const
const written = (...outcomes: number[]): RangeReply => ({ kind: 'written', outcomes })
const refused = (reason: RefusedReply['reason']): RefusedReply => ({
  kind: 'refused',
  reason,
  leader: 0,
  descriptors: [],
})

/** Returns the counts by status, and checks that the whole message took two clock readings. */
function count(request: Parameters<ClientCallMeter['measure']>[0], answer: RangeReply, steps: string[] = []) {
  const counts: Record<string, number> = {}
  const add = (name: string | number, calls = 1): void => {
    if (calls > 0) counts[name] = (counts[name] ?? 0) + calls
  }
  const [now, reply] = [vi.fn(() => 0), vi.fn()]
  const meter = new ClientCallMeter(
    { now },
    {
      record: (_protocol, _operation, status, _durationMs, calls) => add(status, calls),
      recordRetries: (calls) => add('retries', calls),
    },
  )
  meter.measure(
    request,
    steps.map((step) => ({ step }) as TransactionStep),
    reply,
  )(answer)
  expect([now.mock.calls.length, reply.mock.calls]).toEqual([2, [[answer]]])
  return counts
}

test('a call that the client will send again does not count yet', () => {
  expect(count(gets, { kind: 'values', values: [undefined, DEFERRED] })).toEqual({ 200: 1 })
  expect(count(write, written(5, OUTCOME_LOCKED, 6))).toEqual({ 200: 2, retries: 1 })
  expect(count(write, written(5, OUTCOME_REUSED, 6))).toEqual({ 200: 2, 422: 1 })
  expect(count(write, refused('not-leader'))).toEqual({ retries: 3 })
  expect(count(write, { kind: 'unknown' })).toEqual({ retries: 3 })
  expect(count(gets, refused('unauthenticated'))).toEqual({ retries: 3 })
})

test('a transaction counts at the step that ends it', () => {
  expect(count(write, written(5, 6, 7), ['lock', 'commit', 'resolve'])).toEqual({ 200: 1 })
  expect(count(write, written(mismatchOutcome(3), 6, 0), ['lock', 'stage', 'abort'])).toEqual({ 412: 1 })
})

test('a failure counts for the calls that it ends', () => {
  expect(count(write, refused('disk-full'), ['forget'])).toEqual({ 507: 2 })
  expect(count(write, written(OUTCOME_TABLE_FULL, 6, 7), ['lock'])).toEqual({ 200: 2, 429: 1 })
  expect(count(read, refused('damaged'))).toEqual({ 500: 1 })
  expect(count(read, { ...refused('forbidden'), denied: [0, 2] })).toEqual({ 403: 2 })
})
