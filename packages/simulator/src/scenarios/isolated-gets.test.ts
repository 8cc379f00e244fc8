import { sleep } from '@cordillera/base'
import { expect, test } from 'vitest'
import { WatchFixture } from '../testing/watch-fixture.js'
import { get, PREFIX } from '../workloads/requests.js'

/** A healthy get crosses the network four times. */
const HEALTHY_MS = 1
const delays = { minMs: HEALTHY_MS / 4, maxMs: HEALTHY_MS / 4, rareEvery: 1, rareMs: 0 }
const TROUBLED = '1'
const HEALTHY = 'z'

/** The first of five machines leads two ranges, which have no follower's machine in common. */
async function start(): Promise<WatchFixture> {
  const world = await WatchFixture.start({ nodes: 5, delays })
  const ids = world.cluster.nodes().map(({ identity }) => identity.nodeId)
  const place = async (key: string, wanted: readonly number[]): Promise<void> => {
    const rangeId = world.rangeOf(key)
    const nodes = () => world.replicaOf(world.leaderOf(key), key)!.descriptor.replicas.map(({ nodeId }) => nodeId)
    for (const add of wanted.filter((id) => !nodes().includes(id))) {
      const remove = nodes().find((id) => !wanted.includes(id))!
      await world.operate({ kind: 'change-replicas', rangeId, add, remove })
      await world.pass(1_500)
    }
    if (world.leaderOf(key).node !== world.node)
      await world.operate({ kind: 'transfer-leader', rangeId, nodeId: ids[0]! })
    await world.pass(500)
  }
  await place(TROUBLED, ids.slice(0, 3))
  await place(HEALTHY, [ids[0]!, ...ids.slice(3)])
  return world
}

test.each([
  ['are killed', 0],
  ['fall silent', 1],
  ['answer 30 ms late', 1],
] as const)('if the followers of a range %s, %i gets of another range are delayed', async (fault, delayed) => {
  const world = await start()
  const { clock, machines, network } = world.cluster
  const client = await world.connect()
  const read = (key: string) => get(client, PREFIX + key, world.deadlineMs)
  for (const key of [TROUBLED, HEALTHY]) await world.settle(read(key))
  for (const i of [1, 2]) {
    const link = [`machine-${i + 1}:7000`, 'machine-1:7000'] as const
    if (fault === 'are killed') machines[i]!.crash('killed')
    else if (fault === 'fall silent') network.block(...link)
    else network.slow(...link, 30)
  }
  const endMs = clock.now() + 1_000
  const durationsMs: number[] = []
  const readHealthy = async (): Promise<void> => {
    while (clock.now() < endMs) {
      const beganMs = clock.now()
      await read(HEALTHY)
      durationsMs.push(clock.now() - beganMs)
    }
  }
  // At this interval, a few of these gets share a request with a healthy one, and most do not.
  const readTroubled = async (): Promise<void> => {
    for (; clock.now() < endMs; await sleep(clock, 7.3)) read(TROUBLED).catch(() => {})
  }
  await world.settle(Promise.all([readTroubled(), readHealthy()]))
  expect(durationsMs.filter((ms) => ms > 2 * HEALTHY_MS)).toHaveLength(delayed)
  expect(Math.max(...durationsMs)).toBeLessThan(12)
  expect(world.cluster.failures).toEqual([])
})
