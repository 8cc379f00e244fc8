import { ManualClock } from '@cordillera/base'
import { keyspacePrefix, type Mutation } from '@cordillera/ranges'
import { expect, test } from 'vitest'
import { checkLargeBatch } from './check-batch.js'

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
