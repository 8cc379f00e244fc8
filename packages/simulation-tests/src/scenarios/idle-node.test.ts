import { Buffer } from 'node:buffer'
import { IDLE_INTERVAL_MS, keyAfter, promised, type Version } from '@cordillera/base'
import { TIMESTAMPS_PER_MS } from '@cordillera/ranges'
import { afterEach, expect, test, vi } from 'vitest'
import { WatchFixture } from '../testing/watch-fixture.js'
import { get, PREFIX } from '../workloads/requests.js'

const MINUTE_MS = 60_000
const HOUR_MS = 60 * MINUTE_MS
/** As in production, the flush of a small memtable falls into the rest. */
const limits = { stateFlushMs: 30_000, stateFlushWaitMsMax: 5_000, stateFlushBytes: 32 << 20 }
const KEYS = Array.from({ length: 64 }, (_, i) => `key ${i}`)

let world: WatchFixture

async function start(settings: Parameters<typeof WatchFixture.start>[1] = {}, ranges = 1) {
  const options = { nodes: 1, ranges, limits, hasIdleMode: true }
  world = await WatchFixture.start(options, { placementEnabled: true, ...settings })
  return world.cluster.machines[0]!
}

afterEach(() => expect(world.cluster.failures).toEqual([]))

const isIdle = (): boolean => world.node.idleTimers.isIdle
const untilIdle = () => world.until(isIdle, 2 * MINUTE_MS)
const openSnapshot = () =>
  world.settle(promised<Version>((done) => world.node.snapshots.open(0, world.deadlineMs, done)))
const readAt = (key: string, at: Version) => world.settle(world.node.router.getAt(PREFIX + key, at, world.deadlineMs))
const storedBytes = () => world.settle(world.node.storedBytes({ start: PREFIX, end: `${PREFIX}\xff` }))

/** Lets the flush pass, and then expects the node to stay idle without a break. */
async function stayIdle(ms: number): Promise<void> {
  await world.pass(2 * MINUTE_MS)
  expect(await world.cluster.clock.runUntil(() => !isIdle(), ms)).toBe(false)
}

test('an idle node flushes, and then sets less than one timer a second and writes nothing', async () => {
  const machine = await start()
  await world.put('a', '1')
  await untilIdle()
  expect(world.sum('state_flushes_total')).toBe(0)
  await stayIdle(MINUTE_MS)
  expect(world.sum('state_flushes_total')).toBeGreaterThan(0)
  const syncs = world.sum('log_fsync_total')
  const after = vi.spyOn(machine.process, 'after')
  await stayIdle(8 * MINUTE_MS)
  expect(after.mock.calls.length).toBeLessThan(600)
  expect(world.sum('log_fsync_total')).toBe(syncs)
})

test('after a long idle period, the node is healthy, and its versions follow the clock through a kill', async () => {
  const machine = await start()
  const first = await world.put('a', '1')
  const { findings } = await world.settle(world.node.doctor())
  await stayIdle(12 * MINUTE_MS)
  expect(world.node.isReady()).toBe(true)
  expect(world.node.health.stats.report()).toMatchObject({ pause: null, eventLoopLagMs: 0, clockJump: null })
  for (let interval = 0; interval < 8; interval++) {
    await world.pass(IDLE_INTERVAL_MS)
    expect(world.node.driver.active.clusterState().nodes[0]!.liveness.kind).toBe('up')
  }
  expect((await world.settle(world.node.doctor())).findings).toEqual(findings)
  const second = await world.put('a', '2')
  expect(isIdle()).toBe(false)
  expect(second).toBeGreaterThan(first)
  expect(Math.abs(second / TIMESTAMPS_PER_MS - machine.clock.wallMs())).toBeLessThan(1_000)

  await untilIdle()
  machine.crash('power-lost')
  machine.clock.jump(-HOUR_MS)
  machine.start()
  await world.until(() => world.cluster.isReady())
  expect(await world.put('a', '3')).toBeGreaterThan(second)
})

test('an idle node frees the space of expired entries', async () => {
  await start()
  for (const key of KEYS) await world.put(key, 'v'.repeat(1_000), { ttlMs: 10 * MINUTE_MS })
  await stayIdle(5 * MINUTE_MS)
  expect(await storedBytes()).toBeGreaterThan(64_000)
  await world.pass(5 * MINUTE_MS)
  expect(await storedBytes()).toBe(0)
  await stayIdle(MINUTE_MS)
})

test('a node goes idle with an open watch, which gets changes and expiries on time', async () => {
  await start()
  const watcher = await world.watch()
  await stayIdle(12 * MINUTE_MS)
  await world.put('a', '1')
  await world.until(() => watcher.events.length === 1, 100)
  // The entries expire at different points between two runs of the idle timers.
  for (let offsetMs = 0; offsetMs < IDLE_INTERVAL_MS; offsetMs += 1_000) {
    const ttlMs = 5 * MINUTE_MS + offsetMs
    await world.pass(IDLE_INTERVAL_MS - (world.cluster.clock.now() % IDLE_INTERVAL_MS))
    await world.put('b', '2', { ttlMs })
    await world.pass(ttlMs - 3 * IDLE_INTERVAL_MS)
    expect(isIdle()).toBe(true)
    await world.until(() => watcher.events.at(-1) === 'expire b', 3 * IDLE_INTERVAL_MS + 1_500)
  }
  expect(watcher.error).toBeUndefined()
})

test('an entry expires when a suspended machine wakes up', async () => {
  const machine = await start()
  const watcher = await world.watch()
  await world.put('a', '1', { ttlMs: HOUR_MS })
  await stayIdle(MINUTE_MS)
  machine.clock.jump(2 * HOUR_MS)
  await world.until(() => watcher.events.includes('expire a'), IDLE_INTERVAL_MS + 2_000)
})

test('a snapshot lasts through an idle period, and the safe point moves on once it is closed', async () => {
  await start()
  await world.put('a', 'old')
  const at = await openSnapshot()
  await world.put('a', 'new')
  await world.pass(10 * MINUTE_MS)
  await untilIdle()
  expect(Buffer.from((await readAt('a', at))!.value).toString()).toBe('old')
  await untilIdle()
  world.node.snapshots.close(at, false)
  await world.pass(MINUTE_MS)
  await expect(readAt('a', at)).rejects.toMatchObject({ code: 'SNAPSHOT_EXPIRED' })
})

test('an idle node notices a full disk, and that there is room again', async () => {
  const machine = await start()
  await world.put('a', '1')
  await stayIdle(MINUTE_MS)
  machine.fillDisk(32 << 10)
  await world.pass(IDLE_INTERVAL_MS + 100)
  await expect(world.put('a', '2')).rejects.toMatchObject({ code: 'DISK_FULL' })
  await world.pass(MINUTE_MS)
  machine.emptyDisk()
  await world.pass(1_000)
  await world.put('a', '3')
})

test('a sync that hangs after an idle period stops the node as soon as ever', async () => {
  const machine = await start()
  await stayIdle(MINUTE_MS)
  machine.hasBadDisk = true
  machine.stallSyncs()
  // This write is the oracle's own, so no request has woken the node.
  world.node.snapshots.open(0, world.deadlineMs, () => {})
  await world.until(() => machine.status.kind === 'failed', 30_000 + 2 * IDLE_INTERVAL_MS)
})

test('a range splits if the flush that makes it too large falls into an idle period', async () => {
  const machine = await start({ rangeSplitBytes: 1 << 20, rangeMergeBytes: 0 })
  for (const key of KEYS) await world.put(key, 'v'.repeat(24_000))
  await untilIdle()
  expect(machine.replicas).toHaveLength(2)
  await world.until(() => machine.replicas.length > 2, 3 * MINUTE_MS)
  await stayIdle(MINUTE_MS)
})

test('the node does not go idle before it has ended an abandoned transaction', async () => {
  const machine = await start({}, 2)
  const keys = [`${PREFIX}1`, `${PREFIX}u`]
  const mutations = keys.map((key) => ({ kind: 'put' as const, key, value: Buffer.from('1') }))
  const reads = [{ start: keys[0]!, end: keyAfter(keys[1]!), keys: 0 }]
  world.node.router.transactions
    .commit({ at: await openSnapshot(), mutations, reads }, world.deadlineMs)
    .catch(() => {})
  const isUnfinished = () => machine.replicas.some(({ state }) => !state.metadata.transactions.isEmpty)
  await world.until(isUnfinished)
  machine.crash('killed')
  machine.start()
  await world.until(isUnfinished)
  await untilIdle()
  expect(isUnfinished()).toBe(false)
  const [a, z] = await world.settle(Promise.all(keys.map((key) => get(world.node, key, world.deadlineMs))))
  expect(a).toEqual(z)
})
