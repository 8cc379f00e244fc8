import { sleep } from '@cordillera/base'
import type { Descriptor, ReplicaChange } from '@cordillera/ranges'
import type { SnapshotMessage } from '@cordillera/rpc'
import { describe, expect, it, vi } from 'vitest'
import type { Replica } from '../replica.js'
import { defaultStoreLimits } from '../store/store-monitor.js'
import { keyIn, readOf, type TestStore, TestStoreCluster, writeOf } from '../testing/test-store-cluster.js'

const limits = { retainedEntriesMax: 20, stateFlushMs: 300 }

async function open(spares = 0): Promise<{ stores: TestStoreCluster; range: Descriptor; leader: TestStore }> {
  const stores = await TestStoreCluster.open(3, 2, limits, spares)
  await stores.untilLed()
  const range = stores.descriptors[1]!
  return { stores, range, leader: stores.leaderOf(range.rangeId)! }
}

function replicaAt({ replicas }: TestStore, { rangeId }: Descriptor): Replica {
  return replicas.replica(rangeId)!
}

async function write(stores: TestStoreCluster, range: Descriptor, count: number, name = 'k'): Promise<void> {
  for (let i = 0; i < count; i++) {
    const reply = await stores.execute(writeOf(range, keyIn(range, `${name}${i}`), `${name} ${i}`))
    expect(reply.kind).toBe('written')
  }
}

function values(store: TestStore, range: Descriptor, count: number, name = 'k'): string[] {
  return Array.from({ length: count }, (_, i) => {
    const found = store.stateStore.get(keyIn(range, `${name}${i}`))
    return found === undefined ? '' : `${Buffer.from(found.value)}@${found.version}`
  })
}

async function untilEqual(
  stores: TestStoreCluster,
  range: Descriptor,
  one: TestStore,
  other: TestStore,
): Promise<void> {
  await stores.until(() => {
    const [a, b] = [replicaAt(one, range)?.state, replicaAt(other, range)?.state]
    return a !== undefined && a.appliedIndex === b?.appliedIndex
  }, 'equal applied indexes')
}

/** Retries, because a learner can be promoted only after it has replied. */
async function propose(stores: TestStoreCluster, range: Descriptor, ...changes: ReplicaChange[]): Promise<void> {
  const refusals = new Set<string>()
  await stores.until(
    () => {
      const result = replicaAt(stores.leaderOf(range.rangeId)!, range).proposeChanges(changes)
      if (result.kind === 'refused') refusals.add(result.reason)
      return result.kind === 'proposed'
    },
    `the proposal of ${JSON.stringify(changes)}, refused: ${[...refusals]}`,
  )
}

/** Isolates a follower until the entries that it needs are compacted. */
async function withLaggingFollower(): Promise<{
  stores: TestStoreCluster
  range: Descriptor
  leader: TestStore
  lagging: TestStore
}> {
  const { stores, range, leader } = await open()
  await write(stores, range, 3)
  const lagging = [...stores.stores.values()].find((store) => store !== leader)!
  stores.isolate(lagging.nodeId)
  await write(stores, range, 60)
  await stores.pass(1_000)
  return { stores, range, leader, lagging }
}

it('a persisted descriptor returns after a crash, without a flush or a peer', async () => {
  const stores = await TestStoreCluster.open(3, 2, {}, 1)
  await stores.untilLed()
  const range = stores.descriptors[1]!
  const nodeId = stores.leaderOf(range.rangeId)!.nodeId === 1 ? 2 : 1
  const follower = () => replicaAt(stores.stores.get(nodeId)!, range)
  await propose(stores, range, { kind: 'add-learner', replicaId: 100, nodeId: 4 })
  await stores.until(() => follower().descriptor.replicas.length === 4, 'the change')
  stores.loses = () => true
  await stores.clock.run(follower().persistDescriptor())
  expect(follower().shared.stateStore.stats.flushes).toBe(0)
  await stores.restart(nodeId)
  await stores.until(() => follower().descriptor.replicas.length === 4, 'the replay')
})

describe('a lagging follower', () => {
  it('does not pin the log beyond the limits, and gets a snapshot when it returns', async () => {
    const { stores, range, leader, lagging } = await withLaggingFollower()
    for (const store of [leader, ...[...stores.stores.values()].filter((one) => one !== lagging)]) {
      const { log } = replicaAt(store, range)
      expect(log.lastIndex - log.compactedIndex).toBeLessThanOrEqual(limits.retainedEntriesMax)
    }
    const { lastIndex } = replicaAt(lagging, range).core
    expect(replicaAt(leader, range).log.compactedIndex).toBeGreaterThan(lastIndex)
    stores.rejoin(lagging.nodeId)
    await write(stores, range, 5, 'later')
    await untilEqual(stores, range, leader, lagging)
    expect(values(lagging, range, 60)).toEqual(values(leader, range, 60))
    expect(values(lagging, range, 5, 'later')).toEqual(values(leader, range, 5, 'later'))
    expect([leader.replicas.counts.snapshotsSent, lagging.replicas.counts.snapshotsInstalled]).toEqual([1, 1])
    expect([leader.fatal, lagging.fatal]).toEqual([[], []])
  })

  it('catches up from the log while it is within the limits', async () => {
    const { stores, range, leader } = await open()
    const lagging = [...stores.stores.values()].find((store) => store !== leader)!
    stores.isolate(lagging.nodeId)
    await write(stores, range, limits.retainedEntriesMax - 5)
    await stores.pass(1_000)
    stores.rejoin(lagging.nodeId)
    await untilEqual(stores, range, leader, lagging)
    expect(lagging.replicas.counts.snapshotsInstalled).toBe(0)
  })

  it('may fall further behind while it is connected', async () => {
    const stores = await TestStoreCluster.open(3, 1, { retainedBytesMax: 100, stateFlushMs: 300 })
    await stores.untilLed()
    const range = stores.descriptors[1]!
    const leader = stores.leaderOf(range.rangeId)!
    const lagging = [...stores.stores.values()].find((store) => store !== leader)!
    const { replicaId, core } = replicaAt(lagging, range)
    stores.loses = ({ kind, to }) => kind === 'append-request' && to === replicaId
    await write(stores, range, 20)
    await stores.pass(1_000)
    expect(replicaAt(leader, range).log.compactedIndex).toBeLessThanOrEqual(core.lastIndex)
    stores.isolate(lagging.nodeId)
    await write(stores, range, 1)
    await stores.pass(1_000)
    expect(replicaAt(leader, range).log.compactedIndex).toBeGreaterThan(core.lastIndex)
  })

  it('waits for its snapshot until the disk has room for the whole range', async () => {
    const { stores, range, leader, lagging } = await withLaggingFollower()
    const { diskReserveBytes } = defaultStoreLimits
    lagging.replicas.storeMonitor.onFreeBytes(diskReserveBytes + 100)
    stores.rejoin(lagging.nodeId)
    const isOffer = ({ kind }: SnapshotMessage): boolean => kind === 'snapshot-offer'
    await stores.until(() => stores.snapshotMessages.filter(isOffer).length > 2, 'three offers')
    expect(stores.snapshotMessages.some(({ kind }) => kind === 'snapshot-chunk')).toBe(false)
    expect(lagging.replicas.storeMonitor.report.space).toBe('ample')
    lagging.replicas.storeMonitor.onFreeBytes(2 * diskReserveBytes)
    await untilEqual(stores, range, leader, lagging)
  })

  it.each([
    ['open', 'EMFILE'],
    ['write', 'ENOSPC'],
    ['sync', 'EIO'],
  ] as const)('gets another snapshot if the %s of the staged file fails with %s', async (operation, code) => {
    const { stores, range, leader, lagging } = await withLaggingFollower()
    lagging.disk.fail({ operation, code, name: `staged-snapshot-${replicaAt(lagging, range).replicaId}` })
    stores.rejoin(lagging.nodeId)
    await untilEqual(stores, range, leader, lagging)
    expect(stores.snapshotMessages).toContainEqual(expect.objectContaining({ outcome: 'failed' }))
    expect(lagging.fatal).toEqual([])
    await stores.until(() => !lagging.disk.names().some((name) => name.startsWith('staged')), 'the removal')
  })

  it('is quarantined if its staged snapshot is unreadable, also after a restart', async () => {
    const { stores, range, lagging } = await withLaggingFollower()
    const name = `staged-snapshot-${replicaAt(lagging, range).replicaId}`
    const reason = () => stores.stores.get(lagging.nodeId)!.replicas.registry.quarantined.get(range.rangeId)?.reason
    lagging.disk.fail({ operation: 'read', code: 'EIO', name })
    stores.rejoin(lagging.nodeId)
    await stores.until(() => reason() === 'state-damaged' && !lagging.disk.names().includes(name), 'the quarantine')
    expect([lagging.fatal, lagging.replicas.size]).toEqual([[], 2])
    await stores.clock.run(lagging.disk.syncDirectory())
    await stores.restart(lagging.nodeId)
    expect(reason()).toBe('state-damaged')
  })

  it('gives a snapshot up when the disk runs short', async () => {
    const { stores, lagging } = await withLaggingFollower()
    stores.rejoin(lagging.nodeId)
    await stores.until(() => stores.snapshotMessages.some(({ kind }) => kind === 'snapshot-credit'), 'a credit')
    lagging.replicas.storeMonitor.onFreeBytes(defaultStoreLimits.diskReserveBytes - 1)
    await stores.until(() => stores.snapshotMessages.some(({ kind }) => kind === 'snapshot-ended'), 'the end')
    expect(lagging.replicas.counts.snapshotsInstalled).toBe(0)
  })

  it('restarts a snapshot that a lost link interrupted', async () => {
    const { stores, range, leader, lagging } = await withLaggingFollower()
    stores.rejoin(lagging.nodeId)
    const isChunk = ({ kind }: SnapshotMessage): boolean => kind === 'snapshot-chunk'
    for (let times = 1; times <= 3; times++) {
      const before = stores.snapshotMessages.length
      await stores.until(() => stores.snapshotMessages.slice(before).some(isChunk), 'a chunk')
      stores.isolate(lagging.nodeId)
      await stores.pass(50)
      expect(lagging.replicas.counts.snapshotsInstalled).toBe(0)
      stores.rejoin(lagging.nodeId)
    }
    await untilEqual(stores, range, leader, lagging)
    expect(lagging.replicas.counts.snapshotsInstalled).toBe(1)
    expect(values(lagging, range, 60)).toEqual(values(leader, range, 60))
  })

  it('is sent only two chunks that it has not staged', async () => {
    const { stores, range, leader, lagging } = await withLaggingFollower()
    for (const name of 'abcd') await stores.execute(writeOf(range, keyIn(range, name), name.repeat(300_000)))
    const { background } = lagging.stateStore
    const pay = background.pay.bind(background)
    const stalled = sleep(stores.clock, 10_000)
    vi.spyOn(background, 'pay').mockImplementation((...work) => stalled.then(() => pay(...work)))
    const countChunks = (): number => stores.snapshotMessages.filter(({ kind }) => kind === 'snapshot-chunk').length
    stores.rejoin(lagging.nodeId)
    await stores.pass(9_000)
    expect(countChunks()).toBe(2)
    await untilEqual(stores, range, leader, lagging)
    expect(countChunks()).toBeGreaterThan(2)
  })

  it('gets few offers while its disk is full, and the snapshot once the range fits', async () => {
    const { stores, range, leader, lagging } = await withLaggingFollower()
    const size = vi.spyOn(leader.stateStore.sizes, 'uncompressedBytes').mockResolvedValue(1e12)
    vi.spyOn(lagging.replicas.storeMonitor, 'hasRoomForRanges').mockImplementation((bytes) => bytes < 1e12)
    const warn = vi.spyOn(lagging.replicas.replica(range.rangeId)!.shared.logger, 'warn')
    stores.snapshotMessages.length = 0
    stores.rejoin(lagging.nodeId)
    await stores.pass(19_000)
    expect(stores.snapshotMessages.map(({ kind }) => kind)).toEqual(Array(4).fill('snapshot-offer'))
    expect(warn.mock.calls.filter(([event]) => event === 'snapshots-wait-for-disk-space')).toHaveLength(1)
    size.mockRestore()
    await untilEqual(stores, range, leader, lagging)
  })

  it('resends credits and the final reply if the link was full', async () => {
    const { stores, range, leader, lagging } = await withLaggingFollower()
    const refused = new Map<string, number>()
    stores.refusesSnapshot = ({ kind }) => {
      const times = (refused.get(kind) ?? 0) + 1
      refused.set(kind, times)
      return kind !== 'snapshot-offer' && times % 2 === 1
    }
    stores.rejoin(lagging.nodeId)
    await untilEqual(stores, range, leader, lagging)
    expect(lagging.replicas.counts.snapshotsInstalled).toBe(1)
    await stores.until(() => leader.replicas.counts.snapshotsSent === 1, 'the final reply')
    expect([...refused.keys()].sort()).toEqual([
      'snapshot-chunk',
      'snapshot-credit',
      'snapshot-ended',
      'snapshot-offer',
    ])
  })

  it('receives its snapshot at the rate limit without timing out', async () => {
    const { stores, range, leader, lagging } = await withLaggingFollower()
    const isChunk = ({ kind }: SnapshotMessage): boolean => kind === 'snapshot-chunk'
    stores.snapshotMessages.length = 0
    // An earlier chunk takes 100 s, which is longer than either side's timeout.
    leader.replicas.snapshotRate.bytesPerSec = 1_000
    leader.replicas.snapshotRate.claim(100_000, stores.clock.now())
    stores.rejoin(lagging.nodeId)
    await stores.pass(50_000)
    await stores.pass(45_000)
    expect(stores.snapshotMessages.some(isChunk)).toBe(false)
    await stores.until(() => lagging.replicas.counts.snapshotsInstalled > 0, 'the snapshot')
    const credited = stores.snapshotMessages.filter(({ kind }) => kind === 'snapshot-credit')
    const ended = stores.snapshotMessages.filter(
      ({ kind }) => kind === 'snapshot-cancelled' || kind === 'snapshot-ended',
    )
    expect([ended.length, new Set(credited.map(({ streamId }) => streamId)).size]).toEqual([1, 1])
    await untilEqual(stores, range, leader, lagging)
  })

  it('waits for a sender that needs long to verify its tables, but not for a stalled one', async () => {
    const { stores, range, leader, lagging } = await withLaggingFollower()
    const { snapshots } = leader.stateStore
    const open = snapshots.open.bind(snapshots)
    let attempts = 0
    snapshots.open = async (replica) => {
      await sleep(stores.clock, ++attempts <= 2 ? 3_600_000 : 100_000)
      return open(replica)
    }
    stores.rejoin(lagging.nodeId)
    for (let minutes = 0; minutes < 6; minutes++) await stores.pass(60_000)
    expect([attempts, lagging.replicas.counts.snapshotsInstalled]).toEqual([3, 1])
    await untilEqual(stores, range, leader, lagging)
  })

  it('needs only one snapshot if the sender flushes while opening it', async () => {
    const { stores, range, leader, lagging } = await withLaggingFollower()
    const open = leader.stateStore.snapshots.open.bind(leader.stateStore.snapshots)
    leader.stateStore.snapshots.open = async (replica) => {
      const snapshot = await open(replica)
      await write(stores, range, 60, 'l')
      await stores.pass(1_000)
      return snapshot
    }
    stores.rejoin(lagging.nodeId)
    await untilEqual(stores, range, leader, lagging)
    expect(lagging.replicas.counts.snapshotsInstalled).toBe(1)
    expect(replicaAt(leader, range).state.flushedIndex).toBeGreaterThan(60)
  })

  it('needs only one snapshot, however much is written during the transfer', async () => {
    const { stores, range, leader, lagging } = await withLaggingFollower()
    const { log, state } = replicaAt(leader, range)
    let isHeld = false
    stores.refusesSnapshot = ({ kind }) => (isHeld ||= kind === 'snapshot-chunk')
    stores.rejoin(lagging.nodeId)
    await stores.until(() => isHeld, 'the first chunk')
    const snapshotIndex = state.appliedIndex
    await write(stores, range, 10 * limits.retainedEntriesMax, 'later')
    await stores.until(() => state.flushedIndex === log.lastIndex, 'a flush')
    expect(lagging.replicas.counts.snapshotsInstalled).toBe(0)
    expect(log.compactedIndex).toBe(snapshotIndex)
    stores.refusesSnapshot = () => false
    await untilEqual(stores, range, leader, lagging)
    expect(lagging.replicas.counts.snapshotsInstalled).toBe(1)
  })

  it('restarts its log after the installed snapshot', async () => {
    // The storage tests cover crashes during the installation.
    const { stores, range, leader, lagging } = await withLaggingFollower()
    const { replicaId } = replicaAt(lagging, range)
    stores.rejoin(lagging.nodeId)
    await stores.until(() => lagging.replicas.counts.snapshotsInstalled > 0, 'the snapshot')
    const { log, state } = replicaAt(lagging, range)
    expect(log.compactedIndex).toBe(state.flushedIndex)
    expect(log.termAt(state.flushedIndex)).toBe(state.appliedTerm)
    expect(lagging.log.groups.get(replicaId)).toBe(log)
    await untilEqual(stores, range, leader, lagging)
  })

  it('drops a stream that the sender does not know, and a snapshot with nothing new', async () => {
    const { stores, range, leader, lagging } = await withLaggingFollower()
    stores.rejoin(lagging.nodeId)
    await untilEqual(stores, range, leader, lagging)
    const from = leader.nodeId
    const [a, b] = [replicaAt(leader, range).replicaId, replicaAt(lagging, range).replicaId]
    const offer = {
      kind: 'snapshot-offer',
      isRepair: false,
      streamId: 99,
      rangeId: range.rangeId,
      from: a,
      to: b,
      span: range,
      bytes: 0,
    } as const
    stores.snapshotMessages.length = 0
    lagging.replicas.dispatcher.onSnapshot(from, offer)
    // The leader does not know this stream, and cancels it at the first credit.
    await stores.until(
      () => stores.snapshotMessages.some(({ kind }) => kind === 'snapshot-cancelled'),
      'the end of a stream that the sender does not know',
    )
    const snapshot = await stores.clock.run(leader.stateStore.snapshots.open(replicaAt(leader, range).state))
    const head = (await stores.clock.run(snapshot.next()))!
    // Keep the leader from cancelling the second stream.
    stores.refusesSnapshot = ({ kind }) => kind === 'snapshot-cancelled'
    lagging.replicas.dispatcher.onSnapshot(from, { ...offer, streamId: 100 })
    lagging.replicas.dispatcher.onSnapshot(from, { kind: 'snapshot-chunk', streamId: 100, chunk: head })
    await stores.until(
      () => stores.snapshotMessages.some((each) => each.kind === 'snapshot-ended' && each.outcome === 'unwanted'),
      'a refusal',
    )
    await snapshot.close()
  })
})

describe('an oversized log', () => {
  it('drops all flushed entries of the groups that pin it', async () => {
    const { stores, range, leader } = await open()
    const lagging = [...stores.stores.values()].find((store) => store !== leader)!
    stores.isolate(lagging.nodeId)
    await write(stores, range, 10)
    await stores.pass(1_000)
    const { log, replicaId, state } = replicaAt(leader, range)
    expect(log.lastIndex - log.compactedIndex).toBeGreaterThanOrEqual(10)
    leader.replicas.retention.onLogBytesMax([replicaId])
    await stores.until(() => log.compactedIndex === state.flushedIndex && state.flushedIndex > 0, 'the compaction')
    stores.rejoin(lagging.nodeId)
    await untilEqual(stores, range, leader, lagging)
    expect(lagging.replicas.counts.snapshotsInstalled).toBe(1)
  })
})

describe('a new replica', () => {
  it('starts as a learner from a snapshot, then replaces a voter', async () => {
    const { stores, range, leader } = await open(1)
    await write(stores, range, 5)
    const spare = stores.stores.get(4)!
    const leaving = [...stores.stores.values()].find((store) => store !== leader && store !== spare)!
    const old = replicaAt(leaving, range)
    await propose(stores, range, { kind: 'add-learner', replicaId: 100, nodeId: 4 })
    await stores.until(() => replicaAt(spare, range) !== undefined, 'the learner')
    await untilEqual(stores, range, leader, spare)
    expect(values(spare, range, 5)).toEqual(values(leader, range, 5))
    expect(replicaAt(spare, range).core.configuration.learners).toEqual([100])
    await propose(
      stores,
      range,
      { kind: 'promote', replicaId: 100, nodeId: 4 },
      { kind: 'remove', replicaId: old.replicaId, nodeId: leaving.nodeId },
    )
    const { core } = replicaAt(leader, range)
    await stores.until(
      () => core.configuration.voters.includes(100) && core.configuration.outgoing.length === 0,
      'the swap',
    )
    const { descriptor } = replicaAt(leader, range)
    expect(descriptor.replicas.map(({ nodeId, type }) => `${nodeId} ${type}`).sort()).toEqual(
      [1, 2, 3, 4].filter((nodeId) => nodeId !== leaving.nodeId).map((nodeId) => `${nodeId} voter`),
    )
    expect(descriptor.epoch).toEqual({ version: 1, confVersion: 4 })
    await write(stores, range, 5, 'after')
    await untilEqual(stores, range, leader, spare)
    await stores.clock.run(leaving.replicas.lifecycle.destroy(old.state))
    expect([replicaAt(leaving, range), leaving.log.groups.get(old.replicaId)]).toEqual([undefined, undefined])
    expect(leaving.stateStore.replicaRecords.mayCreate(old.replicaId)).toBe(false)
    // Destroying it again does nothing.
    await stores.clock.run(leaving.replicas.lifecycle.destroy(old.state))
    expect([...leaving.fatal, ...leader.fatal, ...spare.fatal]).toEqual([])
  })

  it('counts as being copied while its snapshot gets further than before', async () => {
    const { stores, range, leader } = await open(1)
    for (let i = 0; i < 16; i++) await stores.execute(writeOf(range, keyIn(range, `k${i}`), 'x'.repeat(300_000)))
    // A busy receiver stages a chunk only now and then, although the link has room.
    const { background } = stores.stores.get(4)!.stateStore
    const pay = background.pay.bind(background)
    vi.spyOn(background, 'pay').mockImplementation((...args) => sleep(stores.clock, 3_000).then(() => pay(...args)))
    const isCopying = () => leader.replicas.isCopying(replicaAt(leader, range))
    await propose(stores, range, { kind: 'add-learner', replicaId: 100, nodeId: 4 })
    await stores.pass(11_000)
    expect(isCopying()).toBe(true)
    const sentTo = (node: number) => leader.replicas.snapshotBytesSent(replicaAt(leader, range), node)
    expect([sentTo(4), sentTo(3)]).toEqual([leader.replicas.counts.snapshotBytesSent, undefined])

    stores.isolate(4)
    stores.rejoin(4)
    const sentBefore = leader.replicas.counts.snapshotBytesSent
    await stores.until(() => leader.replicas.counts.snapshotBytesSent > sentBefore, 'the second attempt')
    await stores.pass(1_000)
    expect(isCopying()).toBe(false)
    await stores.until(isCopying, 'a chunk that the first attempt did not send')
  })

  it('counts as being copied while it is installed, or queued behind another snapshot', async () => {
    const { stores, range } = await open(1)
    const { stateStore } = stores.stores.get(4)!
    const install = stateStore.snapshots.install.bind(stateStore.snapshots)
    vi.spyOn(stateStore.snapshots, 'install').mockImplementationOnce((...args) =>
      sleep(stores.clock, 60_000).then(() => install(...args)),
    )
    const ranges = [range, stores.descriptors[0]!]
    for (const [i, one] of ranges.entries())
      await propose(stores, one, { kind: 'add-learner', replicaId: 100 + i, nodeId: 4 })
    await stores.pass(10_000)
    for (let second = 0; second < 30; second++) {
      await stores.pass(1_000)
      for (const one of ranges) {
        const leader = stores.leaderOf(one.rangeId)!
        expect(leader.replicas.isCopying(replicaAt(leader, one))).toBe(true)
      }
    }
    await stores.pass(30_000)
    expect(stateStore.replicas.size).toBe(2)
  })

  it('stops counting as being copied if it keeps restarting at the rate limit', async () => {
    const { stores, range, leader } = await open(1)
    leader.replicas.snapshotRate.bytesPerSec = 1_000
    leader.replicas.snapshotRate.claim(1_000_000, stores.clock.now())
    await propose(stores, range, { kind: 'add-learner', replicaId: 100, nodeId: 4 })
    const answers: boolean[] = []
    for (let attempt = 0; attempt < 5; attempt++) {
      await stores.pass(10_000)
      answers.push(leader.replicas.isCopying(replicaAt(leader, range)))
      stores.isolate(4)
      stores.rejoin(4)
    }
    expect(answers).toEqual([true, true, true, false, false])
  })

  it('never reuses an id or joins a store that has an active replica of its range', async () => {
    const { stores, range, leader } = await open()
    const other = [...stores.stores.values()].find((store) => store !== leader)!
    const old = replicaAt(other, range)
    await propose(stores, range, { kind: 'add-learner', replicaId: 100, nodeId: other.nodeId })
    await stores.pass(3_000)
    expect(replicaAt(other, range)).toBe(old)
    expect(other.stateStore.replicas.has(100)).toBe(false)
    await propose(stores, range, { kind: 'remove', replicaId: 100, nodeId: other.nodeId })
    await stores.pass(1_000)
    await stores.clock.run(other.replicas.lifecycle.destroy(old.state))
    // The leader still sends to the destroyed voter. That must not recreate it.
    await stores.pass(3_000)
    expect(replicaAt(other, range)).toBeUndefined()
    await write(stores, range, 3)
  })

  it('replaces a quarantined replica on the same node', async () => {
    const { stores, range, leader } = await open()
    await write(stores, range, 5)
    const damaged = [...stores.stores.values()].find((store) => store !== leader)!
    const old = replicaAt(damaged, range)
    damaged.replicas.quarantine.onLogDamaged(old, new Error('rot') as never)
    await propose(stores, range, { kind: 'add-learner', replicaId: 100, nodeId: damaged.nodeId })
    await stores.until(() => replicaAt(damaged, range)?.replicaId === 100, 'the successor')
    await untilEqual(stores, range, leader, damaged)
    expect(damaged.replicas.registry.quarantined.size).toBe(0)
    expect(damaged.stateStore.replicaRecords.mayCreate(old.replicaId)).toBe(false)
    expect(values(damaged, range, 5)).toEqual(values(leader, range, 5))
  })
})

describe('a follower', () => {
  it('serves follower reads once it has applied the leader’s index', async () => {
    const { stores, range, leader } = await open()
    const follower = [...stores.stores.values()].find((store) => store !== leader)!
    const ask = (at = 0): unknown[] => {
      const replies: unknown[] = []
      const read = readOf(range, keyIn(range, 'k0'), at)
      follower.replicas.execute({ ...read, byFollower: true } as typeof read, (reply) => replies.push(reply))
      return replies
    }
    await write(stores, range, 1)
    const [first, second] = [ask(), ask()]
    const messages = stores.snapshotMessages.length
    await stores.until(() => first.length + second.length === 2, 'two answers')
    expect(first).toMatchObject([{ kind: 'values', values: [{ value: Buffer.from('k 0') }] }])
    expect(second).toEqual(first)
    expect(stores.snapshotMessages.length).toBe(messages)
    const plain: unknown[] = []
    follower.replicas.execute(readOf(range, keyIn(range, 'k0')), (reply) => plain.push(reply))
    expect(plain).toMatchObject([{ kind: 'refused', reason: 'not-leader', leader: leader.nodeId }])
  })

  it('raises the leader’s max read timestamp with a read at a timestamp', async () => {
    const { stores, range, leader } = await open()
    const follower = [...stores.stores.values()].find((store) => store !== leader)!
    await write(stores, range, 1)
    const at = stores.oracle.next + 20
    const replies: unknown[] = []
    const read = readOf(range, keyIn(range, 'k0'), at)
    follower.replicas.execute({ ...read, byFollower: true } as typeof read, (reply) => replies.push(reply))
    await stores.until(() => replies.length > 0, 'an answer')
    expect(replies).toMatchObject([{ kind: 'values' }])
    const written = await stores.execute(writeOf(range, keyIn(range, 'k0'), 'above'))
    if (written.kind !== 'written') throw new Error(`a write was ${written.kind}`)
    expect(written.outcomes[0]).toBeGreaterThan(at)
  })

  it('refuses follower reads if the leader is unreachable', async () => {
    const { stores, range, leader } = await open()
    const follower = [...stores.stores.values()].find((store) => store !== leader)!
    stores.isolate(leader.nodeId)
    const replies: { readonly kind: string }[] = []
    const read = readOf(range, keyIn(range, 'k0'))
    follower.replicas.execute({ ...read, byFollower: true } as typeof read, (reply) => replies.push(reply))
    await stores.until(() => replies.length > 0, 'an answer')
    expect(replies).toMatchObject([{ kind: 'refused', reason: 'not-leader' }])
    expect(replicaAt(follower, range).isIdle).toBe(true)
  })
})
