import { Buffer } from 'node:buffer'
import { type Key, mapLimited, promised, SeededRandom } from '@cordillera/base'
import { keyAtFraction } from '@cordillera/ranges'
import { type SimulatedNode, VirtualCluster } from '@cordillera/simulator'
import { expect, test } from 'vitest'
import { eventLoopTurns } from '../testing/event-loop-turns.js'
import { connect, PREFIX } from '../workloads/requests.js'

const VALUE = Buffer.alloc(16 << 10)
const BYTES_PER_MS = 500

/** Three nodes hold one range. The other nodes have not started. */
async function start(late: number, keyCount: number) {
  const seed = Number(process.env.SEED ?? 1)
  const cluster = new VirtualCluster({
    seed,
    runTurns: eventLoopTurns,
    nodes: 3,
    late,
    ranges: 1,
    segmentBytes: 4 << 20,
  })
  const { clock } = cluster
  cluster.startAll()
  expect(await clock.runUntil(() => cluster.isReady(), 30_000)).toBe(true)
  const { router } = await cluster.settle(connect(cluster, 'client:1', cluster.machines.slice(0, 3)), 10_000)
  const keys = Array.from({ length: keyCount }, (_, i) => PREFIX + keyAtFraction(i / keyCount))
  const put = (key: Key) => promised((done) => router.put(key, VALUE, clock.now() + 30_000, done))
  await cluster.settle(mapLimited(keys, 16, put), 30_000)

  const random = new SeededRandom(seed)
  const outcomes = { done: 0, failed: 0 }
  const repeat = async (): Promise<never> => {
    for (;;) {
      const outcome = await put(keys[random.below(keyCount)]!).then(
        () => 'done' as const,
        () => 'failed' as const,
      )
      outcomes[outcome]++
    }
  }
  return {
    cluster,
    outcomes,
    startLoad: (inFlight: number): void => {
      for (let i = 0; i < inFlight; i++) void repeat()
    },
    countPuts: async (ms: number): Promise<number> => {
      const before = outcomes.done
      await clock.run(ms)
      return outcomes.done - before
    },
  }
}

const dataOf = ({ replicas }: SimulatedNode) => replicas.filter(({ descriptor }) => descriptor.rangeId !== 1)

test('puts on full disks gain from growing to six nodes', { tags: 'nightly' }, async () => {
  const { cluster, outcomes, startLoad, countPuts } = await start(3, 32)
  for (const machine of cluster.machines) machine.diskBytesPerMs = BYTES_PER_MS
  // Together they take 0.4 s to write, so the disks count as slow.
  startLoad(12)
  const before = await countPuts(30_000)
  for (const machine of cluster.machines.slice(3)) machine.start()
  await cluster.clock.run(90_000)
  const after = await countPuts(30_000)
  expect(after / before).toBeGreaterThan(1.4)
  for (const machine of cluster.machines) expect(dataOf(machine)).not.toEqual([])
  expect([outcomes.failed, cluster.failures]).toEqual([0, []])
})

test('the range that fills its leader’s link can still move', async () => {
  const { cluster, outcomes, startLoad } = await start(1, 256)
  const { clock, machines, network } = cluster
  await cluster.settle(machines[0]!.node!.placement.setSettings({ placementEnabled: false }), 10_000)
  const target = machines[3]!
  target.start()
  expect(await clock.runUntil(() => target.node?.isReady() === true, 30_000)).toBe(true)
  for (const { address } of machines) network.narrowHost(address, 2 * BYTES_PER_MS, { queueMs: 20 })
  startLoad(48)
  const follower = machines.flatMap(dataOf).find(({ core }) => core.role !== 'leader')!
  const { operations, identity } = target.node!
  const move = operations.replicaChanger.replace(
    follower.descriptor.rangeId,
    follower.replicaId,
    identity.nodeId,
    150_000,
  )
  await cluster.settle(move, 160_000)
  expect([outcomes.failed, cluster.failures]).toEqual([0, []])
})

test('a leadership gets through a full link to a follower that has fallen behind', async () => {
  const { cluster, outcomes, startLoad } = await start(0, 256)
  const { clock, machines, network } = cluster
  await cluster.settle(machines[0]!.node!.placement.setSettings({ placementEnabled: false }), 10_000)
  for (const { address } of machines) network.narrowHost(address, 2 * BYTES_PER_MS, { queueMs: 20 })
  const leader = machines.find((machine) => dataOf(machine)[0]!.core.role === 'leader')!
  const target = machines.findLast((machine) => machine !== leader)!
  startLoad(48)
  network.narrow(leader.address, target.address, BYTES_PER_MS / 4)
  await clock.run(8_000)
  network.narrow(leader.address, target.address, Number.POSITIVE_INFINITY)
  const { operations, identity } = target.node!
  const { rangeId } = dataOf(target)[0]!.descriptor
  await cluster.settle(operations.replicaChanger.transfer(rangeId, identity.nodeId, 60_000), 70_000)
  expect([outcomes.failed, cluster.failures]).toEqual([0, []])
})
