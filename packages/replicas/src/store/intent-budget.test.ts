import { type Descriptor, FLUSH_WEIGHT, RangeMetadata, WriteBlockBuilder } from '@cordillera/ranges'
import type { RangeReply } from '@cordillera/rpc'
import { expect, it } from 'vitest'
import { IntentBudget } from './intent-budget.js'

const BYTES_MAX = 640_000
const descriptor = { rangeId: 2, replicas: [{ nodeId: 1 }, { nodeId: 2 }] } as unknown as Descriptor

function setUp() {
  const replica = { descriptor, core: { role: 'leader' }, state: { metadata: new RangeMetadata() } }
  const budget = new IntentBudget({ clock: { now: () => 0 }, bytesMax: BYTES_MAX, replicas: () => [replica] })
  let sequence = 0
  /** Sends a lock step that costs about `bytes`. Returns the refusal, or a function to apply it. */
  const send = (bytes: number, nodeId = 7, user?: string, to = replica): RangeReply | (() => void) => {
    const transaction = { nodeId, incarnation: 1, sequence: ++sequence }
    const mutation = { kind: 'put', key: 'k', value: new Uint8Array(Math.floor(bytes / FLUSH_WEIGHT)) } as const
    const lock = {
      step: 'lock',
      transaction,
      begunAfter: 0,
      primaryKey: 'k',
      mutations: [mutation],
      secondaryKeys: [],
    } as const
    const block = new WriteBlockBuilder(1, transaction).delete(1, 'k').transact(2, 'k', lock).take()
    const replies: RangeReply[] = []
    const answer = budget.admit(to, { kind: 'write', rangeId: 2, count: 2, block }, (one) => replies.push(one), user)
    if (answer === undefined) return replies[0]!
    return () => {
      const intent = { transaction, primaryKey: 'k', mutation, since: 1, version: 0, isClosed: false }
      to.state.metadata.transactions.addIntent(intent)
      answer({ kind: 'written', outcomes: [1, 2] })
    }
  }
  const lock = (bytes: number, nodeId?: number, user?: string): string => {
    const sent = send(bytes, nodeId, user)
    if (typeof sent !== 'function') return sent.kind === 'refused' ? sent.reason : sent.kind
    sent()
    return 'locked'
  }
  return { replica, budget, send, lock }
}

it('refuses only the lock steps that the smallest node of the range has no memory for', () => {
  const { replica, budget, send, lock } = setUp()
  budget.peers.set(3, { bytesMax: 1, unsharedBytes: 0 })
  expect(lock(300_000)).toBe('locked')
  budget.peers.set(2, { bytesMax: 400_000, unsharedBytes: 0 })
  expect(send(100_000)).toMatchObject({ reason: 'memory-full', denied: [1], limitBytes: 350_000 })
  replica.state.metadata = new RangeMetadata()
  expect(lock(100_000)).toBe('locked')
})

it('counts the memory that a follower holds for other leaders', () => {
  const { budget, send, lock } = setUp()
  budget.peers.set(2, { bytesMax: BYTES_MAX, unsharedBytes: 500_000 })
  expect(send(100_000)).toMatchObject({ reason: 'memory-full', limitBytes: 560_000 })
  expect(lock(50_000)).toBe('locked')
})

it('keeps a reserve that one user cannot take, even with many clients', () => {
  const { lock } = setUp()
  expect(lock(555_000, 100, 'greedy')).toBe('locked')
  expect([101, 102].map((client) => lock(5_000, client, 'greedy'))).toEqual(['memory-full', 'memory-full'])
  expect([lock(5_000, 103, 'other'), lock(5_000, 104, 'other')]).toEqual(['locked', 'memory-full'])
  expect(lock(5_000, 1)).toBe('locked')
})

it('limits the steps in flight, except those of a range that has lost its leader', () => {
  const { replica, send, lock } = setUp()
  const stuck = { ...replica, core: { role: 'leader' } }
  expect(send(200_000, 7, undefined, stuck)).toBeTypeOf('function')
  expect(lock(1)).toBe('overloaded')
  stuck.core.role = 'follower'
  expect(lock(1)).toBe('locked')
})
