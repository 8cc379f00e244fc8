import { type Key, sleep } from '@cordillera/base'
import { type Descriptor, OUTCOME_UNREADABLE, WriteBlockBuilder, type WriteGuard } from '@cordillera/ranges'
import type { RangeReply, RangeRequest } from '@cordillera/rpc'
import { expect, it, vi } from 'vitest'
import { keyIn, readOf, TestStoreCluster, writeOf } from './testing/test-store-cluster.js'

const COLD_MS = 5_000

/** Node 1 leads. Its engine takes five seconds to read the key `cold`. */
async function open(nodes = 3) {
  const stores = await TestStoreCluster.open(nodes, 2)
  const [range, other] = [stores.descriptors[1]!, stores.descriptors[2]!]
  const [cold, warm] = [keyIn(range, 'cold'), keyIn(range, 'warm')]
  const putIf = (keys: readonly Key[], guard: WriteGuard): RangeRequest => {
    const block = new WriteBlockBuilder(range.epoch.version)
    for (const key of keys) block.put(0, key, Buffer.from('new'), guard)
    return { kind: 'write', rangeId: range.rangeId, count: keys.length, block: block.take() }
  }
  await stores.untilLedBy(1)
  const first = putIf([cold, warm], { idempotency: Buffer.alloc(32) })
  const versions = outcomesOf(await stores.execute(first))
  await stores.pass(1_000)
  for (const { stateStore, nodeId } of [...stores.stores.values()]) {
    await stores.clock.run(stateStore.flush())
    await stores.restart(nodeId)
  }
  await stores.untilLedBy(1)
  const { engine, replicas } = stores.stores.get(1)!
  engine.isSlow = true
  engine.readDelayMs = (keys) => (keys.some((key) => key.includes('cold')) ? COLD_MS : 1)
  const replies: RangeReply[] = []
  const begin = async (request: RangeRequest): Promise<void> => {
    replicas.execute(request, (reply) => replies.push(reply))
    await stores.pass(100)
  }
  const replica = replicas.replica(range.rangeId)!
  return { stores, range, other, cold, warm, first, versions, engine, replica, replies, begin, putIf }
}

function scanOf({ rangeId, epoch, start, end }: Descriptor): RangeRequest {
  const page = { start, end, at: 0, reverse: false, limit: 1, bytesMax: 1, values: true }
  return { kind: 'scan', rangeId, epochVersion: epoch.version, byFollower: false, ...page }
}

const outcomesOf = (reply: RangeReply) => (reply.kind === 'written' ? reply.outcomes : [])

it('a slow get delays no other read, write or split of its range', async () => {
  const { stores, range, cold, warm, versions, engine, replica, replies, begin } = await open()
  await begin(readOf(range, cold))
  await begin(readOf(range, cold, versions[1]))
  expect(await stores.execute(readOf(range, warm))).toMatchObject({ values: [{ version: versions[1] }] })
  expect(await stores.execute(writeOf(range, cold, 'later'))).toMatchObject({ kind: 'written' })
  replica.proposeAdmin({ kind: 'split', epoch: range.epoch, key: cold, rangeId: 9, replicaIds: [91, 92, 93] }, () => {})
  await stores.until(() => replica.descriptor.end === cold, 'the split')
  expect(replies).toEqual([])
  await stores.pass(COLD_MS)
  expect(replies).toMatchObject(Array(2).fill({ values: [{ version: versions[0] }] }))
  expect(engine.blockingReads).toBe(0)
})

it('a slow condition delays only its range, which keeps its leader and its order', async () => {
  const { stores, range, other, cold, versions, engine, replica, replies, begin, putIf } = await open()
  const { term } = replica
  for (let i = 0; i < 2; i++) await begin(putIf([cold], { ifVersion: versions[0]! }))
  await begin(readOf(range, cold))
  expect(await stores.execute(writeOf(other, keyIn(other, 'k'), 'v'))).toMatchObject({ kind: 'written' })
  expect(replies).toEqual([])
  await stores.pass(COLD_MS)
  const [won, lost] = replies.flatMap(outcomesOf)
  expect(lost).toBeLessThan(0)
  expect(replies[2]).toMatchObject({ values: [{ version: won }] })
  expect([replica.term, engine.blockingReads]).toEqual([term, 0])
})

it('a follower refuses a Raft snapshot while an entry waits for a read', async () => {
  const { stores, range, warm, begin, putIf } = await open()
  const { engine, replicas } = stores.stores.get(2)!
  engine.isSlow = true
  engine.readDelayMs = () => COLD_MS
  await begin(putIf([warm], { ifPresent: true }))
  await stores.pass(1_000)
  const follower = replicas.replica(range.rangeId)!
  expect(follower.tryBeginRestore(1_000, follower.term)).toBe(false)
})

it('a retry finds its idempotency records', async () => {
  const { stores, first, versions, engine } = await open()
  expect(outcomesOf(await stores.execute(first))).toEqual(versions)
  expect(engine.blockingReads).toBe(0)
})

it('many cold keys are read in parts', async () => {
  const { stores, range, warm, putIf } = await open()
  const keys = [...Array.from({ length: 200 }, (_, i) => keyIn(range, `${i}`)), warm]
  for (const count of [8, 16, 32, 64, 64]) {
    const unread = keys.map((key) => key + stores.clock.now())
    const read = await stores.execute({ ...readOf(range, warm), keys: unread } as RangeRequest)
    expect(read).toEqual({ kind: 'values', values: Array(count).fill(undefined) })
  }
  const outcomes = outcomesOf(await stores.execute(putIf(keys, { ifVersion: 0 })))
  expect(outcomes.map((outcome) => outcome > 0)).toEqual(keys.map((key) => key !== warm))
})

it('after a large value, a request reads only as many keys as would fit in its reply', async () => {
  const { stores, range, warm } = await open(1)
  await stores.execute(writeOf(range, warm, 'v'.repeat(600_000)))
  await stores.clock.run(stores.stores.get(1)!.stateStore.flush())
  await stores.restart(1)
  await stores.untilLedBy(1)
  const { engine, stateStore } = stores.stores.get(1)!
  engine.isSlow = true
  await stores.execute(readOf(range, warm))
  const keys = Array.from({ length: 20 }, (_, i) => keyIn(range, `${i}`))
  await stores.execute({ ...readOf(range, warm), keys } as RangeRequest)
  expect(stateStore.stats.slowReads).toBe(1 + 6)
})

it('a slow read of a damaged value fails only its own key', async () => {
  const { stores, range, cold, warm, versions, engine, putIf } = await open(1)
  engine.failReads((key) => (key.includes('cold') ? new Error('Corruption') : undefined))
  const both = { ...readOf(range, warm), keys: [warm, cold] } as RangeRequest
  expect(await stores.execute(both)).toMatchObject({ values: [{ version: versions[1] }] })
  expect(await stores.execute(readOf(range, cold))).toMatchObject({ reason: 'damaged' })
  const [bad, good] = outcomesOf(await stores.execute(putIf([cold, warm], { ifPresent: true })))
  expect([bad, good! > 0]).toEqual([OUTCOME_UNREADABLE, true])
})

it('a replica that closes during slow reads answers each request once', async () => {
  const { stores, range, cold, replica, replies, begin, putIf } = await open(1)
  await begin(readOf(range, cold))
  await begin(putIf([cold], { ifPresent: true }))
  const { appliedIndex } = replica.state
  replica.close()
  await stores.pass(COLD_MS)
  expect(replies).toMatchObject([{ kind: 'unknown' }, { reason: 'closing' }])
  expect(replica.state.appliedIndex).toBe(appliedIndex)
})

it('refuses scans while earlier ones have waited a second for their turn', async () => {
  const { stores, range, warm, engine, replies, begin } = await open()
  const takeSnapshot = engine.snapshot.bind(engine)
  const slow = vi.spyOn(engine, 'snapshot').mockImplementation(() => {
    const snapshot = takeSnapshot()
    return { ...snapshot, close: () => sleep(stores.clock, COLD_MS).then(snapshot.close) }
  })
  Object.assign(engine, { isSlow: false, iteratorBytes: () => 4 << 20 })
  const scan = scanOf(range)
  for (let i = 0; i < 45 && replies.length === 0; i++) await begin(scan)
  expect(replies).toMatchObject([{ reason: 'overloaded' }])
  expect(await stores.execute(readOf(range, warm))).toMatchObject({ kind: 'values' })
  slow.mockRestore()
  await stores.pass(COLD_MS)
  expect(await stores.execute(scan)).toMatchObject({ kind: 'scanned' })
})

it('never refuses a scan of the system range for the backlog of other scans', async () => {
  const { stores, range } = await open(1)
  vi.spyOn(stores.stores.get(1)!.stateStore, 'hasScanBacklog', 'get').mockReturnValue(true)
  expect(await stores.execute(scanOf(range))).toMatchObject({ reason: 'overloaded' })
  expect(await stores.execute(scanOf(stores.descriptors[0]!))).toMatchObject({ kind: 'scanned' })
})
