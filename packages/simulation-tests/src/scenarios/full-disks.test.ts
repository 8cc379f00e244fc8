import { promised, type Version } from '@cordillera/base'
import { isFrozen, SYSTEM_RANGE_ID } from '@cordillera/ranges'
import type { Replica, StoreMonitor } from '@cordillera/replicas'
import type { SimulatedNode } from '@cordillera/simulator'
import { afterEach, expect, test } from 'vitest'
import { WatchFixture } from '../testing/watch-fixture.js'
import { connect, FULL_SCAN, get, PREFIX, put } from '../workloads/requests.js'

/** Another program takes the last byte. The log has the small segments of the library. */
const SEGMENTS = { segmentBytes: 4 << 20, smallSegmentBytes: 256 << 10 }
const MINUTE_MS = 60_000

let world: WatchFixture

async function start(nodes: number): Promise<void> {
  world = await WatchFixture.start({ nodes, hasIdleMode: nodes === 1, ...SEGMENTS }, { placementEnabled: true })
  await world.put('a', '1')
}

afterEach(() => expect(world.cluster.failures).toEqual([]))

async function keys(): Promise<string[]> {
  const { entries } = await world.settle(world.node.router.scan(FULL_SCAN, world.deadlineMs))
  return entries.map(({ key }) => key.slice(PREFIX.length))
}

async function expectRecovery(): Promise<void> {
  for (const machine of world.cluster.machines) machine.emptyDisk()
  await world.pass(2_000)
  await world.put('a', 'again')
}

test.each([
  { nodes: 1, full: 1 },
  { nodes: 3, full: 2 },
  { nodes: 3, full: 3 },
])('scans and expiries go on with $full of $nodes disks full, and hardly use the log', async ({ nodes, full }) => {
  await start(nodes)
  const watcher = await world.watch()
  await world.put('b', '2', { ttlMs: 5 * MINUTE_MS })
  const machines = world.cluster.machines.slice(-full)
  for (const machine of machines) machine.fillDisk(0)
  const batches: number[] = []
  for (let minute = 0; minute < 10; minute++) {
    batches.push(machines[0]!.node!.durableBatch)
    for (let i = 0; i < 60; i++) {
      const found = await keys()
      if (minute !== 4) expect(found).toEqual(minute < 4 ? ['a', 'b'] : ['a'])
      await world.pass(1_000)
    }
  }
  // With room, these three minutes would take about 700 batches.
  expect(batches[9]! - batches[6]!).toBeLessThan(20)
  await expect(world.put('c', '3')).rejects.toMatchObject({ code: 'DISK_FULL' })
  await expectRecovery()
  await world.until(() => watcher.events.includes('expire b'))
})

test.each(['idle', 'awake'])('a node that is %s refuses a large put just after the disk has filled', async (state) => {
  await start(1)
  if (state === 'idle') await world.until(() => world.node.idleTimers.isIdle, 2 * MINUTE_MS)
  world.cluster.machines[0]!.fillDisk(0)
  await expect(world.put('large', 'v'.repeat(600_000))).rejects.toMatchObject({ code: 'DISK_FULL' })
  expect(await keys()).toEqual(['a'])
  await expectRecovery()
})

test.each([1, 3])('a put that %i nodes had admitted waits for room, and gets go on', async (nodes) => {
  await start(nodes)
  const leader = world.replicaOf(world.leaderOf('a'), 'a')!
  const written = put(world.node, `${PREFIX}a-large`, 'v'.repeat(600_000), Number.POSITIVE_INFINITY, {})
  await world.until(() => !leader.isIdle)
  for (const machine of world.cluster.machines) machine.fillDisk(0)
  await world.pass(2 * MINUTE_MS)
  expect(leader.shared.storeMonitor.isLogBlocked).toBe(true)
  expect(await world.settle(get(world.node, `${PREFIX}a`, world.deadlineMs))).toMatchObject({ value: '1' })
  await expect(world.put('c', '3')).rejects.toMatchObject({ code: 'DISK_FULL' })
  await expectRecovery()
  await world.settle(written)
  expect(await keys()).toEqual(['a', 'a-large'])
})

test('a follower whose log waits for room holds nobody up, closes, and catches up later', async () => {
  await start(3)
  const follower = world.cluster.machines.findLast((machine) => machine !== world.leaderOf('a'))!
  follower.fillDisk(0)
  await world.put('a', 'v'.repeat(600_000))
  await world.pass(MINUTE_MS)
  expect(world.replicaOf(follower, 'a')!.shared.storeMonitor.isLogBlocked).toBe(true)
  for (const key of ['1', 'z']) await world.put(key, '2')
  follower.close()
  await world.until(() => follower.status.kind === 'down')
  await expectRecovery()
  follower.start()
  const { commitIndex } = world.replicaOf(world.leaderOf('a'), 'a')!.core
  await world.until(() => (world.replicaOf(follower, 'a')?.state.appliedIndex ?? 0) >= commitIndex)
})

/** The stores notice at once, so that nothing can commit in between. */
function fill(machines: readonly SimulatedNode[]): void {
  for (const machine of machines) {
    machine.fillDisk(0)
    monitorOf(machine).onFreeBytes(0)
    expect(monitorOf(machine).report.space).toBe('out')
  }
}

function monitorOf(machine: SimulatedNode): StoreMonitor {
  return machine.replicas[0]!.shared.storeMonitor
}

/** Puts the keys "0" and "a" into different ranges, and keeps placement from merging them. */
async function startWithTwoRanges(): Promise<void> {
  world = await WatchFixture.start({ nodes: 3, ...SEGMENTS })
  await world.put('a', '1')
  await world.put('0', '1')
  await world.operate({ kind: 'split', rangeId: world.rangeOf('a'), key: `${PREFIX}5` })
  await world.until(() => world.cluster.isReady() && world.leaderOf('a') !== undefined)
}

function systemLeader(): SimulatedNode {
  const leads = ({ descriptor, isReadyLeader }: Replica): boolean =>
    descriptor.rangeId === SYSTEM_RANGE_ID && isReadyLeader
  return world.cluster.machines.find((machine) => machine.node && machine.replicas.some(leads))!
}

/** Reads in every way, through each running node and through a new client. */
async function expectReads(expected: Record<string, string>): Promise<void> {
  const running = world.cluster.machines.filter(({ node }) => node !== undefined)
  const client = await world.settle(connect(world.cluster, `reader-${world.cluster.clock.now()}:1`, running))
  for (const gateway of [...world.cluster.nodes(), client]) {
    for (const [key, value] of Object.entries(expected))
      expect(await world.settle(get(gateway, PREFIX + key, world.deadlineMs))).toMatchObject({ value })
    const at = await world.settle(promised<Version>((done) => gateway.snapshots.openShared(world.deadlineMs, done)))
    const { entries } = await world.settle(gateway.router.scan({ ...FULL_SCAN, at }, world.deadlineMs))
    gateway.snapshots.close(at, false)
    expect(entries.map(({ key }) => key.slice(PREFIX.length))).toEqual(Object.keys(expected).sort())
  }
  await world.until(() => world.cluster.nodes().every((node) => node.isReady()))
}

test.each(['a range', 'the system range'])('reads on full disks outlast the leader of %s', async (range) => {
  await start(3)
  await world.put('expiring', '2', { ttlMs: 60 * MINUTE_MS })
  fill(world.cluster.machines)
  // Each round elects a leader, and the second one needs the vote of the restarted node.
  for (let round = 0; round < 2; round++) {
    const leader = range === 'a range' ? world.leaderOf('a') : systemLeader()
    leader.crash('killed')
    await expectReads({ a: '1', expiring: '2' })
    leader.start()
    await world.until(() => world.cluster.isReady())
    await expectReads({ a: '1', expiring: '2' })
  }
  await expectRecovery()
})

test('a key with an intent can be read on full disks after its coordinator has died', async () => {
  await startWithTwoRanges()
  const coordinator = world.leaderOf('a')
  const replicas = world.cluster.machines.flatMap((machine) => ['0', 'a'].map((key) => world.replicaOf(machine, key)!))
  const hasIntents = ({ state }: Replica): boolean => state.metadata.transactions.hasIntents
  void world.batch(['0', 'a'], '2', coordinator.node).catch(() => {})
  await world.until(() => replicas.some(hasIntents))
  coordinator.crash('killed')
  fill(world.cluster.machines.filter((machine) => machine !== coordinator))
  await world.until(() => world.leaderOf('a') !== undefined && world.leaderOf('0') !== undefined)
  expect(['0', 'a'].some((key) => hasIntents(world.replicaOf(world.leaderOf(key), key)!))).toBe(true)
  const { value } = await world.settle(get(world.node, `${PREFIX}a`, world.deadlineMs))
  await expectReads({ 0: value!, a: value! })
  await world.pass(20_000)
  await expectReads({ 0: value!, a: value! })
})

test('a range that a merge has frozen thaws on full disks', async () => {
  await startWithTwoRanges()
  const leader = world.leaderOf('0')
  const right = world.replicaOf(world.leaderOf('a'), 'a')!
  void leader.node!.placement.startOperator({ kind: 'merge', rangeId: world.rangeOf('0') }).catch(() => {})
  await world.until(() => isFrozen(right.descriptor))
  leader.crash('killed')
  fill(world.cluster.machines.filter((machine) => machine !== leader))
  await expectReads({ 0: '1', a: '1' })
})

/** A follower misses some puts because its disk is full. Then the leader dies, and the rest fill. */
async function loseLeaderAfterRefusedPuts(count: number, bytes: number): Promise<void> {
  await startWithTwoRanges()
  const follower = world.cluster.machines.findLast((machine) => machine !== world.leaderOf('a'))!
  // The count of missed entries assumes that the follower has caught up with the split.
  const { lastIndex } = world.replicaOf(world.leaderOf('a'), 'a')!.core
  await world.until(() => world.replicaOf(follower, 'a')?.state.appliedIndex === lastIndex)
  fill([follower])
  for (let i = 0; i < count; i++) await world.put('a', 'v'.repeat(bytes))
  await world.put('a', 'last')
  const leader = world.leaderOf('a')
  const missed = world.replicaOf(leader, 'a')!.core.lastIndex - world.replicaOf(follower, 'a')!.core.lastIndex
  expect(missed).toBeGreaterThan(count)
  leader.crash('killed')
  fill(world.cluster.machines.filter((machine) => machine !== leader))
}

test("a full follower takes the puts that it had refused, if a new leader's reads wait for them", async () => {
  await loseLeaderAfterRefusedPuts(10, 1_000)
  await expectReads({ 0: '1', a: 'last' })
  await expect(world.put('c', '3')).rejects.toMatchObject({ code: 'DISK_FULL' })
})

test('no node is ready while a new leader waits for entries that a full follower cannot hold', async () => {
  await loseLeaderAfterRefusedPuts(10, 200_000)
  await world.pass(10_000)
  for (const node of world.cluster.nodes()) expect(node.whyUnready(true)).toContain('too many disks are full')
  // The follower has kept room for the protocol, so the other range still serves its reads.
  for (const machine of world.cluster.machines) if (machine.node) expect(monitorOf(machine).isLogBlocked).toBe(false)
  expect(await world.settle(get(world.node, `${PREFIX}0`, world.deadlineMs))).toMatchObject({ value: '1' })
  expect(world.cluster.nodes().map((node) => node.whyUnready())).toEqual([undefined, undefined])
  await expectRecovery()
  await expectReads({ 0: '1', a: 'again' })
})

test('scans go on if the disks fill while a put is on its way to the followers', async () => {
  await start(3)
  const leader = world.leaderOf('a')
  const followers = world.cluster.machines.filter((machine) => machine !== leader)
  // The leader has admitted the put before it can hear of the full disks.
  const written = put(leader.node!, `${PREFIX}a`, '2', world.deadlineMs, {})
  await world.until(() => !world.replicaOf(leader, 'a')!.isIdle)
  fill(followers)
  await world.settle(written)
  await expectReads({ a: '2' })
})
