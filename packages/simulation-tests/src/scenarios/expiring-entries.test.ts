import { Buffer } from 'node:buffer'
import type { Version } from '@cordillera/base'
import { keyAtFraction, keyspacePrefix, SYSTEM_RANGE_ID, type WriteGuard } from '@cordillera/ranges'
import { beforeEach, expect, test } from 'vitest'
import { SimulatedCluster } from '../simulated-cluster.js'
import { eventLoopTurns } from '../testing/event-loop-turns.js'

const KEYS = Array.from({ length: 24 }, (_, i) => `${keyspacePrefix('default')}${keyAtFraction((i + 0.5) / 24)}`)
const SPAN = { start: KEYS[0]!, end: keyspacePrefix('default').replace('\0', '\x01') }

let cluster: SimulatedCluster

beforeEach(async () => {
  cluster = new SimulatedCluster({ seed: 23, runTurns: eventLoopTurns, ranges: 3 })
  cluster.startAll()
  expect(await cluster.clock.runUntil(() => cluster.isReady(), 30_000)).toBe(true)
})

const nodeAt = (i: number) => cluster.nodes()[i % cluster.nodes().length]!

function put(key: string, guard: WriteGuard): Promise<Version> {
  const written = new Promise<Version>((resolve, reject) => {
    const onDone = (error: unknown, version: Version): void => (error ? reject(error) : resolve(version))
    nodeAt(0).router.put(key, Buffer.from('v'), cluster.clock.now() + 10_000, onDone, { guard })
  })
  return cluster.settle(written, 11_000)
}

function isPresent(key: string, through: number): Promise<boolean> {
  const read = new Promise<boolean>((resolve, reject) => {
    nodeAt(through).router.get(key, cluster.clock.now() + 10_000, (error, found) =>
      error ? reject(error) : resolve(found !== undefined),
    )
  })
  return cluster.settle(read, 11_000)
}

async function scan(through: number, at: Version, limit = 1_000, start = SPAN.start) {
  const plan = { ...SPAN, start, reverse: false, limit, bytesMax: 1 << 20, values: true, at }
  return cluster.settle(nodeAt(through).router.scan(plan, cluster.clock.now() + 10_000), 11_000)
}

/** Counts the data rows and expiry rows on all machines. */
async function rowsLeft(): Promise<number> {
  let count = 0
  for (const { engine } of cluster.machines) {
    const snapshot = engine.snapshot()
    for (const span of [
      { start: `d${SPAN.start}`, end: `d${SPAN.end}` },
      { start: 'x', end: 'y' },
    ]) {
      const iterator = snapshot.iterate({ ...span, reverse: false })
      count += (await cluster.settle(iterator.next(1_000), 1_000)).length
      await cluster.settle(iterator.close(), 1_000)
    }
    await cluster.settle(snapshot.close(), 1_000)
  }
  return count
}

function appliedIndexes(): number[] {
  const replicas = cluster.machines.flatMap((machine) => machine.replicas)
  return replicas
    .filter(({ descriptor }) => descriptor.rangeId !== SYSTEM_RANGE_ID)
    .map(({ state }) => state.appliedIndex)
}

test('entries expire on all nodes, but a slow cursor still sees its snapshot', async () => {
  for (const key of KEYS) await put(key, { ttlMs: 20_000 })
  const snapshots = nodeAt(0).snapshots
  const at = await cluster.settle(
    new Promise<Version>((resolve, reject) =>
      snapshots.open(0, cluster.clock.now() + 5_000, (error, opened) => (error ? reject(error) : resolve(opened))),
    ),
    6_000,
  )
  const seen: string[] = []
  for (let start = SPAN.start, more = true; more;) {
    const page = await scan(seen.length, at, 5, start)
    seen.push(...page.entries.map(({ key }) => key))
    more = page.more
    start = `${seen.at(-1)}\0`
    await cluster.clock.run(8_000)
  }
  expect(seen).toEqual(KEYS)
  for (let through = 0; through < 3; through++) {
    expect(await isPresent(KEYS[through]!, through)).toBe(false)
    expect((await scan(through, 0)).entries).toEqual([])
    expect((await scan(through, at)).entries).toHaveLength(KEYS.length)
  }
  snapshots.close(at, false)
  expect(cluster.failures).toEqual([])
})

test('expired entries leave all disks within a minute, and then the ranges stop writing', async () => {
  for (const key of KEYS) await put(key, { ttlMs: 5_000 })
  await cluster.clock.run(4_000)
  expect(await rowsLeft()).toBeGreaterThan(KEYS.length)
  await cluster.clock.run(60_000)
  expect(await rowsLeft()).toBe(0)
  const written = appliedIndexes()
  await cluster.clock.run(60_000)
  expect(appliedIndexes()).toEqual(written)
  expect(cluster.failures).toEqual([])
})

test('an expired entry never reappears, despite clock jumps and leader changes', async () => {
  const gone = new Set<string>()
  const snapshots: { readonly at: Version; readonly keys: readonly string[] }[] = []
  for (const [i, key] of KEYS.entries()) await put(key, { ttlMs: 2_000 + 1_500 * i })
  const offsetsMs = [-3_600_000, 9_000, -40_000, 0, 15_000, -5_000]
  for (const [round, offsetMs] of offsetsMs.entries()) {
    const machine = cluster.machines[round % 3]!
    machine.clock.jump(offsetMs)
    if (round % 2 === 1) {
      machine.crash('killed')
      expect(await cluster.clock.runUntil(() => machine.status.kind === 'down', 10_000)).toBe(true)
      machine.start()
      expect(await cluster.clock.runUntil(() => cluster.isReady(), 60_000)).toBe(true)
      machine.clock.jump(offsetMs)
    }
    for (const [i, key] of KEYS.entries()) {
      if (!(await isPresent(key, i))) gone.add(key)
      else expect(gone).not.toContain(key)
    }
    const { entries, at } = await scan(round, 0)
    const keys = entries.map(({ key }) => key)
    for (const key of keys) expect(gone).not.toContain(key)
    for (const earlier of snapshots.slice(-1)) {
      const again = await scan(round + 1, earlier.at).catch((error) => error.code)
      if (again !== 'SNAPSHOT_EXPIRED')
        expect(again.entries.map(({ key }: { key: string }) => key)).toEqual(earlier.keys)
    }
    snapshots.push({ at, keys })
    for (const key of KEYS) if (!keys.includes(key)) gone.add(key)
    await cluster.clock.run(3_000)
  }
  expect(gone.size).toBeGreaterThan(3)
  await cluster.clock.run(120_000)
  expect((await scan(0, 0)).entries).toEqual([])
  expect(cluster.failures).toEqual([])
})

test('transfers of the system range skip no time', async () => {
  const aheadMs = async () => (await put(KEYS[0]!, { ttlMs: 3_000 })) / 1_000 - cluster.clock.now()
  const before = await aheadMs()
  for (let i = 0; i < 6; i++) {
    const { placement, identity } = nodeAt(i)
    const operator = { kind: 'transfer-leader', rangeId: SYSTEM_RANGE_ID, nodeId: identity.nodeId } as const
    const { operatorId } = await cluster.settle(placement.startOperator(operator), 10_000)
    await cluster.settle(placement.awaitOperator(operatorId, 10_000), 11_000)
    expect((await aheadMs()) - before).toBeLessThan(100)
  }
  expect(cluster.failures).toEqual([])
})

test.each(['the oracle', 'all nodes'])('crashes of %s skip no time', async (victim) => {
  const aheadMs = async () =>
    (await put(KEYS[0]!, { ttlMs: 3_000 })) / 1_000 - Math.max(...cluster.machines.map(({ clock }) => clock.wallMs()))
  for (let i = 0; i < 3; i++) {
    await aheadMs()
    const crashed = cluster.machines.filter(
      ({ replicas }) =>
        victim === 'all nodes' ||
        replicas.some(({ descriptor, isReadyLeader }) => descriptor.rangeId === SYSTEM_RANGE_ID && isReadyLeader),
    )
    for (const machine of crashed) machine.crash('killed')
    expect(await cluster.clock.runUntil(() => crashed.every(({ status }) => status.kind === 'down'), 10_000)).toBe(true)
    for (const machine of crashed) machine.start()
    expect(await cluster.clock.runUntil(() => cluster.nodes().length === 3, 10_000)).toBe(true)
    expect(await aheadMs()).toBeLessThanOrEqual(1)
  }
  expect(cluster.failures).toEqual([])
})
