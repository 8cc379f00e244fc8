import type { Mutation } from '@cordillera/ranges'
import { DEFERRED, type RangeReply, type RangeRequest, type ReadRequest } from '@cordillera/rpc'
import { describe, expect, it } from 'vitest'
import { getsOf, keyIn, readOf, stepOf, TestStoreCluster, writeOf } from '../testing/test-store-cluster.js'

const value = new TextEncoder().encode('2')

async function open() {
  const stores = await TestStoreCluster.open(3, 1)
  await stores.untilLed()
  const range = stores.descriptors[1]!
  const leader = stores.leaderOf(range.rangeId)!
  const [key, other] = [keyIn(range, 'k'), keyIn(range, 'other')]
  for (const written of [key, other]) await stores.execute(writeOf(range, written, '1'))
  /** Returns the replies so far: the values as text, or else the reason or kind. */
  const start = (request: RangeRequest): string[] => {
    const replies: string[] = []
    leader.replicas.execute(request, (reply) => replies.push(textOf(reply)))
    return replies
  }
  /** Stops a write once the oracle has issued its timestamp. Returns a function that lets it go. */
  const stall = async (write: RangeRequest, stage: 'claimed' | 'proposed'): Promise<() => Promise<void>> => {
    if (stage === 'claimed') stores.oracle.isHolding = true
    else stores.loses = (message) => message.kind === 'append-request' && message.entries.length > 0
    start(write)
    await stores.pass(10)
    return async () => {
      stores.oracle.deliver()
      stores.loses = () => false
      await stores.pass(500)
    }
  }
  return { stores, range, leader, key, other, start, stall }
}

function textOf(reply: RangeReply): string {
  if (reply.kind !== 'values') return reply.kind === 'refused' ? reply.reason : reply.kind
  return reply.values.map((one) => (one === DEFERRED ? 'deferred' : one && new TextDecoder().decode(one.value))).join()
}

describe.each(['claimed', 'proposed'] as const)('while a write is %s, a get', (stage) => {
  it.each(['put', 'add', 'group', 'lock'] as const)('waits for the %s of its key, and for no other', async (kind) => {
    const { stores, range, key, other, start, stall } = await open()
    const mutations: Mutation[] = [keyIn(range, 'first'), key].map((one) => ({ kind: 'put', key: one, value }))
    const first = mutations[0]!.key
    const transaction = { nodeId: 7, incarnation: 1, sequence: 9 }
    const lock = { step: 'lock', transaction, begunAfter: 0, primaryKey: 'p', mutations, secondaryKeys: [] } as const
    const writes = {
      put: writeOf(range, key, '2'),
      add: stepOf(range, key, { step: 'add', by: 1 }),
      group: stepOf(range, first, { step: 'group', mutations }),
      lock: stepOf(range, first, lock),
    }
    const release = await stall(writes[kind], stage)
    // A commit needs no more than a timestamp above its lock steps.
    const version = stores.oracle.take()
    stores.lookUpOutcome = async () => ({ kind: 'decided', state: 'committed', version })
    const [ofKey, ofOther] = [start(readOf(range, key)), start(readOf(range, other))]
    await stores.pass(50)
    expect([ofKey, ofOther]).toEqual([[], ['1']])
    await release()
    expect(ofKey).toEqual(['2'])
  })

  it('is deferred by its node, so that the other keys of its request do not wait', async () => {
    const { stores, range, key, other, start, stall } = await open()
    await stall(writeOf(range, key, '2'), stage)
    expect(start(getsOf(range, key))).toEqual(['deferred'])
    const replies = start(getsOf(range, key, other))
    await stores.pass(50)
    expect(replies).toEqual(['deferred,1'])
  })

  it('is refused when the leader steps down', async () => {
    const { stores, range, leader, key, start, stall } = await open()
    await stall(writeOf(range, key, '2'), stage)
    const replies = start(readOf(range, key))
    stores.cutOff.add(leader.nodeId)
    await stores.until(() => replies.length > 0, 'an answer')
    expect(replies).toEqual(['not-leader'])
  })

  it('does not wait if it may be stale', async () => {
    const { stores, range, key, start, stall } = await open()
    await stall(writeOf(range, key, '2'), stage)
    const replies = start({ ...(readOf(range, key) as ReadRequest), staleMs: 1 })
    await stores.pass(50)
    expect(replies).toEqual(['1'])
  })
})

it('a get goes on once a silent oracle has made the leader refuse the write', async () => {
  const { stores, range, leader, key, start, stall } = await open()
  await stall(writeOf(range, key, '2'), 'claimed')
  const replies = start(readOf(range, key))
  leader.replicas.replica(range.rangeId)!.refuseTimestampWaiters()
  await stores.pass(50)
  expect(replies).toEqual(['1'])
})
