import type { RangeReply } from '@cordillera/rpc'
import { expect, it } from 'vitest'
import { keyIn, readOf, stepOf, TestStoreCluster, writeOf } from './testing/test-store-cluster.js'

const reasonOf = (reply: RangeReply | undefined) => (reply?.kind === 'refused' ? reply.reason : reply?.kind)

it('writes and reads of expiring entries are refused while the oracle is silent', async () => {
  const stores = await TestStoreCluster.open(3, 1)
  await stores.untilLed()
  const descriptor = stores.descriptors[1]!
  const { replicas } = stores.leaderOf(descriptor.rangeId)!
  const replica = replicas.replica(descriptor.rangeId)!
  const [plain, expiring] = [keyIn(descriptor, 'plain'), keyIn(descriptor, 'expiring')]
  const value = new TextEncoder().encode('v')
  const mutations = [{ kind: 'put', key: expiring, value, guard: { ttlMs: 1e6 } }] as const
  await stores.execute(stepOf(descriptor, expiring, { step: 'group', mutations }))
  await stores.execute(writeOf(descriptor, plain, 'before'))

  stores.oracle.isHolding = true
  const replies: RangeReply[] = []
  const send = (count: number): void => {
    for (let i = 0; i < count; i++) {
      replicas.execute(readOf(descriptor, expiring), (reply) => replies.push(reply))
      replicas.execute(writeOf(descriptor, plain, 'after'), (reply) => replies.push(reply))
    }
  }
  send(50)
  await stores.pass(1_000)
  expect(replies).toEqual([])
  expect(replica.isIdle).toBe(false)
  // Once the oracle counts as silent, waiting requests are refused, and so are new ones.
  stores.oracle.isSilent = true
  replica.refuseTimestampWaiters()
  send(50)
  await stores.pass(1_000)
  expect(new Set(replies.map(reasonOf))).toEqual(new Set(['no-timestamps']))
  expect(replies).toHaveLength(200)
  expect(replica.isIdle).toBe(true)
  expect(reasonOf(await stores.execute(readOf(descriptor, plain)))).toBe('values')

  stores.oracle.isSilent = false
  stores.oracle.deliver()
  await stores.pass(1_000)
  expect(replies).toHaveLength(200)
  const found = await stores.execute(readOf(descriptor, plain))
  expect(found).toMatchObject({ values: [{ value: Buffer.from('before') }] })
  expect(reasonOf(await stores.execute(writeOf(descriptor, plain, 'after')))).toBe('written')
  expect(reasonOf(await stores.execute(readOf(descriptor, expiring)))).toBe('values')
})

it('reads that wait for a timestamp count towards the limit of reads', async () => {
  const stores = await TestStoreCluster.open(1, 1, { readsMax: 10 })
  await stores.untilLed()
  const descriptor = stores.descriptors[1]!
  const key = keyIn(descriptor, 'expiring')
  const mutations = [{ kind: 'put', key, value: new Uint8Array(1), guard: { ttlMs: 1e6 } }] as const
  await stores.execute(stepOf(descriptor, key, { step: 'group', mutations }))
  stores.oracle.isHolding = true
  const replies: RangeReply[] = []
  for (let i = 0; i < 30; i++) {
    stores.leaderOf(descriptor.rangeId)!.replicas.execute(readOf(descriptor, key), (reply) => replies.push(reply))
    await stores.pass(10)
  }
  expect(replies.map(reasonOf)).toEqual(Array(20).fill('overloaded'))
})
