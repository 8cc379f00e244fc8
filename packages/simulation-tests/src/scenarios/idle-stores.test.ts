import { promised } from '@cordillera/base'
import { keyspacePrefix, SYSTEM_RANGE_ID, TIMESTAMPS_PER_MS } from '@cordillera/ranges'
import { expect, test } from 'vitest'
import { SimulatedCluster } from '../simulated-cluster.js'
import { eventLoopTurns } from '../testing/event-loop-turns.js'

/** A flush that cannot get its safe point would wait for longer than any of these tests. */
const LIMITS = { stateFlushMs: 10_000, stateFlushWaitMsMax: 600_000, stateFlushBytes: 1 << 20 }

async function start(nodes: number, limits = LIMITS) {
  const cluster = new SimulatedCluster({ seed: 1, runTurns: eventLoopTurns, nodes, ranges: 1, limits })
  const { clock } = cluster
  const boot = async (): Promise<void> => {
    cluster.startAll()
    expect(await clock.runUntil(() => cluster.isReady(), 30_000)).toBe(true)
  }
  await boot()
  const node = () => cluster.nodes()[0]!
  const put = (bytes: number) => {
    const key = `${keyspacePrefix('default')}a`
    const written = promised<number>((done) => node().router.put(key, new Uint8Array(bytes), clock.now() + 9_000, done))
    return cluster.settle(written, 10_000)
  }
  return { cluster, clock, boot, node, put }
}

test.each([1, 3])('an idle cluster of %i stops writing, and its versions keep rising after a kill', async (nodes) => {
  const { cluster, clock, boot, put } = await start(nodes)
  const first = await put(10)
  await clock.run(40_000)
  const metrics = () => cluster.nodes().map((node) => node.metrics())
  const writes = () => metrics().map((each) => [each.log_fsync_total, each.state_flushes_total])
  const before = writes()
  expect(before.map(([, flushes]) => flushes)).not.toContain(0)
  // Peers that are behind must not make the oracle take its idle time for a leap.
  for (const { clock, replicas } of cluster.machines) {
    if (!replicas.some(({ descriptor, isReadyLeader }) => descriptor.rangeId === SYSTEM_RANGE_ID && isReadyLeader))
      clock.jump(-100_000)
  }
  await clock.run(140_000)
  expect(writes()).toEqual(before)

  const second = await put(10)
  expect(second).toBeGreaterThan(first)
  expect(Math.abs(second / TIMESTAMPS_PER_MS - clock.wallMs())).toBeLessThan(1_000)
  for (const machine of cluster.machines) machine.crash('killed')
  await clock.runUntil(() => cluster.machines.every(({ status }) => status.kind === 'down'), 10_000)
  for (const machine of cluster.machines) machine.clock.jump(-600_000)
  await boot()
  expect(await put(10)).toBeGreaterThan(second)
  expect(cluster.failures).toEqual([])
})

test('runs that are too short for a flush do not pile up in the log', async () => {
  const { cluster, clock, boot, node, put } = await start(1, { ...LIMITS, stateFlushMs: 600_000 })
  const machine = cluster.machines[0]!
  for (let run = 0; run < 20; run++) {
    await put(15_000)
    await cluster.settle(node().close(), 10_000)
    machine.crash('killed')
    await clock.runUntil(() => machine.status.kind === 'down', 10_000)
    await boot()
  }
  expect(node().metrics().log_segments).toBeLessThan(5)
  expect(cluster.failures).toEqual([])
})

test('a node says where its bytes are', async () => {
  const { cluster, clock, node, put } = await start(1)
  await put(15_000)
  await clock.run(15_000)
  const { disk } = (await cluster.settle(node().nodes(), 5_000))[0]!
  expect(disk!.data).toBeGreaterThan(10_000)
  expect(disk!.raftLog).toBeGreaterThan(0)
  expect(disk!.spareSegments).toBeGreaterThan(0)
  expect(node().metrics()['store_used_bytes{use="data"}']).toBe(disk!.data)
})
