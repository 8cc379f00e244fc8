import { afterEach, expect, test } from 'vitest'
import { WatchWorld } from '../testing/watch-world.js'
import { FULL_SCAN, get, PREFIX, put } from '../workloads/requests.js'

/** Another program takes the last byte. The log has the small segments of the library. */
const SEGMENTS = { segmentBytes: 4 << 20, smallSegmentBytes: 256 << 10 }
const MINUTE_MS = 60_000

let world: WatchWorld

async function start(nodes: number): Promise<void> {
  world = await WatchWorld.start({ nodes, restsWhenIdle: nodes === 1, ...SEGMENTS }, { placementEnabled: true })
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

test.each(['resting', 'awake'])(
  'a node that is %s refuses a large put just after the disk has filled',
  async (state) => {
    await start(1)
    if (state === 'resting') await world.until(() => world.node.rest.isResting, 2 * MINUTE_MS)
    world.cluster.machines[0]!.fillDisk(0)
    await expect(world.put('large', 'v'.repeat(600_000))).rejects.toMatchObject({ code: 'DISK_FULL' })
    expect(await keys()).toEqual(['a'])
    await expectRecovery()
  },
)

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
