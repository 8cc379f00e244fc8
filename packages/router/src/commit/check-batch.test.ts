import { ManualClock } from '@cordillera/base/testing'
import { keyspacePrefix, type Mutation } from '@cordillera/ranges'
import { describe, expect, test } from 'vitest'
import { checkBatch, checkLargeBatch } from './check-batch.js'

test.for([false, true])('limits count only what the user gave (hashed: %s)', async (hashed) => {
  const clock = new ManualClock()
  const keyOf = (key: string) => keyspacePrefix('k'.repeat(64), hashed) + (hashed ? '\x07' : '') + key
  const batch: Mutation[] = [
    { kind: 'put', key: keyOf('a\x00c'), value: new Uint8Array(5) },
    { kind: 'delete', key: keyOf('de') },
    { kind: 'check', key: keyOf('read') },
  ]
  const check = (operationsMax: number, bytesMax: number) =>
    clock.run(checkLargeBatch(batch, { operationsMax, bytesMax }, clock))
  expect(await check(2, 10)).toEqual(batch)
  await expect(check(2, 9)).rejects.toThrow('9 bytes')
  await expect(check(1, 10)).rejects.toThrow('1 operations')
})

test("a user's checks count as operations", async () => {
  const clock = new ManualClock()
  const checks = ['a', 'b'].map((key): Mutation => ({ kind: 'check', key: `k\x00${key}`, guard: { ifVersion: 0 } }))
  const checked = checkLargeBatch(checks, { operationsMax: 1, bytesMax: 10 }, clock)
  await expect(clock.run(checked)).rejects.toMatchObject({ code: 'BATCH_TOO_LARGE' })
})

describe('additions', () => {
  const add = (by: number, more = {}): Mutation => ({ kind: 'add', key: 'k\0c', by, ...more })
  const put = (value: string, guard?: Mutation['guard']): Mutation => {
    return { kind: 'put', key: 'k\0c', value: Buffer.from(value), guard }
  }
  const del: Mutation = { kind: 'delete', key: 'k\0c' }

  test.for([
    [[add(1, { ttlMs: 5 }), add(2, { ttlMs: 9 })], add(3, { ttlMs: 5 })],
    [[put('40', { ifVersion: 3 }), add(2, { ttlMs: 9 })], put('42', { ifVersion: 3 })],
    [[add(7), del, add(2, { ttlMs: 9 })], put('2', { ttlMs: 9 })],
    [[add(7), put('text')], put('text')],
  ] as const)('fold into the earlier write of their key (%#)', ([batch, folded]) => {
    expect(checkBatch(batch)).toEqual([folded])
  })

  test.for([
    [[put('text'), add(1)], 'NOT_AN_INTEGER'],
    [[add(2 ** 51), add(2 ** 51)], 'NOT_AN_INTEGER'],
    [[put('1'), add(1, { guard: { ifVersion: 3 } })], 'BAD_REQUEST'],
    [[{ kind: 'check', key: 'k\0c', guard: { ifVersion: 3 } }, add(1)], 'BAD_REQUEST'],
  ] as const)('are refused if they cannot be folded (%#)', ([batch, code]) => {
    expect(() => checkBatch(batch)).toThrow(expect.objectContaining({ code }))
  })

  test('put their counter first', () => {
    const other: Mutation = { kind: 'delete', key: 'k\0d' }
    expect(checkBatch([other, add(1)])).toEqual([add(1), other])
  })
})
