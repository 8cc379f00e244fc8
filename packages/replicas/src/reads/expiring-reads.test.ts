import type { Version } from '@cordillera/base'
import type { RangeReply } from '@cordillera/rpc'
import { expect, it } from 'vitest'
import { keyIn, readOf, stepOf, TestStoreCluster } from '../testing/test-store-cluster.js'

const version = (reply: RangeReply): Version => (reply.kind === 'written' ? reply.outcomes[0]! : 0)
const found = (reply: RangeReply): Version | undefined => (reply.kind === 'values' ? reply.values[0]?.version : -1)

it('reads and conditions judge expiry by timestamps, not by the local clock', async () => {
  const stores = await TestStoreCluster.open(3, 1)
  await stores.untilLed()
  const descriptor = stores.descriptors[1]!
  const key = keyIn(descriptor, 'k')
  const value = new TextEncoder().encode('v')
  const put = (guard: { ttlMs?: number; ifVersion?: number }) =>
    stores.execute(stepOf(descriptor, key, { step: 'group', mutations: [{ kind: 'put', key, value, guard }] }))
  const written = version(await put({ ttlMs: 5 }))
  await stores.pass(60_000)
  expect(found(await stores.execute(readOf(descriptor, key)))).toBe(written)
  expect(version(await put({ ifVersion: 0 }))).toBeLessThan(0)
  stores.oracle.next = written + 4_999
  expect(found(await stores.execute(readOf(descriptor, key)))).toBe(written)
  expect(found(await stores.execute(readOf(descriptor, key)))).toBeUndefined()
  expect(found(await stores.execute(readOf(descriptor, key, written + 4_999)))).toBe(written)
  const again = version(await put({ ifVersion: 0 }))
  expect(again).toBeGreaterThan(written)
  const asked = stores.oracle.next
  expect(found(await stores.execute(readOf(descriptor, key)))).toBe(again)
  expect(stores.oracle.next).toBe(asked)
})
