import type { Version } from '@cordillera/base'
import { type Descriptor, SafePoint } from '@cordillera/ranges'
import type { RangeReply, RangeRequest } from '@cordillera/rpc'
import { describe, expect, it, vi } from 'vitest'
import { keyIn, readOf, type TestStore, TestStoreCluster, writeOf } from './testing/test-store-cluster.js'

/**
 * One hand-made schedule for each rule of `timestamp-order.ts`. Each test fails without its rule.
 */
function textOf(reply: RangeReply | undefined): string | undefined {
  if (reply?.kind !== 'values') throw new Error(`a reply of kind ${reply?.kind}`)
  const value = reply.values[0]
  return value && new TextDecoder().decode(value.value)
}

/** Returns an array that collects the reply. */
function begin({ replicas }: TestStore, request: RangeRequest): RangeReply[] {
  const replies: RangeReply[] = []
  replicas.execute(request, (reply) => replies.push(reply))
  return replies
}

function versionOf(reply: RangeReply | undefined): Version {
  if (reply?.kind !== 'written') throw new Error(`a reply of kind ${reply?.kind}`)
  return reply.outcomes[0]!
}

/** The other stores think that this one has died. It does not notice. */
function cutOff(stores: TestStoreCluster, gone: TestStore): void {
  stores.cutOff.add(gone.nodeId)
  for (const store of stores.stores.values()) if (store !== gone) store.replicas.dispatcher.onNodeGone(gone.nodeId)
}

async function open(
  nodes = 3,
): Promise<{ stores: TestStoreCluster; descriptor: Descriptor; key: string; leader: TestStore }> {
  const stores = await TestStoreCluster.open(nodes, 1)
  await stores.untilLed()
  const descriptor = stores.descriptors[1]!
  await stores.pass(1_000)
  return { stores, descriptor, key: keyIn(descriptor, 'k'), leader: stores.leaderOf(descriptor.rangeId)! }
}

describe('two reads at one timestamp agree', () => {
  it('if a write with an older timestamp is not yet proposed (rule 3)', async () => {
    const { stores, descriptor, key, leader } = await open()
    stores.oracle.isHolding = true
    const written = begin(leader, writeOf(descriptor, key, 'late'))
    await stores.until(() => stores.oracle.inFlight === 1, 'the write has its timestamp')
    const at = stores.oracle.take()
    const first = textOf(await stores.execute(readOf(descriptor, key, at)))
    stores.oracle.deliver()
    await stores.until(() => written.length > 0, 'the write')
    expect(versionOf(written[0])).toBeGreaterThan(at)
    expect([first, textOf(await stores.execute(readOf(descriptor, key, at)))]).toEqual([undefined, undefined])
    expect(textOf(await stores.execute(readOf(descriptor, key, stores.oracle.take())))).toBe('late')
  })

  it('if a write with an older timestamp is proposed but not yet committed (rule 4)', async () => {
    const { stores, descriptor, key, leader } = await open()
    stores.loses = (message) => message.kind === 'append-request' && message.entries.length > 0
    const { core } = leader.replicas.replica(descriptor.rangeId)!
    const lastIndex = core.lastIndex
    const written = begin(leader, writeOf(descriptor, key, 'early'))
    await stores.until(() => core.lastIndex > lastIndex, 'the write is proposed')
    const at = stores.oracle.take()
    const read = begin(leader, readOf(descriptor, key, at))
    const newest = begin(leader, readOf(descriptor, `${key}2`))
    await stores.until(() => newest.length > 0, 'a read of the newest, which waits for nothing')
    expect(read).toEqual([])
    stores.loses = () => false
    await stores.until(() => read.length + written.length === 2, 'both')
    expect(versionOf(written[0])).toBeLessThan(at)
    expect(textOf(read[0])).toBe('early')
  })

  it('if a deposed leader still holds a write with an older timestamp', async () => {
    const { stores, descriptor, key, leader } = await open()
    stores.oracle.isHolding = true
    const lost = begin(leader, writeOf(descriptor, key, 'lost'))
    await stores.until(() => stores.oracle.inFlight === 1, 'the write has its timestamp')
    cutOff(stores, leader)
    stores.oracle.isHolding = false
    await stores.untilLed()
    const at = stores.oracle.take()
    expect(textOf(await stores.execute(readOf(descriptor, key, at)))).toBeUndefined()
    stores.cutOff.clear()
    stores.oracle.deliver()
    await stores.until(() => lost.length > 0, 'an answer to the write')
    expect(lost).toMatchObject([{ kind: 'refused' }])
    await stores.pass(1_000)
    expect(textOf(await stores.execute(readOf(descriptor, key, at)))).toBeUndefined()
    expect(textOf(await stores.execute(readOf(descriptor, key)))).toBeUndefined()
  })

  it('and look up keys in batches until the reply is full', async () => {
    const stores = await TestStoreCluster.open(1, 1)
    await stores.untilLed()
    const descriptor = stores.descriptors[1]!
    const lookUps = vi.spyOn(stores.leaderOf(descriptor.rangeId)!.stateStore, 'getAt')
    const found = async (valueBytes: number): Promise<number> => {
      const keys = Array.from({ length: 80 }, (_, i) => keyIn(descriptor, String(i)))
      for (const key of keys) await stores.execute(writeOf(descriptor, key, 'v'.repeat(valueBytes)))
      lookUps.mockClear()
      const reply = await stores.execute({ ...readOf(descriptor, '', stores.oracle.take()), keys } as RangeRequest)
      return reply.kind === 'values' ? reply.values.filter((value) => value?.value.length === valueBytes).length : 0
    }
    expect([await found(10), lookUps.mock.calls.length]).toEqual([80, 80])
    expect([await found(100 * 1024), lookUps.mock.calls.length]).toEqual([40, 1 + 2 + 4 + 8 + 16 + 32])
  })

  it('and are refused once the safe point has passed the timestamp', async () => {
    const { stores, descriptor, key, leader } = await open()
    await stores.execute(writeOf(descriptor, key, 'v'))
    const at = stores.oracle.take()
    leader.stateStore.advanceSafePoint(SafePoint.of(at))
    expect(textOf(await stores.execute(readOf(descriptor, key, at)))).toBe('v')
    leader.stateStore.advanceSafePoint(SafePoint.of(at + 1))
    expect(await stores.execute(readOf(descriptor, key, at))).toMatchObject({ reason: 'snapshot-expired' })
  })

  it('and are refused if any of their keys is outside a held span, even if that ends midway', async () => {
    const { stores, descriptor, key, leader } = await open()
    await stores.execute(writeOf(descriptor, key, 'v'))
    const at = stores.oracle.take()
    const held = { start: key, end: `${key}z` }
    leader.stateStore.advanceSafePoint(SafePoint.of(at + 1).holding(at, [held]))
    const { rangeId, epoch } = descriptor
    const read = { rangeId, epochVersion: epoch.version, at, byFollower: false }
    const scan = { kind: 'scan', ...read, ...held, reverse: false, limit: 1, bytesMax: 100, values: true } as const
    const expired = { reason: 'snapshot-expired' }
    expect(textOf(await stores.execute(readOf(descriptor, key, at)))).toBe('v')
    expect(await stores.execute({ kind: 'read', ...read, keys: [key, held.end] })).toMatchObject(expired)
    expect(await stores.execute(scan)).toMatchObject({ entries: [{ key }] })
    expect(await stores.execute({ ...scan, end: `${held.end}z` })).toMatchObject(expired)
    vi.spyOn(leader.stateStore, 'readPage').mockImplementationOnce(async () => {
      leader.stateStore.advanceSafePoint(SafePoint.of(at + 1))
      return { entries: [], more: false }
    })
    expect(await stores.execute(scan)).toMatchObject(expired)
  })
})

describe('a write', () => {
  it('never uses a timestamp that was requested before it arrived (rule 1)', async () => {
    const { stores, descriptor, key, leader } = await open()
    stores.oracle.isHolding = true
    const early = begin(leader, writeOf(descriptor, key, 'early'))
    await stores.until(() => stores.oracle.inFlight === 1, 'the request has left')
    const between = stores.oracle.take()
    const late = begin(leader, writeOf(descriptor, `${key}2`, 'late'))
    await stores.pass(100)
    stores.oracle.deliver()
    await stores.until(() => early.length + late.length === 2, 'both')
    expect(versionOf(early[0])).toBeLessThan(between)
    expect(versionOf(late[0])).toBeGreaterThan(between)
  })

  it('shares an entry with concurrent writes, at consecutive versions', async () => {
    const { stores, descriptor, key, leader } = await open()
    const replies = ['a', 'b', 'c'].map((suffix) => begin(leader, writeOf(descriptor, key + suffix, 'v')))
    const { core } = leader.replicas.replica(descriptor.rangeId)!
    const lastIndex = core.lastIndex
    await stores.until(() => replies.every(({ length }) => length === 1), 'all')
    const versions = replies.map(([reply]) => versionOf(reply))
    expect(versions).toEqual([versions[0], versions[0]! + 1, versions[0]! + 2])
    expect(core.lastIndex).toBe(lastIndex + 1)
  })
})

describe('the leader of the system range', () => {
  const system = (stores: TestStoreCluster): Descriptor => stores.descriptors[0]!
  const requestFrom = (nodeId: number, term: number): RangeRequest => {
    return {
      kind: 'timestamps',
      rangeId: 1,
      nodeId,
      replicaId: nodeId,
      term,
      count: 5,
      oldestSnapshot: 0,
      hasSnapshots: false,
    }
  }

  it('starts the oracle once earlier commits have applied, and stops it when deposed', async () => {
    const { stores } = await open()
    const leader = stores.leaderOf(system(stores).rangeId)!
    const { core, state } = leader.replicas.replica(1)!
    expect(leader.issuer.leadership?.term).toBe(core.term)
    expect(state.appliedTerm).toBe(core.term)
    const others = [...stores.stores.values()].filter((store) => store !== leader)
    for (const { issuer } of others) expect(issuer.leadership).toBeUndefined()
    cutOff(stores, leader)
    await stores.until(() => others.some(({ issuer }) => issuer.leadership !== undefined), 'another one leads')
    stores.cutOff.clear()
    await stores.until(() => leader.issuer.leadership === undefined, 'the former one has heard')
  })

  it('issues timestamps at once if the request confirms its term, otherwise after a round', async () => {
    const { stores } = await open()
    const leader = stores.leaderOf(1)!
    const { term } = leader.replicas.replica(1)!.core
    const other = [...stores.stores.values()].find((store) => store !== leader)!
    expect(begin(leader, requestFrom(other.nodeId, term))).toEqual([
      { kind: 'timestamps', first: 1000, safePoint: SafePoint.of(7) },
    ])
    for (const request of [
      requestFrom(leader.nodeId, term),
      requestFrom(other.nodeId, term - 1),
      requestFrom(99, term),
    ]) {
      const replies = begin(leader, request)
      expect(replies).toEqual([])
      await stores.until(() => replies.length > 0, 'a round')
      expect(replies).toMatchObject([{ kind: 'timestamps' }])
    }
  })

  it('asks the oracle once more after the oracle’s own write has applied', async () => {
    const { stores } = await open()
    const leader = stores.leaderOf(1)!
    const { term } = leader.replicas.replica(1)!.core
    const [isWritten, asked] = [{ value: false }, { count: 0 }]
    const { issuer } = leader
    const issue = issuer.issue.bind(issuer)
    issuer.issue = (request) => {
      asked.count++
      if (isWritten.value) return issue(request)
      issuer.leadership!.propose(1_000_000 + asked.count, '\0oracle', new Uint8Array(1), (isApplied) => {
        isWritten.value = isApplied
      })
      return undefined
    }
    const replies = begin(leader, requestFrom(leader.nodeId, term))
    await stores.until(() => replies.length > 0, 'an answer')
    expect([replies, asked.count]).toEqual([[expect.objectContaining({ kind: 'timestamps' })], 2])
    issuer.issue = () => undefined
    const refused = begin(leader, requestFrom(leader.nodeId, term))
    await stores.until(() => refused.length > 0, 'a refusal')
    expect(refused).toMatchObject([{ kind: 'refused', reason: 'not-ready' }])
  })

  it('issues no timestamps once deposed, even before it finds out', async () => {
    const { stores } = await open()
    const former = stores.leaderOf(1)!
    const { core } = former.replicas.replica(1)!
    const { term } = core
    cutOff(stores, former)
    await stores.until(() => stores.leaderOf(1) !== undefined, 'a new leader')
    expect([core.role, core.term]).toEqual(['leader', term])
    const successor = stores.leaderOf(1)!
    // Ask from its own node and from the new leader's, both with the new term.
    const later = successor.replicas.replica(1)!.core.term
    const replies = [former.nodeId, successor.nodeId].map((nodeId) => begin(former, requestFrom(nodeId, later)))
    await stores.pass(200)
    stores.cutOff.clear()
    await stores.until(() => replies.every(({ length }) => length > 0), 'answers')
    for (const reply of replies.flat()) expect(reply).toMatchObject({ kind: 'refused' })
    expect(former.issuer.next).toBe(1000)
  })

  it('discards timestamps in flight that the oracle’s own write overtakes (rule 2)', async () => {
    const { stores } = await open()
    const leader = stores.leaderOf(1)!
    stores.oracle.isHolding = true
    const written = begin(leader, writeOf(system(stores), '\x00a', 'v'))
    await stores.until(() => stores.oracle.inFlight === 1, 'the write has its timestamp')
    const version = stores.oracle.take()
    const ends: boolean[] = []
    leader.issuer.leadership!.propose(version, '\x00b', new Uint8Array(1), (isApplied) => ends.push(isApplied))
    stores.oracle.deliver()
    await stores.until(() => ends.length + written.length === 2, 'both')
    expect(ends).toEqual([true])
    expect(versionOf(written[0])).toBeGreaterThan(version)
    expect(leader.issuer.leadership!.get('\x00b')).toMatchObject({ version })
    expect(leader.fatal).toEqual([])
  })

  it('tells the oracle when another leader’s entry has replaced its proposal', async () => {
    const { stores } = await open()
    const former = stores.leaderOf(1)!
    const { leadership } = former.issuer
    cutOff(stores, former)
    const ends: boolean[] = []
    leadership!.propose(stores.oracle.take(), '\x00b', new Uint8Array(1), (isApplied) => ends.push(isApplied))
    await stores.until(() => stores.leaderOf(1) !== undefined, 'a new leader')
    expect(ends).toEqual([])
    stores.cutOff.clear()
    await stores.until(() => ends.length > 0, 'the news')
    expect(ends).toEqual([false])
  })

  it('lets a later oracle write below a record that was lost in an earlier term', async () => {
    const { stores } = await open()
    const former = stores.leaderOf(1)!
    const ends: boolean[] = []
    const propose = (version: Version) =>
      former.issuer.leadership!.propose(version, '\x00b', new Uint8Array(1), (isApplied) => ends.push(isApplied))
    cutOff(stores, former)
    // The clock was ahead for this record. The next oracle starts from the stored bound instead.
    propose(stores.oracle.take() + 1_000_000)
    await stores.until(() => stores.leaderOf(1) !== undefined, 'a new leader')
    stores.cutOff.clear()
    await stores.until(() => ends.length === 1, 'the record is lost')
    const successor = stores.leaderOf(1)!.replicas.replica(1)!
    successor.core.transferLeadership(former.replicas.replica(1)!.replicaId)
    successor.markDirty()
    await stores.until(() => former.issuer.leadership !== undefined, 'it leads again')
    propose(stores.oracle.take())
    await stores.until(() => ends.length === 2, 'the new record')
    expect(ends).toEqual([false, true])
  })

  it('is the only leader that issues timestamps', async () => {
    const { stores, descriptor, leader } = await open()
    const replies = begin(leader, { ...requestFrom(leader.nodeId, 1), rangeId: descriptor.rangeId })
    await stores.until(() => replies.length > 0, 'an answer')
    expect(replies).toMatchObject([{ kind: 'refused', reason: 'not-ready' }])
  })
})
