import { expect, it } from 'vitest'
import { keyIn, TestStoreCluster, writeOf } from './testing/test-store-cluster.js'

it('a leader whose link is full sends each entry once, and in order', async () => {
  const stores = await TestStoreCluster.open(2, 1, { appendBytesMax: 1, entryBytesMax: 1 })
  const leader = await stores.untilLedBy(1)
  const range = stores.descriptors[1]!
  await stores.execute(writeOf(range, keyIn(range, 'first'), 'v'))
  const sent: number[] = []
  let offers = 0
  stores.refusesRaft = (message) => {
    if (message.kind !== 'append-request' || message.entries.length === 0) return false
    if (++offers % 3 === 0) return true
    sent.push(message.entries[0]!.index)
    return false
  }
  const { core } = leader.replica(range.rangeId)!
  const first = core.lastIndex + 1
  for (let i = 0; i < 10; i++) leader.execute(writeOf(range, keyIn(range, `${i}`), 'v'), () => {})
  await stores.until(() => core.commitIndex === first + 9, 'all writes')
  expect(sent).toEqual(Array.from({ length: 10 }, (_, i) => first + i))
})
