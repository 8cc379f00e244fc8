import { Buffer } from 'node:buffer'
import type { RebalanceStatus } from '@cordillera/api'
import { type Key, mapLimited, promised, SeededRandom, sleep } from '@cordillera/base'
import { keyAtFraction } from '@cordillera/ranges'
import { type SimulatedNode, VirtualCluster } from '@cordillera/simulator'
import { expect, test } from 'vitest'
import { eventLoopTurns } from '../testing/event-loop-turns.js'
import { connect, PREFIX } from '../workloads/requests.js'

const VALUE = Buffer.alloc(64 << 10)
const KEYS = Array.from({ length: 64 }, (_, i) => PREFIX + keyAtFraction(i / 64))
const IN_FLIGHT = 48

/**
 * Three nodes hold one range. `fillLinks` narrows their links to 8 Mbit/s, and starts a client's
 * gets.
 */
async function start() {
  const cluster = new VirtualCluster({ seed: 1, runTurns: eventLoopTurns, nodes: 3, ranges: 1, segmentBytes: 1 << 20 })
  const { clock } = cluster
  cluster.startAll()
  expect(await clock.runUntil(() => cluster.isReady(), 30_000)).toBe(true)
  const { router } = await cluster.settle(connect(cluster, 'client:1', cluster.machines), 10_000)
  const put = (key: Key) => promised((done) => router.put(key, VALUE, clock.now() + 30_000, done))
  await cluster.settle(mapLimited(KEYS, IN_FLIGHT, put), 30_000)
  await clock.run(2_000)

  const random = new SeededRandom(1)
  const repeat = async (): Promise<never> => {
    for (;;) await promised((done) => router.get(KEYS[random.below(KEYS.length)]!, clock.now() + 30_000, done))
  }
  const fillLinks = (): void => {
    for (const { address } of cluster.machines) cluster.network.narrowHost(address, 1_000, { queueMs: 250 })
    for (let i = 0; i < IN_FLIGHT; i++) void repeat()
  }
  return { cluster, fillLinks }
}

test('doctor, the status and the metrics name a link that is filled by gets', { timeout: 120_000 }, async () => {
  const { cluster, fillLinks } = await start()
  const node = cluster.machines[0]!.node!
  const pollUntil = async (isReached: (status: RebalanceStatus) => boolean): Promise<RebalanceStatus> => {
    for (let seconds = 0; ; seconds++) {
      const status = await cluster.settle(node.health.rebalances.status(), 10_000)
      if (isReached(status)) return status
      expect(seconds, JSON.stringify(status)).toBeLessThan(120)
      await cluster.clock.run(1_000)
    }
  }
  expect(await pollUntil(() => true)).toMatchObject({ bottleneck: null })
  fillLinks()

  const full = await pollUntil(({ bottleneck }) => bottleneck !== null)
  expect(full).toMatchObject({ balanced: false, bottleneck: { resource: 'link', isFull: true } })
  const { nodeId } = full.bottleneck!
  const metrics = cluster.machines.map((machine) => machine.node!.metrics()['utilization_ratio{resource="link"}'])
  expect(metrics.filter((utilization) => utilization >= 0.8)).toHaveLength(1)
  const { findings } = await cluster.settle(node.doctor(), 10_000)
  expect(findings).toMatchObject([{ code: 'BOTTLENECK', title: `The network link of node ${nodeId} is full` }])

  const rested = await pollUntil(({ balanced }) => balanced)
  expect(rested.bottleneck).toMatchObject({ resource: 'link', remedy: 'add-nodes' })
  // Each of three nodes has at least three ranges to lead, and there is the system range.
  expect(rested.nodes[0]!.now.replicas).toBeGreaterThanOrEqual(10)
})

test.each([
  ['its followers stall', false, false],
  ['its followers use up their CPU limits', false, true],
  ['it stalls itself', true, false],
])("a leader's link does not look full while %s", async (_, isLeaderSlow, isCpuFull) => {
  const { cluster } = await start()
  const { clock, machines } = cluster
  const leader = machines.find(({ replicas }) =>
    replicas.some((one) => one.isReadyLeader && one.descriptor.rangeId !== 1),
  )!
  const slow = machines.filter((machine) => (machine === leader) === isLeaderSlow)
  // Under a CPU limit, the timers may always fall into the part of a period in which a process runs.
  const runMs = 1
  const periodMs = isCpuFull ? 100 : 230
  const throttle = async (machine: SimulatedNode): Promise<never> => {
    await sleep(clock, 100 - (machine.clock.now() % 100) + runMs / 2)
    for (;;) {
      if (isCpuFull) machine.cpu.charge(periodMs)
      machine.pause()
      await sleep(clock, periodMs - runMs)
      machine.resume()
      await sleep(clock, runMs)
    }
  }
  for (const machine of slow) void throttle(machine)
  const utilizations: number[] = []
  for (let i = 0; i < 200; i++) {
    leader.node!.router.put(KEYS[0]!, VALUE.subarray(0, 16 << 10), leader.clock.now() + 30_000, () => {})
    await clock.run(100)
    utilizations.push(leader.node!.metrics()['utilization_ratio{resource="link"}'])
  }
  // The first seconds pass before the lag is known.
  expect(Math.max(...utilizations.slice(150))).toBeLessThan(0.1)
})
