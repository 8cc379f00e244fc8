import { ManualClock } from '@cordillera/base/testing'
import { ENTRY_HEADER_BYTES } from '@cordillera/raft-core'
import { applyEntry, RangeMetadata, WriteBlockBuilder } from '@cordillera/ranges'
import type { TimestampClaim, TimestampWaiter } from '@cordillera/timestamps'
import { describe, expect, it } from 'vitest'
import type { ReplicaContext } from './context.js'
import { IdempotencyGcHorizon } from './idempotency-gc-horizon.js'
import { type PendingBlock, PendingProposals } from './pending-proposals.js'
import { RecentGetTracker } from './recent-get-tracker.js'
import { LeaderTimestampOrder } from './timestamp-order.js'
import { WriteProposer } from './write-proposer.js'

const descriptor = { rangeId: 2, start: '', end: null, epoch: { version: 1, confVersion: 1 }, replicas: [] }

function setUp(entryBytesMax = 1 << 20) {
  const core = { role: 'leader', term: 5, refusal: undefined as string | undefined, proposed: [] as number[][] }
  const proposeInPlace = (bytes: Uint8Array): object => {
    if (core.refusal !== undefined) return { kind: 'refused', reason: core.refusal, leader: 0 }
    const metadata = new RangeMetadata()
    const payload = bytes.subarray(ENTRY_HEADER_BYTES)
    const view = {
      descriptor,
      metadata,
      versionOf: () => 0,
      endOf: () => 0,
      modifiedOf: () => undefined,
      valueHeaderOf: () => undefined,
      idempotencyRecordOf: () => undefined,
    }
    const { timestamp, commandCount } = applyEntry(view, payload)
    core.proposed.push(Array.from({ length: commandCount }, (_, i) => timestamp + i))
    return { kind: 'proposed', index: core.proposed.length, term: core.term }
  }
  const timestampWaiters: TimestampWaiter[] = []
  const order = new LeaderTimestampOrder()
  const replies: string[] = []
  const state = { descriptor, metadata: new RangeMetadata() }
  /** The next timestamp of an oracle on this node, or 0 if it needs a request. */
  const local = { next: 0 }
  const tryIssue = (count: number): number => {
    const first = local.next
    if (first > 0) local.next += count
    return first
  }
  const throttle = {
    requestForWrites: (waiter: TimestampWaiter) => timestampWaiters.push(waiter) > 0,
    isHoldingWrites: false,
  }
  const proposer = new WriteProposer({
    state,
    core: {
      ...core,
      proposeInPlace,
      get role() {
        return core.role
      },
      get term() {
        return core.term
      },
    },
    order,
    proposals: new PendingProposals(),
    shared: {
      limits: { entryBytesMax },
      timestamps: { tryIssue },
      throttle,
      gets: new RecentGetTracker(),
      idempotencyHorizon: new IdempotencyGcHorizon(new ManualClock()),
    },
    markDirty: () => {},
    refused: (reason: string) => ({ kind: 'refused', reason, leader: 0, descriptors: [] }),
  } as unknown as ReplicaContext)
  const add = (name: string, count = 1): void => {
    const builder = new WriteBlockBuilder(1)
    for (let i = 0; i < count; i++) builder.put(0, `${name}${i}`, new Uint8Array(8))
    addBlock(name, builder.take(), count)
  }
  const addBlock = (name: string, bytes: Uint8Array, count: number): void => {
    const block: PendingBlock = {
      block: bytes,
      count,
      reply: (reply) => replies.push(`${name}: ${reply.kind === 'refused' ? reply.reason : reply.kind}`),
    }
    proposer.add(block)
  }
  /** Simulates sending a timestamp request. */
  const claim = (): TimestampClaim => {
    const claimed = proposer.claim()
    expect(claimed).toBeDefined()
    return claimed!
  }
  return { core, order, proposer, timestampWaiters, replies, state, local, throttle, add, addBlock, claim }
}

describe('WriteProposer', () => {
  it('puts writes that precede a timestamp request in one entry, and asks again for later ones', () => {
    const s = setUp()
    s.add('a')
    s.add('b', 2)
    expect(s.timestampWaiters).toHaveLength(1)
    const first = s.claim()
    expect(first.count).toBe(3)
    s.add('c')
    expect(s.timestampWaiters).toHaveLength(2)
    first.grant(10)
    expect(s.core.proposed).toEqual([[10, 11, 12]])
    const second = s.claim()
    expect(second.count).toBe(1)
    second.grant(20)
    expect(s.core.proposed[1]).toEqual([20])
    expect(s.proposer.isEmpty).toBe(true)
    expect(s.proposer.bytes).toBe(0)
    expect(s.proposer.claim()).toBeUndefined()
  })

  it('discards timestamps that were requested in an earlier term', () => {
    const s = setUp()
    s.add('a')
    const claim = s.claim()
    s.core.term = 7
    claim.grant(10)
    expect(s.core.proposed).toEqual([])
    expect(s.timestampWaiters).toHaveLength(2)
    s.claim().grant(20)
    expect(s.core.proposed).toEqual([[20]])
  })

  it('discards timestamps at or below the max read timestamp or the last proposal', () => {
    const s = setUp()
    s.add('a')
    const claim = s.claim()
    s.add('b')
    s.order.raiseMaxReadTimestamp(10)
    claim.grant(10)
    expect(s.core.proposed).toEqual([])
    const again = s.claim()
    expect(again.count).toBe(2)
    s.proposer.propose(30, 0, [])
    again.grant(11)
    expect(s.core.proposed).toEqual([[]])
    s.claim().grant(31)
    expect(s.core.proposed[1]).toEqual([31, 32])
  })

  it('proposes in timestamp order even if replies arrive out of order', () => {
    const s = setUp()
    s.add('a')
    const early = s.claim()
    s.add('b')
    const late = s.claim()
    late.grant(20)
    early.grant(10)
    expect(s.core.proposed).toEqual([[20]])
    s.claim().grant(30)
    expect(s.core.proposed).toEqual([[20], [30]])
  })

  it('lets no later claim overtake a rejected one', () => {
    const s = setUp()
    s.add('a')
    const early = s.claim()
    s.add('b', 2)
    const late = s.claim()
    s.order.raiseMaxReadTimestamp(10)
    early.grant(10)
    late.grant(20)
    expect(s.core.proposed).toEqual([])
    s.claim().grant(30)
    expect(s.core.proposed).toEqual([[30, 31, 32]])
  })

  it('claims all waiting writes again when a request is retried', () => {
    const s = setUp()
    s.add('a')
    const lost = s.claim()
    s.add('b')
    lost.release()
    const again = s.claim()
    expect(again.count).toBe(2)
    lost.grant(5)
    again.grant(10)
    expect(s.core.proposed).toEqual([[10, 11]])
  })

  it('splits a large claim into entries with consecutive timestamps', () => {
    const s = setUp(60)
    for (const name of ['a', 'b', 'c']) s.add(name, 2)
    s.claim().grant(10)
    expect(s.core.proposed).toEqual([
      [10, 11],
      [12, 13],
      [14, 15],
    ])
  })

  it('limits the commands of an entry, because a tiny one may make every replica load a value', () => {
    const s = setUp()
    for (const name of 'abcde') s.add(name, 512)
    s.claim().grant(10)
    expect(s.core.proposed.map((versions) => [versions[0], versions.length])).toEqual([
      [10, 2_048],
      [2_058, 512],
    ])
  })

  it('refuses writes when leadership is lost or Raft refuses the proposal', () => {
    const s = setUp()
    s.add('a')
    const claim = s.claim()
    s.add('b')
    s.core.role = 'follower'
    s.proposer.refuseAll('not-leader')
    expect(s.replies).toEqual(['a: not-leader', 'b: not-leader'])
    expect(s.proposer.claim()).toBeUndefined()
    claim.grant(10)
    s.core.role = 'leader'
    s.core.refusal = 'overloaded'
    s.add('c')
    s.claim().grant(20)
    expect(s.replies.slice(2)).toEqual(['c: overloaded'])
    expect(s.core.proposed).toEqual([])
    expect([s.proposer.isEmpty, s.proposer.bytes]).toEqual([true, 0])
  })
})

describe('a write beside the oracle', () => {
  it('is proposed at once, and its transaction asks for no spare', () => {
    const s = setUp()
    s.local.next = 10
    s.add('a', 2)
    s.add('b')
    const transaction = { nodeId: 1, incarnation: 1, sequence: 1 }
    const record = { transaction, primaryKey: 'b0', secondaryKeys: [], state: 'pending', version: 0 } as const
    s.state.metadata.transactions.setRecord(record)
    s.proposer.onApplied()
    expect([s.core.proposed, s.timestampWaiters.length, s.proposer.isWriting('b0')]).toEqual([
      [[10, 11], [12]],
      0,
      true,
    ])
  })

  it.each<[string, (s: ReturnType<typeof setUp>) => void]>([
    ['after a newer read', (s) => s.order.raiseMaxReadTimestamp(10)],
    ['while an earlier write waits', (s) => s.add('earlier')],
    ['while the memtable is full', (s) => Object.assign(s.throttle, { isHoldingWrites: true })],
  ])('makes a request %s', (_, prepare) => {
    const s = setUp()
    prepare(s)
    s.local.next = 10
    s.add('a')
    expect([s.core.proposed, s.timestampWaiters.length]).toEqual([[], 1])
    s.claim().grant(20)
    expect([s.core.proposed[0]![0], s.proposer.isEmpty]).toEqual([20, true])
  })
})

describe('spare timestamps', () => {
  const transaction = { nodeId: 1, incarnation: 1, sequence: 1 }

  /** The leader has applied the lock step of a primary key, and has asked for a spare. */
  function withRecord() {
    const s = setUp()
    const record = { transaction, primaryKey: 'k', secondaryKeys: [], state: 'pending', version: 0 } as const
    s.state.metadata.transactions.setRecord(record)
    s.proposer.onApplied()
    expect([s.timestampWaiters.length, s.proposer.isEmpty]).toEqual([1, true])
    const commit = (lockedAt: number, builder = new WriteBlockBuilder(1), count = 1): void =>
      s.addBlock('commit', builder.transact(0, 'k', { step: 'commit', transaction, lockedAt }).take(), count)
    return { ...s, spare: s.claim(), commit }
  }

  it('serve one commit each, at once', () => {
    const s = withRecord()
    s.spare.grant(10)
    s.commit(9)
    s.commit(9)
    expect([s.core.proposed, s.timestampWaiters.length]).toEqual([[[10]], 2])
  })

  it('serve a commit that arrives while they are in flight', () => {
    const s = withRecord()
    s.commit(9)
    expect(s.proposer.isEmpty).toBe(false)
    s.spare.grant(10)
    expect([s.core.proposed, s.timestampWaiters.length, s.proposer.isEmpty]).toEqual([[[10]], 1, true])
  })

  it('are renewed by every claim, so that other writes do not use them up', () => {
    const s = withRecord()
    s.spare.grant(10)
    s.add('a', 2)
    s.claim().grant(20)
    s.commit(9)
    expect(s.core.proposed).toEqual([[20, 21], [22]])
  })

  type World = ReturnType<typeof withRecord>
  it.each<[string, (s: World) => void]>([
    ['whose lock step is as new', (s) => s.commit(10)],
    [
      'that was sent after they were issued, because its session may be evicted before a retry',
      (s) => {
        const builder = new WriteBlockBuilder(1).transact(0, 'k', { step: 'commit', transaction, lockedAt: 9 })
        s.addBlock('commit', builder.take(0, 11), 1)
      },
    ],
    ['after a merge', (s) => s.commit(9, new WriteBlockBuilder(2))],
    [
      'that shares its block with a put',
      (s) => s.commit(9, new WriteBlockBuilder(1).put(0, 'a', new Uint8Array(1)), 2),
    ],
    [
      'after a newer read',
      (s) => {
        s.order.raiseMaxReadTimestamp(10)
        s.commit(9)
      },
    ],
    [
      'in a later term',
      (s) => {
        s.core.term++
        s.commit(9)
      },
    ],
  ])('do not serve a commit %s', (_name, arrive) => {
    const s = withRecord()
    arrive(s)
    s.spare.grant(10)
    expect([s.core.proposed, s.timestampWaiters.length]).toEqual([[], 2])
    s.claim().grant(20)
    expect(s.core.proposed[0]![0]).toBe(20)
  })

  it('serve no other write, which must be above all that was acknowledged before it', () => {
    const s = withRecord()
    s.spare.grant(10)
    s.add('a')
    expect([s.core.proposed, s.timestampWaiters.length]).toEqual([[], 2])
  })

  it('leave no commit waiting if their request fails, or the leadership ends', () => {
    const s = withRecord()
    s.commit(9)
    s.spare.release()
    const again = s.claim()
    expect(again.count).toBe(2)
    s.commit(9)
    s.proposer.refuseAll('not-leader')
    expect(s.replies).toEqual(['commit: not-leader', 'commit: not-leader'])
  })
})
