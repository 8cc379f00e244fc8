import { expect, test } from 'vitest'
import { exampleRecord } from './example-record.ts'
import { figuresOf, VERDICTS } from './figures.ts'

test('the rates come from the end of each phase', () => {
  expect(figuresOf(exampleRecord())).toMatchObject({
    before: { perSec: 50 },
    after: { perSec: 105 },
    etcdBefore: { perSec: 29 },
    etcdAfter: undefined,
    lowestPerSec: 20,
    secondsToNearLimit: 30,
    verdict: VERDICTS.links,
  })
})

test('etcd grows only for gets', () => {
  expect(figuresOf(exampleRecord('get')).etcdAfter).toMatchObject({ perSec: 12 })
})

test('a cluster that stays slow never nears its limit', () => {
  expect(figuresOf(exampleRecord('put', { perSec: 30 })).secondsToNearLimit).toBeUndefined()
})

test('failures count in every step', () => {
  expect(figuresOf(exampleRecord('put', { failures: { TIMEOUT: 1, 'HTTP 503': 2 } })).failed).toBe(27)
})

test.each([
  { changes: { waited: 0.6 }, verdict: VERDICTS.cores },
  { changes: { ran: 0.9 }, verdict: VERDICTS.cores },
  { changes: { out: [0.5, 0.5] }, verdict: VERDICTS.idle },
])('steps with $changes give $verdict', ({ changes, verdict }) => {
  expect(figuresOf(exampleRecord('put', changes)).verdict).toBe(verdict)
})

test('a starved etcd voids the comparison', () => {
  const record = exampleRecord()
  for (const step of record.etcd[3]!) step.waited = 0.9
  expect(figuresOf(record).verdict).toBe(VERDICTS.cores)
})
