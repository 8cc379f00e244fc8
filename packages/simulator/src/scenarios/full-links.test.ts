import { Buffer } from 'node:buffer'
import { type Key, mapLimited, promised, SeededRandom } from '@cordillera/base'
import { keyAtFraction } from '@cordillera/ranges'
import { expect, test } from 'vitest'
import { VirtualCluster } from '../environment/simulated-cluster.js'
import { turnsOfNode } from '../testing/turns-of-node.js'
import { connect, PREFIX } from '../workloads/requests.js'

/** 8 Mbit/s in each direction. */
const LINK_BYTES_PER_MS = 1_000
const DATA_BYTES = 4 << 20
const IN_FLIGHT = 48

interface Workload {
  readonly call: 'put' | 'get'
  readonly valueBytes: number
}

const PUTS: Workload = { call: 'put', valueBytes: 16 << 10 }
const GETS: Workload = { call: 'get', valueBytes: 2 << 10 }

/** Three nodes with default settings serve one client in a closed loop. The other nodes have not started. */
async function start(nodes: number, { call, valueBytes }: Workload) {
  const seed = Number(process.env.SEED ?? 1)
  const cluster = new VirtualCluster({ seed, runTurns: turnsOfNode, nodes: 3, late: nodes - 3, ranges: 1, segmentBytes: 1 << 20 })
  const { clock } = cluster
  cluster.startAll()
  expect(await clock.runUntil(() => cluster.isReady(), 30_000)).toBe(true)
  const { router } = await cluster.settle(connect(cluster, 'client:1', cluster.machines.slice(0, 3)), 10_000)
  const count = DATA_BYTES / valueBytes
  const keys = Array.from({ length: count }, (_, i) => PREFIX + keyAtFraction(i / count))
  const value = Buffer.alloc(valueBytes)
  const calls = {
    put: (key: Key) => promised((done) => router.put(key, value, clock.now() + 30_000, done)),
    get: (key: Key) => promised((done) => router.get(key, clock.now() + 30_000, done)),
  }
  await cluster.settle(mapLimited(keys, IN_FLIGHT, calls.put), 30_000)
  await clock.run(2_000)

  const random = new SeededRandom(seed)
  const outcomes = { done: 0, failed: 0 }
  const repeat = async (): Promise<never> => {
    for (;;) await calls[call](keys[random.below(count)]!).then(() => outcomes.done++, () => outcomes.failed++)
  }
  return {
    cluster,
    outcomes,
    startLoad: (): void => {
      for (let i = 0; i < IN_FLIGHT; i++) void repeat()
    },
    /** The rate as a share of what the links allow. A put enters three nodes, and a get leaves one. */
    shareOfLimit: async (seconds: number): Promise<number> => {
      const before = outcomes.done
      await clock.run(1_000 * seconds)
      const limit = (nodes * 1_000 * LINK_BYTES_PER_MS) / valueBytes / (call === 'put' ? 3 : 1)
      return (outcomes.done - before) / seconds / limit
    },
    rangeCount: () => new Set(cluster.machines.flatMap(({ replicas }) => replicas.map(({ descriptor }) => descriptor.rangeId))).size - 1,
  }
}

for (const { nodes, workload, goal, tags } of [
  { nodes: 6, workload: PUTS, goal: 0.8, tags: [] },
  { nodes: 6, workload: GETS, goal: 0.75, tags: ['nightly'] },
  { nodes: 9, workload: PUTS, goal: 0.8, tags: ['nightly'] },
]) {
  test(`${workload.call}s on full links gain from growing to ${nodes} nodes`, { tags, timeout: 600_000 }, async () => {
    const { cluster, outcomes, startLoad, shareOfLimit, rangeCount } = await start(nodes, workload)
    for (const { address } of cluster.machines) cluster.network.narrowHost(address, LINK_BYTES_PER_MS, { queueMs: 250 })
    startLoad()
    await cluster.clock.run(30_000)
    for (const machine of cluster.machines.slice(3)) machine.start()
    await cluster.clock.run(100_000)
    expect(await shareOfLimit(30)).toBeGreaterThan(goal)
    expect(outcomes.failed).toBe(0)
    expect(rangeCount()).toBeLessThanOrEqual(5 * nodes)
  })
}

test('the slow link of one client or of one follower causes no splits', async () => {
  for (const slow of ['client', 'follower']) {
    const { cluster, startLoad, rangeCount } = await start(3, PUTS)
    const follower = cluster.machines.find(({ replicas }) => replicas.every(({ isUsable }) => !isUsable))!
    for (const { address } of cluster.machines) cluster.network.narrowHost(address, 2 * LINK_BYTES_PER_MS)
    cluster.network.narrowHost('client:1', LINK_BYTES_PER_MS / 2)
    if (slow === 'follower') cluster.network.narrowHost(follower.address, LINK_BYTES_PER_MS / 4)
    startLoad()
    await cluster.clock.run(40_000)
    expect(rangeCount(), slow).toBe(1)
  }
})
