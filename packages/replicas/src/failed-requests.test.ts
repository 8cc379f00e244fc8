import { expect, it, vi } from 'vitest'
import { keyIn, TestStoreCluster, writeOf } from './testing/test-store-cluster.js'

it.each(['before', 'after'])('a replica that throws %s it has queued a request answers it once', async (when) => {
  const stores = await TestStoreCluster.open(3, 1)
  const leader = await stores.untilLedBy(1)
  const range = stores.descriptors[1]!
  const replica = leader.replica(range.rangeId)!
  const execute = replica.requests.execute.bind(replica.requests)
  replica.requests.execute = (request, reply) => {
    if (when === 'after') execute(request, reply)
    throw new Error('a bug')
  }
  const reply = vi.fn()
  leader.execute(writeOf(range, keyIn(range, 'k'), 'v'), reply)
  await stores.pass(1_000)
  expect(reply).toHaveBeenCalledOnce()
})

it("an exception in a caller's callback does not stop the replica that is answering", async () => {
  const stores = await TestStoreCluster.open(1, 1)
  const leader = await stores.untilLedBy(1)
  const range = stores.descriptors[1]!
  const write = writeOf(range, keyIn(range, 'k'), 'v')
  leader.execute(write, () => expect.fail('a bug'))
  expect(await stores.execute(write)).toMatchObject({ kind: 'written' })
  expect(leader.registry.quarantined.size).toBe(0)
})
