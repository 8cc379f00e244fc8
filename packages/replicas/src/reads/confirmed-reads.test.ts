import { Buffer } from 'node:buffer'
import type { Descriptor } from '@cordillera/ranges'
import type { RangeReply, ReadRequest, ReplicaTerm } from '@cordillera/rpc'
import { describe, expect, it } from 'vitest'
import { keyIn, readOf, type TestStore, TestStoreCluster, writeOf } from '../testing/test-store-cluster.js'

async function open(): Promise<{
  stores: TestStoreCluster
  range: Descriptor
  key: string
  leader: TestStore
  other: TestStore
}> {
  const stores = await TestStoreCluster.open(3, 1)
  await stores.untilLed()
  const range = stores.descriptors[1]!
  const key = keyIn(range, 'k')
  await stores.execute(writeOf(range, key, 'old'))
  const leader = stores.leaderOf(range.rangeId)!
  const other = [...stores.stores.values()].find((store) => store !== leader)!
  return { stores, range, key, leader, other }
}

function senderTermOf({ replicas }: TestStore, { rangeId }: Descriptor): ReplicaTerm {
  const { replicaId, core } = replicas.replica(rangeId)!
  return { replicaId, term: core.term }
}

/** Returns an array that collects the replies. */
function ask({ replicas }: TestStore, range: Descriptor, key: string, senderReplica: ReplicaTerm): string[] {
  const answers: string[] = []
  replicas.execute({ ...(readOf(range, key) as ReadRequest), senderReplica }, (reply) => answers.push(textOf(reply)))
  return answers
}

function textOf(reply: RangeReply): string {
  return reply.kind === 'values' ? Buffer.from(reply.values[0]!.value).toString() : reply.kind
}

describe('a read that carries the term of another voter', () => {
  it('is answered at once, without a message', async () => {
    const { stores, range, key, leader, other } = await open()
    const { messages } = stores
    expect(ask(leader, range, key, senderTermOf(other, range))).toEqual(['old'])
    expect(stores.messages).toBe(messages)
  })

  it('never gets a stale value from a deposed leader', async () => {
    const { stores, range, key, leader, other } = await open()
    // The leader does not notice.
    stores.cutOff.add(leader.nodeId)
    await stores.until(() => stores.leaderOf(range.rangeId) !== undefined, 'another leader')
    await stores.execute(writeOf(range, key, 'new'))
    const answers = ask(leader, range, key, senderTermOf(other, range))
    await stores.pass(10_000)
    expect(answers).toEqual(['refused'])
  })

  it('needs a round if the term differs or the sender is not another voter', async () => {
    const { stores, range, key, leader, other } = await open()
    const senderReplica = senderTermOf(other, range)
    for (const stranger of [
      { ...senderReplica, term: senderReplica.term - 1 },
      { ...senderReplica, replicaId: 99 },
      senderTermOf(leader, range),
    ]) {
      const answers = ask(leader, range, key, stranger)
      expect(answers).toEqual([])
      await stores.until(() => answers.length > 0, 'an answer')
      expect(answers).toEqual(['old'])
    }
  })
})

describe('reads that arrive during a confirmation round', () => {
  const nobody = { replicaId: 0, term: 0 }

  it.each([
    ['share the next round', 0, 2],
    ['get their own rounds if the peers are distant', 50, 4],
  ])('%s', async (_, roundTripMs, expected) => {
    const { stores, range, key, leader } = await open()
    stores.roundTripMs = roundTripMs
    const answers = [1, 2, 3, 4].map(() => {
      const answer = ask(leader, range, key, nobody)
      leader.replicas.replica(range.rangeId)!.process()
      return answer
    })
    await stores.until(() => answers.flat().length > 0, 'the first answer')
    if (roundTripMs === 0) expect(answers.flat()).toEqual(['old'])
    await stores.pass(20)
    expect([answers.flat(), stores.termsAsked.flatMap(({ rangeIds }) => rangeIds).length]).toEqual([
      ['old', 'old', 'old', 'old'],
      expected,
    ])
  })

  it('are refused if the leader loses its quorum', async () => {
    const { stores, range, key, leader } = await open()
    stores.cutOff.add(leader.nodeId)
    const first = ask(leader, range, key, nobody)
    await stores.pass(10)
    const second = ask(leader, range, key, nobody)
    await stores.pass(10_000)
    expect([first, second]).toEqual([['refused'], ['refused']])
  })
})
