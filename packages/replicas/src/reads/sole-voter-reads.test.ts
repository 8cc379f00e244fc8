import type { RangeReply, RangeRequest } from '@cordillera/rpc'
import { expect, it } from 'vitest'
import { keyIn, readOf, TestStoreCluster, writeOf } from '../testing/test-store-cluster.js'

async function open(nodes: number) {
  const stores = await TestStoreCluster.open(nodes, 1)
  const replicas = await stores.untilLedBy(1)
  const range = stores.descriptors[1]!
  const key = keyIn(range, 'k')
  const written = await stores.execute(writeOf(range, key, 'old'))
  const version = written.kind === 'written' ? written.outcomes[0]! : 0
  /** Returns the replies so far. */
  const start = (request: RangeRequest): RangeReply[] => {
    const replies: RangeReply[] = []
    replicas.execute(request, (reply) => replies.push(reply))
    return replies
  }
  return { stores, range, key, version, start }
}

function textsOf(replies: readonly RangeReply[]): string[] {
  const values = replies.flatMap((reply) => (reply.kind === 'values' ? reply.values : []))
  return values.map((found) => new TextDecoder().decode(found!.value))
}

it.each([
  [1, ['old']],
  [3, []],
])('only a sole voter answers a read at a snapshot in the same turn (%i nodes)', async (nodes, texts) => {
  const { range, key, version, start } = await open(nodes)
  expect(textsOf(start(readOf(range, key, version)))).toEqual(texts)
})

it('a write whose timestamp is on its way lands above a read that a sole voter answered at once', async () => {
  const { stores, range, key, start } = await open(1)
  stores.oracle.isHolding = true
  const written = start(writeOf(range, key, 'new'))
  await stores.pass(10)
  const at = stores.oracle.take()
  expect(textsOf(start(readOf(range, key, at)))).toEqual(['old'])
  stores.oracle.deliver()
  await stores.until(() => written.length > 0, 'the write is answered')
  expect(textsOf(start(readOf(range, key, at)))).toEqual(['old'])
})

it("a sole voter's read at a snapshot waits for a write that is proposed", async () => {
  const { stores, range, key, start } = await open(1)
  stores.oracle.isHolding = true
  start(writeOf(range, key, 'new'))
  await stores.pass(10)
  const at = stores.oracle.take()
  stores.oracle.deliver()
  const read = start(readOf(range, key, at))
  await stores.until(() => read.length > 0, 'the read is answered')
  expect(textsOf(read)).toEqual(['new'])
})
