import { Buffer } from 'node:buffer'
import { every, SeededRandom } from '@cordillera/base'
import { keyAtFraction, SYSTEM_RANGE_ID } from '@cordillera/ranges'
import { VirtualCluster } from '@cordillera/simulator'
import { expect, test } from 'vitest'
import { eventLoopTurns } from '../testing/event-loop-turns.js'
import { connect, PREFIX } from '../workloads/requests.js'

const VALUE = Buffer.alloc(8 << 10)
const KEYS = Array.from({ length: 64 }, (_, i) => PREFIX + keyAtFraction(i / 64))

/** One range has served a light, steady load for a minute. It is busy, but nothing is full. */
async function start(nodes: number, putsPerSec: number) {
  const cluster = new VirtualCluster({ seed: 1, runTurns: eventLoopTurns, nodes, ranges: 1, segmentBytes: 1 << 20 })
  const { clock, machines } = cluster
  cluster.startAll()
  expect(await clock.runUntil(() => cluster.isReady(), 30_000)).toBe(true)
  const { router } = await cluster.settle(connect(cluster, 'client:1', machines), 10_000)
  const random = new SeededRandom(1)
  const put = () => router.put(KEYS[random.below(KEYS.length)]!, VALUE, clock.now() + 30_000, () => {})
  every(clock, 1_000 / putsPerSec, put)
  await clock.run(60_000)
  const userReplicas = (machine: (typeof machines)[number]) =>
    machine.replicas.filter(({ descriptor }) => descriptor.rangeId !== SYSTEM_RANGE_ID)
  const userRanges = (): number =>
    new Set(machines.flatMap(userReplicas).map(({ descriptor }) => descriptor.rangeId)).size
  const awaitRanges = async (isWanted: (ranges: number) => boolean, secondsMax: number): Promise<void> => {
    for (let seconds = 0; !isWanted(userRanges()); seconds++) {
      expect(seconds, `${userRanges()} ranges`).toBeLessThan(secondsMax)
      await clock.run(1_000)
    }
  }
  return { cluster, userReplicas, userRanges, awaitRanges }
}

test("a follower's disk that is slow for 15 seconds splits nothing", async () => {
  const { cluster, userReplicas, userRanges } = await start(6, 50)
  const follower = cluster.machines.find((machine) =>
    userReplicas(machine).some(({ isReadyLeader }) => !isReadyLeader),
  )!
  follower.syncExtraMs = 30
  await cluster.clock.run(15_000)
  expect(follower.node!.metrics()['utilization_ratio{resource="disk"}']).toBeGreaterThan(0.8)
  follower.syncExtraMs = 0
  await cluster.clock.run(30_000)
  expect(userRanges()).toBe(1)
})

test('ranges that slow links have split merge under the same load, although the driver changes', {
  tags: 'nightly',
}, async () => {
  const { cluster, awaitRanges } = await start(3, 20)
  const { clock, machines, network } = cluster
  for (const { address } of machines) network.narrowHost(address, 300, { queueMs: 250 })
  await awaitRanges((ranges) => ranges > 2, 180)
  network.heal()
  await clock.run(30_000)

  const successor = machines.find(({ replicas }) =>
    replicas.some(({ descriptor, isReadyLeader }) => descriptor.rangeId === SYSTEM_RANGE_ID && !isReadyLeader),
  )!.node!
  const transfer = { kind: 'transfer-leader', rangeId: SYSTEM_RANGE_ID, nodeId: successor.identity.nodeId } as const
  await cluster.settle(successor.placement.startOperator(transfer), 10_000)
  await awaitRanges((ranges) => ranges === 1, 900)
})
