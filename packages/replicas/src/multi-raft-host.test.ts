import { CordilleraError } from '@cordillera/base'
import { SafePoint, WriteBlockBuilder } from '@cordillera/ranges'
import type { RangeReply } from '@cordillera/rpc'
import { describe, expect, it, vi } from 'vitest'
import { CAMPAIGNS_MAX } from './campaign-limiter.js'
import { keyIn, readOf, TestStoreCluster, writeOf } from './testing/test-store-cluster.js'

function textOf(reply: RangeReply): string | undefined {
  if (reply.kind !== 'values') throw new Error(`a ${reply.kind} reply`)
  const value = reply.values[0]
  return value && new TextDecoder().decode(value.value)
}

describe('Replicas', () => {
  it('shares log syncs between groups', async () => {
    const stores = await TestStoreCluster.open(3, 16)
    await stores.untilLed()
    const before = [...stores.stores.values()].map(({ log }) => log.stats.syncs)
    const replies: RangeReply[] = []
    const rounds = 20
    for (let round = 0; round < rounds; round++) {
      for (const descriptor of stores.descriptors) {
        const leader = stores.leaderOf(descriptor.rangeId)!
        leader.replicas.execute(writeOf(descriptor, keyIn(descriptor, `k${round}`), 'v'), (reply) =>
          replies.push(reply),
        )
      }
      await stores.until(() => replies.length === (round + 1) * stores.descriptors.length, 'all answers')
    }
    expect(replies.every(({ kind }) => kind === 'written')).toBe(true)
    const batches = rounds * stores.descriptors.length
    for (const [i, { log, fatal }] of [...stores.stores.values()].entries()) {
      // Every store appended a batch of each of the 17 groups in each round.
      expect(log.stats.entries).toBeGreaterThanOrEqual(batches)
      expect(log.stats.syncs - before[i]!).toBeLessThan(batches / 2)
      expect(fatal).toEqual([])
    }
  })

  it('answers a write after it is on a majority, and reads it back at the leader', async () => {
    const stores = await TestStoreCluster.open(3, 2)
    await stores.untilLed()
    const descriptor = stores.descriptors[1]!
    const reply = await stores.execute(writeOf(descriptor, descriptor.start, 'one'))
    expect(reply.kind).toBe('written')
    const holders = [...stores.stores.values()].filter(({ replicas }) => {
      const { core } = replicas.replica(descriptor.rangeId)!
      return core.durableIndex >= 2
    })
    expect(holders.length).toBeGreaterThanOrEqual(2)
    expect(textOf(await stores.execute(readOf(descriptor, descriptor.start)))).toBe('one')
    expect(textOf(await stores.execute(readOf(descriptor, `${descriptor.start}x`)))).toBeUndefined()
  })

  it('refuses at a follower and names the leader', async () => {
    const stores = await TestStoreCluster.open(3, 1)
    await stores.untilLed()
    const descriptor = stores.descriptors[1]!
    const leader = stores.leaderOf(descriptor.rangeId)!
    const follower = [...stores.stores.values()].find((store) => store !== leader)!
    await stores.until(() => follower.replicas.replica(descriptor.rangeId)!.core.leader !== 0, 'the follower knows')
    const replies: RangeReply[] = []
    follower.replicas.execute(writeOf(descriptor, descriptor.start, 'x'), (reply) => replies.push(reply))
    follower.replicas.execute(readOf({ ...descriptor, rangeId: 99 }, 'a'), (reply) => replies.push(reply))
    expect(replies).toMatchObject([
      { kind: 'refused', reason: 'not-leader', leader: leader.nodeId },
      { kind: 'refused', reason: 'no-range' },
    ])
  })

  it('quiesces when idle, and wakes on a write or a lost link', async () => {
    const stores = await TestStoreCluster.open(3, 8)
    await stores.untilLed()
    const user = stores.descriptors.slice(1).map(({ rangeId }) => rangeId)
    const quiescent = (): number =>
      [...stores.stores.values()].reduce((sum, { replicas }) => {
        return sum + user.filter((rangeId) => replicas.replica(rangeId)!.core.quiescent).length
      }, 0)
    await stores.until(() => quiescent() === 3 * user.length, 'quiescence')
    const { messages } = stores
    await stores.pass(10_000)
    // The system range stays awake: two heartbeats and two replies every 300 ms.
    expect(stores.messages - messages).toBeLessThan((10_000 / 300 + 2) * 4)

    const descriptor = stores.descriptors[3]!
    expect((await stores.execute(writeOf(descriptor, descriptor.start, 'x'))).kind).toBe('written')
    await stores.until(() => quiescent() === 3 * user.length, 'quiescence')

    const gone = stores.leaderOf(descriptor.rangeId)!
    stores.cutOff.add(gone.nodeId)
    for (const store of stores.stores.values()) {
      for (const other of stores.stores.keys()) {
        if (other !== store.nodeId && (store === gone || other === gone.nodeId))
          store.replicas.dispatcher.onLinkDown(other)
      }
    }
    await stores.untilLed()
    expect(stores.leaderOf(descriptor.rangeId)).not.toBe(gone)
    expect(textOf(await stores.execute(readOf(descriptor, descriptor.start)))).toBe('x')
  })

  it('does not wait for an election timeout when the leader’s process is gone', async () => {
    const stores = await TestStoreCluster.open(3, 1)
    await stores.untilLed()
    await stores.pass(2_000)
    const { rangeId } = stores.descriptors[1]!
    const gone = stores.leaderOf(rangeId)!
    stores.cutOff.add(gone.nodeId)
    for (const store of stores.stores.values()) if (store !== gone) store.replicas.dispatcher.onNodeGone(gone.nodeId)
    const before = stores.clock.now()
    await stores.until(() => stores.leaderOf(rangeId) !== undefined, 'a new leader')
    expect(stores.clock.now() - before).toBeLessThan(1_000)
  })

  it('answers "lost" to a write that another leader’s entry replaced, and applies it nowhere', async () => {
    const stores = await TestStoreCluster.open(3, 1)
    await stores.untilLed()
    const descriptor = stores.descriptors[1]!
    const former = stores.leaderOf(descriptor.rangeId)!
    stores.cutOff.add(former.nodeId)
    const replies: RangeReply[] = []
    former.replicas.execute(writeOf(descriptor, descriptor.start, 'never'), (reply) => replies.push(reply))
    await stores.untilLed()
    expect((await stores.execute(writeOf(descriptor, descriptor.start, 'later'))).kind).toBe('written')
    expect(replies).toEqual([])
    stores.cutOff.clear()
    await stores.until(() => replies.length > 0, 'an answer')
    expect(replies).toMatchObject([{ kind: 'refused', reason: 'lost' }])
    expect(textOf(await stores.execute(readOf(descriptor, descriptor.start)))).toBe('later')
  })

  it('stops at a failed fsync, acknowledges nothing, and reports it once', async () => {
    const stores = await TestStoreCluster.open(1, 4)
    await stores.untilLed()
    const { disk, fatal, replicas } = stores.stores.get(1)!
    disk.fail({ operation: 'sync', code: 'EIO' })
    const replies: RangeReply[] = []
    for (const descriptor of stores.descriptors) {
      replicas.execute(writeOf(descriptor, keyIn(descriptor, 'a'), 'x'), (reply) => replies.push(reply))
    }
    await stores.until(() => fatal.length > 0, 'the store stops')
    await stores.pass(1_000)
    expect(fatal).toHaveLength(1)
    expect(fatal[0]).toMatchObject({ code: 'DISK_FAILED' })
    expect(replies.map(({ kind }) => kind)).toEqual(stores.descriptors.map(() => 'unknown'))
  })

  it('stops without an unhandled rejection if the log fails during a flush', async () => {
    const stores = await TestStoreCluster.open(1, 1, { stateFlushBytes: 1 })
    await stores.untilLed()
    const { disk, fatal, stateStore, replicas } = stores.stores.get(1)!
    const descriptor = stores.descriptors[1]!
    const flush = stateStore.flush.bind(stateStore)
    stateStore.flush = async () => {
      const flushed = await flush()
      disk.fail({ operation: 'sync', code: 'EIO' })
      replicas.execute(writeOf(descriptor, keyIn(descriptor, 'a'), 'x'), () => {})
      while (fatal.length === 0) await new Promise<void>((resolve) => stores.clock.after(1, resolve))
      return flushed
    }
    const unhandled: unknown[] = []
    const onUnhandled = (error: unknown): unknown => unhandled.push(error)
    process.on('unhandledRejection', onUnhandled)
    try {
      replicas.execute(writeOf(descriptor, keyIn(descriptor, 'a'), 'x'), () => {})
      await stores.until(() => fatal.length > 0, 'the store stops')
      await stores.pass(100)
      await new Promise(setImmediate)
    } finally {
      process.off('unhandledRejection', onUnhandled)
    }
    expect([fatal.length, unhandled]).toEqual([1, []])
  })

  it('stops instead of throwing if log compaction fails', async () => {
    const stores = await TestStoreCluster.open(3, 1, { stateFlushBytes: 1 })
    await stores.untilLed()
    const descriptor = stores.descriptors[1]!
    const { fatal, replicas } = stores.leaderOf(descriptor.rangeId)!
    const { log } = replicas.replica(descriptor.rangeId)!
    log.compactTo = () => {
      throw new CordilleraError('DISK_FAILED')
    }
    await stores.execute(writeOf(descriptor, keyIn(descriptor, 'a'), 'x'))
    await stores.pass(1_000)
    expect(fatal).toEqual([])
    replicas.retention.replicatedIndexes()
    expect(fatal).toMatchObject([{ code: 'DISK_FAILED' }])
  })

  it('compacts the log once entries are flushed locally and held by all replicas', async () => {
    const stores = await TestStoreCluster.open(3, 1, { stateFlushBytes: 1 })
    await stores.untilLed()
    const descriptor = stores.descriptors[1]!
    const leader = stores.leaderOf(descriptor.rangeId)!
    const absent = [...stores.stores.values()].find((store) => store !== leader)!
    stores.cutOff.add(absent.nodeId)
    for (let i = 0; i < 10; i++) await stores.execute(writeOf(descriptor, `${descriptor.start}${i}`, 'x'))
    await stores.pass(1_000)
    leader.replicas.retention.replicatedIndexes()
    await stores.pass(1_000)
    const { log, core } = leader.replicas.replica(descriptor.rangeId)!
    expect(log.compactedIndex).toBeLessThan(core.lastIndex - 5)
    stores.cutOff.clear()
    await stores.until(
      () => core.progressOf(absent.replicas.replica(descriptor.rangeId)!.replicaId)?.matchIndex === core.lastIndex,
      'it catches up',
    )
    leader.replicas.retention.replicatedIndexes()
    await stores.pass(1_000)
    expect(log.compactedIndex).toBe(core.lastIndex)
  })

  it('compacts a quiescent group, and repeats its index until peers acknowledge it', async () => {
    const stores = await TestStoreCluster.open(3, 1, { stateFlushBytes: 1, stateFlushMs: 1 })
    await stores.untilLed()
    const descriptor = stores.descriptors[1]!
    const leader = stores.leaderOf(descriptor.rangeId)!
    for (let i = 0; i < 10; i++) await stores.execute(writeOf(descriptor, `${descriptor.start}${i}`, 'x'))
    const { log, core } = leader.replicas.replica(descriptor.rangeId)!
    await stores.until(() => core.quiescent, 'the group quiesces')
    const news = (node: number): unknown =>
      leader.replicas.retention
        .replicatedIndexes()
        .get(node)
        ?.find(([rangeId]) => rangeId === descriptor.rangeId)
    const others = [1, 2, 3].filter((node) => node !== leader.nodeId)
    const reported = others.map(news)
    expect(reported).toEqual(others.map(() => [descriptor.rangeId, core.lastIndex]))
    expect(log.compactedIndex).toBe(core.lastIndex)
    leader.replicas.retention.onAcknowledged(others[0]!, [[descriptor.rangeId, core.lastIndex]])
    expect(others.map(news)).toEqual([undefined, reported[1]])
    leader.replicas.dispatcher.onLinkUp(others[0]!)
    expect(news(others[0]!)).toEqual(reported[0])
  })

  it('flushes later if the same keys are overwritten', async () => {
    const stores = await TestStoreCluster.open(3, 1, {
      stateFlushBytes: 2_000,
      stateFlushMs: 1e9,
      stateFlushWaitMsMax: 0,
    })
    await stores.untilLed()
    const descriptor = stores.descriptors[1]!
    const { stateStore } = stores.leaderOf(descriptor.rangeId)!
    const unflushedAtFlush = async (keys: number): Promise<number> => {
      const { flushes } = stateStore.stats
      let most = 0
      for (let i = 0; stateStore.stats.flushes === flushes; i++) {
        await stores.execute(writeOf(descriptor, `${descriptor.start}${i % keys}`, 'x'))
        most = Math.max(most, stateStore.flusher.unflushedBytes)
        await stores.pass(200)
      }
      return most
    }
    await unflushedAtFlush(1)
    const [distinct, overwritten] = [await unflushedAtFlush(1_000), await unflushedAtFlush(1)]
    // The node's phase puts a flush between 0.25 and 1.25 times the configured size.
    expect(distinct).toBeGreaterThanOrEqual(500)
    expect(distinct).toBeLessThan(2_700)
    expect(overwritten).toBeGreaterThan(1.6 * distinct)
    expect(overwritten).toBeLessThan(5_200)
  })

  it('holds writes back while the memtable is full', async () => {
    const stores = await TestStoreCluster.open(3, 1)
    await stores.untilLed()
    const descriptor = stores.descriptors[1]!
    const leader = stores.leaderOf(descriptor.rangeId)!
    const isFull = vi.spyOn(leader.stateStore.flusher, 'isFull', 'get').mockReturnValue(true)
    let reply: unknown
    leader.replicas.execute(writeOf(descriptor, `${descriptor.start}k`, 'x'), (answer) => {
      reply = answer
    })
    await stores.pass(2_000)
    expect(reply).toBeUndefined()
    isFull.mockReturnValue(false)
    await stores.until(() => reply !== undefined, 'the write is answered')
    expect(reply).toMatchObject({ kind: 'written' })
  })

  it('does not hold writes back for a flush that the disk has no room for', async () => {
    const stores = await TestStoreCluster.open(3, 1)
    await stores.untilLed()
    const descriptor = stores.descriptors[1]!
    const leader = stores.leaderOf(descriptor.rangeId)!
    vi.spyOn(leader.stateStore.flusher, 'isFull', 'get').mockReturnValue(true)
    vi.spyOn(leader.replicas.storeMonitor, 'canFlush', 'get').mockReturnValue(false)
    expect(await stores.execute(writeOf(descriptor, `${descriptor.start}k`, 'x'))).toMatchObject({ kind: 'written' })
  })

  it('takes no entries from a leader while the memtable is full', async () => {
    const stores = await TestStoreCluster.open(3, 1)
    await stores.untilLed()
    const descriptor = stores.descriptors[1]!
    const leader = stores.leaderOf(descriptor.rangeId)!
    const [follower] = [...stores.stores.values()].filter((store) => store !== leader)
    const lastIndex = (): number => follower!.replicas.replica(descriptor.rangeId)!.core.lastIndex
    await stores.pass(1_000)
    const before = lastIndex()
    const isFull = vi.spyOn(follower!.stateStore.flusher, 'isFull', 'get').mockReturnValue(true)
    await stores.execute(writeOf(descriptor, `${descriptor.start}k`, 'x'))
    await stores.pass(2_000)
    expect(lastIndex()).toBe(before)
    isFull.mockReturnValue(false)
    await stores.until(() => lastIndex() > before, 'the follower catches up')
  })

  it('staggers the flushes of stores that receive the same writes', async () => {
    const stores = await TestStoreCluster.open(3, 1, {
      stateFlushBytes: 10_000,
      stateFlushMs: 1e9,
      stateFlushWaitMsMax: 0,
    })
    await stores.untilLed()
    const descriptor = stores.descriptors[1]!
    const all = [...stores.stores.values()].map(({ stateStore }) => stateStore)
    /** The number of writes at each flush of each store. */
    const writesAt = all.map((): number[] => [])
    for (let i = 1; writesAt.some((flushes) => flushes.length < 4); i++) {
      await stores.execute(writeOf(descriptor, `${descriptor.start}${i}`, 'x'))
      await stores.pass(200)
      for (const [n, { stats }] of all.entries()) if (stats.flushes > writesAt[n]!.length) writesAt[n]!.push(i)
    }
    for (const round of [2, 3]) {
      const period = writesAt[0]![round]! - writesAt[0]![round - 1]!
      const phases = writesAt.map((flushes) => (flushes[round]! % period) / period).sort((a, b) => a - b)
      const gaps = phases.map((phase, n) => (phases[n + 1] ?? phases[0]! + 1) - phase)
      expect(Math.min(...gaps)).toBeGreaterThan(0.15)
    }
  })

  it('delays a flush for the safe point, until the memtable has tripled', async () => {
    const stores = await TestStoreCluster.open(3, 1, {
      stateFlushBytes: 1_000,
      stateFlushMs: 1e9,
      stateFlushWaitMsMax: 1e9,
    })
    await stores.untilLed()
    const descriptor = stores.descriptors[1]!
    const { stateStore } = stores.leaderOf(descriptor.rangeId)!
    const flushes = stateStore.stats.flushes
    const write = (i: number): Promise<unknown> => stores.execute(writeOf(descriptor, `${descriptor.start}${i}`, 'x'))
    for (let i = 0; stateStore.flusher.unflushedBytes < 2_600; i++) await write(i)
    await stores.pass(10_000)
    expect([stateStore.flusher.isFlushing, stateStore.stats.flushes]).toEqual([true, flushes])
    for (let i = 0; stateStore.flusher.unflushedBytes < 3_000; i++) await write(1_000 + i)
    await stores.until(() => stateStore.stats.flushes > flushes, 'it is written')
  })

  it.each(['memtable', 'log'])('expedites no flush of deletes on a tight disk, even for a full %s', async (full) => {
    const stores = await TestStoreCluster.open(3, 1, {
      stateFlushBytes: 1_000,
      stateFlushMs: 1e9,
      stateFlushWaitMsMax: 1e9,
    })
    await stores.untilLed()
    const descriptor = stores.descriptors[1]!
    const { rangeId, start, epoch } = descriptor
    const { stateStore, replicas } = stores.leaderOf(rangeId)!
    const compactionBytes = 200 << 20
    vi.spyOn(stateStore.garbageCollector, 'compactionBytes', 'get').mockReturnValue(compactionBytes)
    replicas.storeMonitor.onFreeBytes(3 * compactionBytes)
    const { flushes } = stateStore.stats
    await stores.execute(writeOf(descriptor, start, 'x'))
    const block = new WriteBlockBuilder(epoch.version).delete(0, start).take()
    await stores.execute({ kind: 'write', rangeId, count: 1, block })
    if (full === 'log') replicas.retention.onLogBytesMax([replicas.replica(rangeId)!.replicaId])
    else await stores.execute(writeOf(descriptor, `${start}large`, 'x'.repeat(3_000)))
    await stores.pass(2_000)
    expect([replicas.storeMonitor.isShort, stateStore.flusher.isFlushing, stateStore.stats.flushes]).toEqual([
      false,
      true,
      flushes,
    ])
    replicas.storeMonitor.onFreeBytes(4 * compactionBytes)
    await stores.until(() => stateStore.stats.flushes > flushes, 'it is written')
  })

  it('accepts only the entries of the system range while the memtable is full', async () => {
    const stores = await TestStoreCluster.open(3, 1)
    await stores.untilLed()
    const leaders = stores.descriptors.map(({ rangeId }) => stores.leaderOf(rangeId))
    const follower = [...stores.stores.values()].find((store) => !leaders.includes(store))!
    await stores.pass(1_000)
    vi.spyOn(follower.stateStore.flusher, 'isFull', 'get').mockReturnValue(true)
    const accepted: boolean[] = []
    for (const descriptor of stores.descriptors) {
      const { core } = follower.replicas.replica(descriptor.rangeId)!
      const { lastIndex } = core
      await stores.execute(writeOf(descriptor, keyIn(descriptor, 'a'), 'x'))
      await stores.pass(1_000)
      accepted.push(core.lastIndex > lastIndex)
    }
    expect(accepted).toEqual([true, false])
  })

  it('asks for the safe point at every tick while a flush waits for it', async () => {
    const stores = await TestStoreCluster.open(3, 1, {
      stateFlushBytes: 1_000,
      stateFlushMs: 1e9,
      stateFlushWaitMsMax: 1e9,
    })
    await stores.untilLed()
    const descriptor = stores.descriptors[1]!
    await stores.execute(writeOf(descriptor, descriptor.start, 'x'.repeat(1_500)))
    await stores.pass(1_000)
    stores.oracle.isHolding = true
    await stores.pass(200)
    expect(stores.oracle.inFlight).toBe(3)
    stores.oracle.deliver()
    for (const { stateStore } of stores.stores.values()) stateStore.advanceSafePoint(SafePoint.of(stores.oracle.next))
    await stores.pass(1_000)
    stores.oracle.isHolding = true
    await stores.pass(200)
    expect(stores.oracle.inFlight).toBe(0)
  })

  it('refreshes the safe point while a flush waits for it', async () => {
    const stores = await TestStoreCluster.open(1, 1, {
      stateFlushBytes: 1_000,
      stateFlushMs: 1e9,
      stateFlushWaitMsMax: 1e9,
    })
    await stores.untilLed()
    const descriptor = stores.descriptors[1]!
    const { issuer } = stores.leaderOf(descriptor.rangeId)!
    const advance = vi.spyOn(issuer, 'advanceSafePoint')
    await stores.execute(writeOf(descriptor, descriptor.start, 'x'.repeat(1_500)))
    await stores.pass(1_000)
    expect(advance.mock.calls.length).toBeGreaterThan(5)
  })

  it('does not report entries as replicated before the leader has synced them', async () => {
    const stores = await TestStoreCluster.open(3, 1, { stateFlushBytes: 1 })
    await stores.untilLed()
    const descriptor = stores.descriptors[1]!
    const leader = stores.leaderOf(descriptor.rangeId)!
    await stores.pass(1_000)
    const { core } = leader.replicas.replica(descriptor.rangeId)!
    leader.disk.stallSyncs()
    const durable = core.durableIndex
    leader.replicas.execute(writeOf(descriptor, keyIn(descriptor, 'a'), 'x'), () => {})
    await stores.until(() => core.commitIndex > durable, 'the followers alone commit')
    const reported = [...leader.replicas.retention.replicatedIndexes().values()].flat()
    for (const [rangeId, index] of reported)
      if (rangeId === descriptor.rangeId) expect(index).toBeLessThanOrEqual(durable)
    expect(core.durableIndex).toBe(durable)
    leader.disk.releaseSyncs()
    await stores.until(() => core.durableIndex === core.lastIndex, 'the sync')
  })

  it('quarantines only the replica whose log is damaged', async () => {
    const stores = await TestStoreCluster.open(3, 3)
    await stores.untilLed()
    const descriptor = stores.descriptors[1]!
    const { rangeId } = descriptor
    const damaged = stores.leaderOf(rangeId)!
    const { core, log } = damaged.replicas.replica(rangeId)!
    const takeReady = core.takeReady.bind(core)
    vi.spyOn(core, 'takeReady').mockImplementationOnce(() => ({
      ...takeReady(),
      load: { from: 1, to: 1, bytesMax: 1 },
    }))
    vi.spyOn(log, 'load').mockRejectedValueOnce(new CordilleraError('LOG_DAMAGED'))
    const replies: RangeReply[] = []
    damaged.replicas.execute(writeOf(descriptor, keyIn(descriptor, 'a'), 'x'), (reply) => replies.push(reply))
    await stores.until(() => damaged.replicas.registry.quarantined.size > 0, 'the quarantine')
    expect([...damaged.replicas.registry.quarantined]).toMatchObject([[rangeId, { reason: 'log-damaged' }]])
    expect(replies.map(({ kind }) => kind)).toEqual(['unknown'])
    await stores.untilLed()
    expect(stores.leaderOf(rangeId)).not.toBe(damaged)
    for (const each of stores.descriptors) {
      expect(await stores.execute(writeOf(each, keyIn(each, 'b'), 'y'))).toMatchObject({ kind: 'written' })
    }
    expect(damaged.fatal).toEqual([])
  })

  it('hands its leaderships over when it drains', async () => {
    const stores = await TestStoreCluster.open(3, 6)
    await stores.untilLed()
    const leaving = stores.stores.get(1)!
    let isDrained = false
    leaving.replicas.drain(10_000).then(() => {
      isDrained = true
    })
    await stores.until(() => isDrained, 'the drain')
    expect([...leaving.replicas.replicas()].filter(({ core }) => core.role === 'leader')).toEqual([])
    await stores.untilLed()
  })

  it('ends the drain of sole voters although requests keep arriving', async () => {
    const stores = await TestStoreCluster.open(1, 1)
    await stores.untilLed()
    const { replicas } = stores.stores.get(1)!
    let isDrained = false
    void replicas.drain(10_000).then(() => {
      isDrained = true
    })
    for (let ms = 0; ms < 500; ms += 50) {
      void replicas.confirm(stores.descriptors[0]!.rangeId)
      await stores.pass(50)
    }
    expect(isDrained).toBe(true)
  })

  it('postpones elections by two timeouts after opening', async () => {
    const stores = await TestStoreCluster.open(3, 8)
    await stores.pass(2_800)
    const opened = [...stores.stores.values()].flatMap(({ replicas }) => [...replicas.replicas()])
    expect(new Set(opened.map(({ core }) => core.term))).toEqual(new Set([0]))
    await stores.pass(1_500)
    expect(stores.descriptors.filter(({ rangeId }) => stores.leaderOf(rangeId) === undefined)).toEqual([])
  })

  it('wakes a follower only when the link to its leader changes', async () => {
    const stores = await TestStoreCluster.open(3, 5)
    await stores.untilLedBy(1)
    await stores.pass(3_000)
    const quiescent = (): number[] =>
      [...stores.stores.values()].map((store) => {
        return [...store.replicas.replicas()].filter(({ core }) => core.quiescent).length
      })
    expect(quiescent()).toEqual([5, 5, 5])
    stores.stores.get(2)!.replicas.dispatcher.onLinkUp(3)
    stores.stores.get(3)!.replicas.dispatcher.onLinkDown(2)
    expect(quiescent()).toEqual([5, 5, 5])
    stores.stores.get(1)!.replicas.dispatcher.onLinkUp(3)
    stores.stores.get(3)!.replicas.dispatcher.onLinkUp(1)
    expect(quiescent()).toEqual([5, 5, 0])
    await stores.pass(1_000)
    expect(quiescent()).toEqual([5, 5, 5])
  })

  it('tells a follower to quiesce again if a full link refused the heartbeat', async () => {
    const stores = await TestStoreCluster.open(3, 1)
    await stores.untilLedBy(1)
    const { rangeId } = stores.descriptors[1]!
    const replicas = [...stores.stores.values()].map((store) => store.replicas.replica(rangeId)!)
    const follower = replicas[2]!
    let isRefused = false
    stores.refusesRaft = (message) => {
      if (isRefused || message.kind !== 'heartbeat' || !message.quiesce || message.to !== follower.replicaId)
        return false
      isRefused = true
      return true
    }
    await stores.until(() => isRefused, 'the refusal')
    const hasCampaigned = (): boolean => follower.core.role !== 'follower'
    await stores.until(
      () => hasCampaigned() || replicas.every(({ core }) => core.quiescent),
      'quiescence or a campaign',
    )
    expect(follower.core.role).toBe('follower')
  })

  it('replaces a quarantined leader at once, even in a quiescent group', async () => {
    const stores = await TestStoreCluster.open(3, 3)
    const replicas = await stores.untilLedBy(1)
    await stores.pass(3_000)
    const { rangeId } = stores.descriptors[2]!
    const { core, replicaId } = replicas.replica(rangeId)!
    expect(core.quiescent).toBe(true)
    await stores.clock.run(replicas.quarantine.add(rangeId, replicaId, 'diverged'))
    await stores.pass(200)
    expect([2, 3]).toContain(stores.leaderOf(rangeId)?.nodeId)
  })

  it('starts no queued elections while it drains', async () => {
    const stores = await TestStoreCluster.open(3, CAMPAIGNS_MAX + 20)
    const { replicas } = stores.stores.get(1)!
    for (const replica of replicas.replicas()) replicas.campaignLimiter.add(replica)
    expect(replicas.campaignLimiter.isBusy).toBe(true)
    replicas.drain(5_000).catch(() => {})
    await stores.pass(3_000)
    expect(replicas.campaignLimiter.isBusy).toBe(true)
  })

  it('replaces a dead leader with the next voter in one election', async () => {
    const stores = await TestStoreCluster.open(3, 60)
    const replicas = await stores.untilLedBy(1)
    // Let the followers learn of their leaders.
    await stores.pass(500)
    const led = stores.descriptors.map(({ rangeId }) => ({ nodeId: 2, term: replicas.replica(rangeId)!.core.term + 1 }))
    stores.isolate(1)
    for (const nodeId of [2, 3]) stores.stores.get(nodeId)!.replicas.dispatcher.onNodeGone(1)
    await stores.untilLed()
    const next = stores.descriptors.map(({ rangeId }) => {
      const { nodeId, replicas } = stores.leaderOf(rangeId)!
      return { nodeId, term: replicas.replica(rangeId)!.core.term }
    })
    expect(next).toEqual(led)
  })

  it('ends the drain without moving leaderships if all nodes drain', async () => {
    const stores = await TestStoreCluster.open(3, 6)
    await stores.untilLed()
    await stores.pass(1_000)
    const terms = (): number =>
      [...stores.stores.values()].reduce((sum, { replicas }) => {
        return sum + stores.descriptors.reduce((s, { rangeId }) => s + replicas.replica(rangeId)!.core.term, 0)
      }, 0)
    const before = terms()
    let drained = 0
    for (const { replicas } of stores.stores.values()) {
      replicas.drain(30_000).then(() => {
        drained++
      })
    }
    const begun = stores.clock.now()
    await stores.until(() => drained === 3, 'every drain')
    expect(stores.clock.now() - begun).toBeLessThan(5_000)
    expect(terms()).toBe(before)
  })
})
