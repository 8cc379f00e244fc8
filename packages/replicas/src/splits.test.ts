import type { NodeId } from '@cordillera/base'
import { type Descriptor, type SplitCommand, WriteBlockBuilder } from '@cordillera/ranges'
import type { RangeReply, RangeRequest } from '@cordillera/rpc'
import { describe, expect, it, vi } from 'vitest'
import { SPLIT_BASE } from './open-raft-group.js'
import type { Replica } from './replica.js'
import { readOf, type TestStore, TestStoreCluster, writeOf } from './testing/test-store-cluster.js'

const RIGHT = 50
const REPLICAS = [101, 102, 103]
const limits = { retainedEntriesMax: 20, stateFlushMs: 300 }

/** Opens a range with one key in each half. */
async function open(some: object = {}): Promise<{ stores: TestStoreCluster; range: Descriptor; leader: TestStore }> {
  const stores = await TestStoreCluster.open(3, 1, some)
  await stores.untilLed()
  const range = stores.descriptors[1]!
  for (const key of ['b', 'y']) await write(stores, range, key, `${key} before`)
  return { stores, range, leader: stores.leaderOf(range.rangeId)! }
}

async function write(stores: TestStoreCluster, range: Descriptor, key: string, value: string): Promise<void> {
  expect(await stores.execute(writeOf(range, key, value))).toMatchObject({ kind: 'written' })
}

async function read(stores: TestStoreCluster, range: Descriptor, key: string): Promise<string | undefined> {
  const reply = await stores.execute(readOf(range, key))
  if (reply.kind !== 'values') throw new Error(`${reply.kind} ${'reason' in reply ? reply.reason : ''}`)
  const [value] = reply.values
  return value && new TextDecoder().decode(value.value)
}

function replicaAt({ replicas }: TestStore, rangeId: number): Replica | undefined {
  return replicas.replica(rangeId)
}

function commandFor({ epoch }: Descriptor, key = 'm'): SplitCommand {
  return { kind: 'split', epoch, key, rangeId: RIGHT, replicaIds: REPLICAS }
}

async function split(stores: TestStoreCluster, range: Descriptor, key = 'm'): Promise<RangeReply> {
  const replies: RangeReply[] = []
  const leader = stores.leaderOf(range.rangeId)!
  replicaAt(leader, range.rangeId)!.proposeAdmin(commandFor(range, key), (reply) => replies.push(reply))
  await stores.until(() => replies.length > 0, 'the end of a split')
  return replies[0]!
}

function halvesAt(store: TestStore, { rangeId }: Descriptor): (Descriptor | undefined)[] {
  return [rangeId, RIGHT].map((id) => replicaAt(store, id)?.descriptor)
}

function isSplitAt(store: TestStore, range: Descriptor): boolean {
  return replicaAt(store, RIGHT) !== undefined && replicaAt(store, range.rangeId)?.descriptor.end === 'm'
}

async function untilSplit(stores: TestStoreCluster, range: Descriptor): Promise<void> {
  const isCut = (): boolean => [...stores.stores.values()].every((store) => isSplitAt(store, range))
  await stores.until(isCut, 'both halves on every store')
}

/** Splits the range while one follower is isolated. */
async function withoutOne(): Promise<{
  stores: TestStoreCluster
  left: Descriptor
  right: Descriptor
  away: TestStore
}> {
  const { stores, range, leader } = await open(limits)
  const away = [...stores.stores.values()].find((store) => store !== leader)!
  stores.isolate(away.nodeId)
  expect(await split(stores, range)).toMatchObject({ kind: 'written' })
  await stores.until(() => stores.leaderOf(RIGHT) !== undefined, 'a leader of the right half')
  const [left, right] = halvesAt(leader, range)
  return { stores, left: left!, right: right!, away }
}

async function untilEqual(stores: TestStoreCluster, rangeId: number, one: TestStore, other: TestStore): Promise<void> {
  await stores.until(() => {
    const [a, b] = [replicaAt(one, rangeId)?.state, replicaAt(other, rangeId)?.state]
    return a !== undefined && a.appliedIndex === b?.appliedIndex
  }, 'equal applied indexes')
}

describe('a split', () => {
  it('completes a log of the right half that a crash cut off after its creation record', async () => {
    const { stores, range } = await open()
    // This enqueues only the creation record.
    for (const { log, nodeId } of stores.stores.values()) log.createGroup(REPLICAS[nodeId - 1]!).append([], undefined)
    await split(stores, range)
    await untilSplit(stores, range)
    await stores.until(() => stores.leaderOf(RIGHT) !== undefined, 'a leader of the right half')
    for (const { fatal } of stores.stores.values()) expect(fatal).toEqual([])
  })

  it('creates both halves on every store, and elects the right half’s leader at once', async () => {
    const { stores, range, leader } = await open()
    const begin = stores.clock.now()
    expect(await split(stores, range)).toEqual({ kind: 'written', outcomes: [] })
    await stores.until(() => stores.leaderOf(RIGHT) !== undefined, 'a leader of the right half')
    expect(stores.leaderOf(RIGHT)).toBe(leader)
    // Faster than a heartbeat or an election timeout.
    expect(stores.clock.now() - begin).toBeLessThan(50)
    await untilSplit(stores, range)
    const epoch = { version: 2, confVersion: 1 }
    const replicas = REPLICAS.map((replicaId, i) => ({ replicaId, nodeId: i + 1, type: 'voter' as const }))
    const left = { ...range, end: 'm', epoch }
    const right = { rangeId: RIGHT, start: 'm', end: range.end, epoch, replicas }
    for (const store of stores.stores.values()) expect(halvesAt(store, range)).toEqual([left, right])
    expect([await read(stores, left, 'b'), await read(stores, right, 'y')]).toEqual(['b before', 'y before'])
    await write(stores, left, 'c', 'left')
    await write(stores, right, 'z', 'right')
    expect([await read(stores, left, 'c'), await read(stores, right, 'z')]).toEqual(['left', 'right'])
    for (const { fatal } of stores.stores.values()) expect(fatal).toEqual([])
  })

  it('refuses requests for the old epoch with both descriptors, even those in flight', async () => {
    const { stores, range, leader } = await open()
    const replies: RangeReply[] = []
    const replica = replicaAt(leader, range.rangeId)!
    replica.proposeAdmin(commandFor(range), () => {})
    // These requests follow the split but carry the old epoch.
    leader.replicas.execute(writeOf(range, 'y', 'too late'), (reply) => replies.push(reply))
    await stores.until(() => replica.proposals.size === 2, 'the proposal that the read must wait for')
    leader.replicas.execute(readOf(range, 'y', stores.oracle.take()), (reply) => replies.push(reply))
    await stores.until(() => replies.length === 2, 'answers')
    const [left, right] = halvesAt(leader, range)
    for (const request of [writeOf(range, 'b', 'x'), readOf(range, 'b')]) replies.push(await stores.execute(request))
    const refusal = { kind: 'refused', reason: 'epoch-mismatch', leader: leader.nodeId, descriptors: [left, right] }
    expect(replies).toEqual([refusal, refusal, refusal, refusal])
    await stores.until(() => stores.leaderOf(RIGHT) !== undefined, 'a leader of the right half')
    expect(await read(stores, right!, 'y')).toBe('y before')
  })

  it('is refused for a stale epoch or at the range’s boundary', async () => {
    const { stores, range, leader } = await open()
    expect(await split(stores, { ...range, epoch: { version: 1, confVersion: 0 } })).toMatchObject({
      kind: 'refused',
      reason: 'epoch-mismatch',
    })
    expect(await split(stores, range, range.start)).toMatchObject({ reason: 'epoch-mismatch' })
    expect(halvesAt(leader, range)).toEqual([range, undefined])
    await write(stores, range, 'y', 'still here')
  })

  it('copies the dedup table to the right half, so a retry has one effect', async () => {
    const { stores, range, leader } = await open()
    const retry = ({ rangeId, epoch }: Descriptor): RangeRequest => {
      const builder = new WriteBlockBuilder(epoch.version, { nodeId: 9, incarnation: 1 })
      const block = builder.put(7, 'y', Buffer.from('once'), { ifPresent: true }).take(7)
      return { kind: 'write', rangeId, count: 1, block }
    }
    const first = await stores.execute(retry(range))
    await write(stores, range, 'y', 'another')
    await split(stores, range)
    await stores.until(() => stores.leaderOf(RIGHT) !== undefined, 'a leader of the right half')
    const right = halvesAt(leader, range)[1]!
    expect(await stores.execute(retry(right))).toEqual(first)
    expect(await read(stores, right, 'y')).toBe('another')
  })
})

describe('a store that missed a split', () => {
  it('applies it from the log', async () => {
    const { stores, left, right, away } = await withoutOne()
    await write(stores, right, 'z', 'meanwhile')
    stores.rejoin(away.nodeId)
    await untilSplit(stores, left)
    await untilEqual(stores, RIGHT, stores.leaderOf(RIGHT)!, away)
    expect(Buffer.from(away.stateStore.get('z')!.value).toString()).toBe('meanwhile')
    expect(away.replicas.counts.snapshotsInstalled).toBe(0)
  })

  it('accepts the right half’s snapshot only after the left half has shrunk', async () => {
    const { stores, left, right, away } = await withoutOne()
    for (let i = 0; i < 50; i++) {
      await write(stores, left, `c${i}`, 'left')
      await write(stores, right, `z${i}`, 'right')
    }
    await stores.pass(1_000)
    const offered = new Set<number>()
    const asked: boolean[] = []
    stores.refusesSnapshot = (message) => {
      if (message.kind === 'snapshot-offer' && message.rangeId === RIGHT) offered.add(message.streamId)
      const isAsked = message.kind === 'snapshot-credit' && offered.has(message.streamId)
      if (isAsked) asked.push(replicaAt(away, left.rangeId)!.descriptor.end === 'm')
      return false
    }
    // Make the right half's offer arrive first.
    const losing = stores.leaderOf(RIGHT)!
    stores.loses = ({ from }) => from === replicaAt(losing, left.rangeId)!.replicaId && offered.size === 0
    stores.rejoin(away.nodeId)
    await untilSplit(stores, left)
    for (const { rangeId } of [left, right]) await untilEqual(stores, rangeId, stores.leaderOf(rangeId)!, away)
    expect(new Set(asked)).toEqual(new Set([true]))
    for (const key of ['b', 'c49', 'y', 'z49']) {
      expect(away.stateStore.get(key)).toEqual(stores.leaderOf(left.rangeId)!.stateStore.get(key))
    }
    expect(away.replicas.counts.snapshotsInstalled).toBe(2)
    expect(away.fatal).toEqual([])
  })
})

describe('a store that skipped a split by snapshot', () => {
  it('gets the right half from a candidate that needs its vote', async () => {
    const { stores, left, right, away } = await withoutOne()
    for (let i = 0; i < 50; i++) await write(stores, left, `c${i}`, 'left')
    await stores.pass(1_000)
    const [one, other] = [...stores.stores.values()].filter((store) => store !== away)
    // Drop the right half's messages until the left half's snapshot is installed.
    const halves = new Set(right.replicas.map(({ replicaId }) => replicaId))
    stores.loses = ({ to }) => halves.has(to)
    stores.rejoin(away.nodeId)
    await stores.until(() => replicaAt(away, left.rangeId)!.descriptor.end === 'm', 'the left half')
    expect(replicaAt(away, RIGHT)).toBeUndefined()
    stores.isolate(other!.nodeId)
    await stores.pass(5_000)
    expect(stores.leaderOf(RIGHT)).toBeUndefined()
    stores.loses = () => false
    await stores.until(() => stores.leaderOf(RIGHT) !== undefined, 'a leader of the right half')
    await untilEqual(stores, RIGHT, one!, away)
    expect(await read(stores, right, 'y')).toBe('y before')
  })
})

describe('a crash', () => {
  it('of all stores before a split is flushed loses nothing', async () => {
    const { stores, range } = await open()
    await split(stores, range)
    await stores.until(() => stores.leaderOf(RIGHT) !== undefined, 'a leader of the right half')
    await untilSplit(stores, range)
    const [left, right] = halvesAt(stores.leaderOf(RIGHT)!, range)
    await write(stores, left!, 'c', 'left')
    await write(stores, right!, 'z', 'right')
    const votes = new Map<NodeId, { term: number; vote: number }>()
    for (const store of stores.stores.values()) {
      expect(store.stateStore.replicas.get(REPLICAS[store.nodeId - 1]!)!.flushedIndex).toBe(0)
      votes.set(store.nodeId, replicaAt(store, RIGHT)!.log.hardState)
    }
    for (const nodeId of [1, 2, 3]) await stores.restart(nodeId)
    for (const { log, nodeId } of stores.stores.values()) {
      const { term, vote } = votes.get(nodeId)!
      expect(log.groups.get(REPLICAS[nodeId - 1]!)!.hardState).toMatchObject({ term, vote })
    }
    const isLed = (): boolean => stores.leaderOf(RIGHT) !== undefined && stores.leaderOf(range.rangeId) !== undefined
    await stores.until(isLed, 'leaders of both halves')
    await untilSplit(stores, range)
    for (const [half, key] of [[left, 'b'] as const, [right, 'y'] as const]) {
      expect(await read(stores, half!, key)).toBe(`${key} before`)
    }
    expect([await read(stores, left!, 'c'), await read(stores, right!, 'z')]).toEqual(['left', 'right'])
  })

  it('after a split is flushed reopens both halves', async () => {
    const { stores, range } = await open({ stateFlushMs: 100 })
    await split(stores, range)
    await untilSplit(stores, range)
    await stores.pass(1_000)
    for (const nodeId of [1, 2, 3]) {
      await stores.restart(nodeId)
      expect(isSplitAt(stores.stores.get(nodeId)!, range)).toBe(true)
    }
  })

  it('before the right half’s log is durable does not quarantine it', async () => {
    for (const nodes of [3, 1]) {
      const stores = await TestStoreCluster.open(nodes, 1, { stateFlushMs: 1e9 })
      await stores.untilLed()
      await stores.pass(1_000)
      const range = stores.descriptors[1]!
      const isLed = (store: TestStore): boolean => replicaAt(store, range.rangeId)!.core.role === 'leader'
      const store = [...stores.stores.values()].find((one) => nodes === 1 || !isLed(one))!
      const command = { ...commandFor(range), replicaIds: REPLICAS.slice(0, nodes) }
      replicaAt(stores.leaderOf(range.rangeId)!, range.rangeId)!.proposeAdmin(command, () => {})
      await stores.until(() => replicaAt(store, RIGHT) !== undefined, 'the right half')
      await stores.clock.run(store.stateStore.flush())
      await stores.restart(store.nodeId)
      const { replicas, fatal } = stores.stores.get(store.nodeId)!
      expect([...replicas.registry.quarantined.keys()]).toEqual([])
      expect(replicas.replica(RIGHT)).toBeDefined()
      await stores.until(() => stores.leaderOf(RIGHT) !== undefined, 'a leader of the right half')
      expect(fatal).toEqual([])
    }
  })
})

it('a store that applies a split after asking for the right half declines the snapshot', async () => {
  const { stores, range, leader } = await open()
  const late = [...stores.stores.values()].find((store) => store !== leader)!
  const { replicaId } = replicaAt(late, range.rangeId)!
  // An offer waits for the size of its range.
  const offers: ((bytes: number) => void)[] = []
  vi.spyOn(leader.stateStore.sizes, 'uncompressedBytes').mockImplementation(
    () => new Promise((resolve) => offers.push(resolve)),
  )
  stores.loses = ({ to }) => to === replicaId && offers.length === 0
  await split(stores, range)
  await untilSplit(stores, range)
  for (const send of offers) send(0)
  await stores.pass(1_000)
  await untilEqual(stores, RIGHT, leader, late)
  expect(stores.snapshotMessages.map(({ kind }) => kind)).not.toContain('snapshot-credit')
})

it('a store without room for a snapshot of the right half declines it after the split', async () => {
  const { stores, range, leader } = await open()
  const late = [...stores.stores.values()].find((store) => store !== leader)!
  const { replicaId } = replicaAt(late, range.rangeId)!
  const hasRoom = vi.spyOn(late.replicas.storeMonitor, 'hasRoomForRanges').mockReturnValue(false)
  // The split arrives after the offer, and before the right half's next heartbeat.
  stores.loses = ({ to }) => (hasRoom.mock.calls.length === 0 ? to === replicaId : to === REPLICAS[late.nodeId - 1])
  await split(stores, range)
  await untilSplit(stores, range)
  stores.loses = () => false
  await untilEqual(stores, RIGHT, leader, late)
  await stores.pass(6_000)
  expect(stores.snapshotMessages).toMatchObject([{ kind: 'snapshot-offer' }, { outcome: 'unwanted' }])
})

describe('after damage to the log that could not be traced to a range', () => {
  it('a later split gives every store a working right half', async () => {
    const { stores, range } = await open()
    for (const { log } of stores.stores.values()) Object.assign(log, { hasUnattributedDamage: true })
    await split(stores, range)
    await untilSplit(stores, range)
  })

  it.each([
    [1, 'opens'],
    [3, 'is quarantined'],
  ])('a right half without a log and with %i voters %s', async (nodes, outcome) => {
    const stores = await TestStoreCluster.open(nodes, 1)
    const { log, stateStore, replicas } = stores.stores.get(1)!
    Object.assign(log, { hasUnattributedDamage: true })
    const range = stores.descriptors[1]!
    await stores.clock.run(replicas.lifecycle.destroy(replicas.replica(range.rangeId)!.state))
    const members = range.replicas.map((member, i) => ({ ...member, replicaId: REPLICAS[i]! }))
    const descriptor = { ...range, rangeId: RIGHT, replicas: members }
    const created = stateStore.replicaRecords.create([{ replicaId: REPLICAS[0]!, descriptor, applied: SPLIT_BASE }])
    const [half] = await stores.clock.run(created)
    expect(replicas.lifecycle.open(half!) ? 'opens' : 'is quarantined').toBe(outcome)
  })
})
