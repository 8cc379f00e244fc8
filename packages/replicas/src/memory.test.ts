import { OUTCOME_FORGOTTEN, WriteBlockBuilder } from '@cordillera/ranges'
import type { RangeReply } from '@cordillera/rpc'
import { expect, it } from 'vitest'
import { keyIn, TestStoreCluster, writeOf } from './testing/test-store-cluster.js'

it('a node that replays its logs waits for flushes instead of filling its memory', async () => {
  const stores = await TestStoreCluster.open(1, 4, { stateFlushMs: 1e9 })
  await stores.untilLed()
  const value = 'x'.repeat(10_000)
  const ranges = stores.descriptors.slice(1)
  for (let i = 0; i < 25; i++)
    for (const range of ranges) await stores.execute(writeOf(range, keyIn(range, `${i}`), value))
  await stores.restart(1, { stateFlushBytes: 10_000, intentBytesMax: 50_000 })
  const { stateStore, fatal } = stores.stores.get(1)!
  let most = 0
  await stores.until(() => {
    most = Math.max(most, stateStore.flusher.unflushedBytes)
    return ranges.every((range) => stateStore.get(keyIn(range, '24')) !== undefined)
  }, 'the replay')
  expect(most).toBeLessThan(70_000)
  expect(fatal).toEqual([])
})

it('leaders shrink dedup tables that outgrow the memory, and nothing runs twice', async () => {
  const stores = await TestStoreCluster.open(3, 1, { intentBytesMax: 200_000 })
  await stores.untilLed()
  const range = stores.descriptors[1]!
  const write = (nodeId: number): Promise<RangeReply> => {
    const builder = new WriteBlockBuilder(range.epoch.version, { nodeId, incarnation: 1 })
    for (let i = 1; i <= 500; i++) builder.delete(i, keyIn(range, 'k'))
    return stores.execute({ kind: 'write', rangeId: range.rangeId, count: 500, block: builder.take(0) })
  }
  const sizes = () =>
    [...stores.stores.values()].map(
      ({ replicas }) => replicas.replica(range.rangeId)!.state.metadata.dedupTable.sessionBytes,
    )
  for (let client = 100; client < 105; client++) await write(client)
  await stores.pass(2_000)
  expect(sizes()).toEqual(Array(3).fill(5 * 16_640))
  for (let client = 105; client < 110; client++) await write(client)
  await stores.until(() => sizes().every((bytes) => bytes === 16_640), 'the eviction on all replicas')
  expect(await write(100)).toEqual({ kind: 'written', outcomes: Array(500).fill(OUTCOME_FORGOTTEN) })
})

it("a client's write for another range's key stays out of the log", async () => {
  const stores = await TestStoreCluster.open(1, 2)
  const replicas = await stores.untilLedBy(1)
  const [own, other] = [stores.descriptors[1]!, stores.descriptors[2]!]
  await stores.execute(writeOf(other, keyIn(other, 'k'), 'v'))
  const replies: RangeReply[] = []
  replicas.execute(writeOf(other, keyIn(own, 'k'), 'v'), (reply) => replies.push(reply), 'user')
  expect(replies).toMatchObject([{ reason: 'epoch-mismatch', descriptors: [other] }])
})
