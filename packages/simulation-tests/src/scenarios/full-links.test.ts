import { Buffer } from 'node:buffer'
import { type Key, mapLimited, promised, SeededRandom } from '@cordillera/base'
import { keyAtFraction } from '@cordillera/ranges'
import { VirtualCluster } from '@cordillera/simulator'
import { expect, test } from 'vitest'
import { eventLoopTurns } from '../testing/event-loop-turns.js'
import { connect, PREFIX } from '../workloads/requests.js'

/** 8 Mbit/s in each direction. */
const LINK_BYTES_PER_MS = 1_000
const VALUE = Buffer.alloc(16 << 10)
const KEYS = Array.from({ length: 256 }, (_, i) => PREFIX + keyAtFraction(i / 256))
const IN_FLIGHT = 48

/**
 * Three nodes with default settings hold one range, and a client is connected. The other nodes have
 * not started.
 */
async function start(nodes: number) {
  const sizes = { nodes: 3, late: nodes - 3, ranges: 1, segmentBytes: 1 << 20 }
  const cluster = new VirtualCluster({ seed: 1, runTurns: eventLoopTurns, ...sizes })
  const { clock } = cluster
  cluster.startAll()
  expect(await clock.runUntil(() => cluster.isReady(), 30_000)).toBe(true)
  const { router } = await cluster.settle(connect(cluster, 'client:1', cluster.machines.slice(0, 3)), 10_000)
  const put = (key: Key) => promised((done) => router.put(key, VALUE, clock.now() + 30_000, done))
  await cluster.settle(mapLimited(KEYS, IN_FLIGHT, put), 30_000)
  await clock.run(2_000)

  const random = new SeededRandom(1)
  const outcomes = { done: 0, failed: 0 }
  const get = (key: Key) => promised((done) => router.get(key, clock.now() + 30_000, done))
  const repeat = async (call: (key: Key) => Promise<unknown>): Promise<never> => {
    for (;;)
      await call(KEYS[random.below(KEYS.length)]!).then(
        () => outcomes.done++,
        () => outcomes.failed++,
      )
  }
  const startLoad = (kind: 'puts' | 'gets' = 'puts'): void => {
    for (let i = 0; i < IN_FLIGHT; i++) void repeat(kind === 'puts' ? put : get)
  }
  const putsPerSec = async (seconds: number): Promise<number> => {
    const before = outcomes.done
    await clock.run(1_000 * seconds)
    return (outcomes.done - before) / seconds
  }
  const userRanges = (): number => {
    const rangeIds = cluster.machines.flatMap(({ replicas }) => replicas.map(({ descriptor }) => descriptor.rangeId))
    return new Set(rangeIds).size - 1
  }
  return { cluster, outcomes, startLoad, putsPerSec, userRanges }
}

test('puts on full links gain from growing to six nodes', { timeout: 300_000 }, async () => {
  const { cluster, outcomes, startLoad, putsPerSec, userRanges } = await start(6)
  for (const { address } of cluster.machines) cluster.network.narrowHost(address, LINK_BYTES_PER_MS, { queueMs: 250 })
  startLoad()
  // One range's queue drains between its batches, so the link looks full in only some seconds.
  for (let seconds = 0; userRanges() === 1; await cluster.clock.run(1_000)) expect(seconds++).toBeLessThan(120)
  for (const machine of cluster.machines.slice(3)) machine.start()
  await cluster.clock.run(60_000)
  // A put enters three nodes, so no placement on the first three could reach this. Real links get
  // closer to their limit than simulated ones; `npm run bench -- scale-out` measures those.
  const limitOfThree = (1_000 * LINK_BYTES_PER_MS) / VALUE.length
  expect(await putsPerSec(20)).toBeGreaterThan(1.1 * limitOfThree)
  expect(outcomes.failed).toBe(0)
  expect(userRanges()).toBeLessThanOrEqual(4 * 6)
})

test('gets that fill a link split their range, although its queue drains between batches', async () => {
  const { cluster, startLoad, userRanges } = await start(3)
  for (const { address } of cluster.machines) cluster.network.narrowHost(address, LINK_BYTES_PER_MS, { queueMs: 250 })
  startLoad('gets')
  await cluster.clock.run(50_000)
  expect(userRanges()).toBeGreaterThan(1)
})

test.each(['client', 'follower'])('the slow link of one %s causes no splits', async (slow) => {
  const { cluster, startLoad, userRanges } = await start(3)
  const follower = cluster.machines.find(({ replicas }) => replicas.every(({ isReadyLeader }) => !isReadyLeader))!
  cluster.network.narrowHost('client:1', LINK_BYTES_PER_MS / 2)
  if (slow === 'follower') cluster.network.narrowHost(follower.address, LINK_BYTES_PER_MS / 4)
  startLoad()
  await cluster.clock.run(60_000)
  expect(userRanges()).toBe(1)
})
