import { sleep } from '@cordillera/base'
import { PeerLinks, REQUEST_GAP_MS } from '@cordillera/rpc'
import { afterEach, expect, test, vi } from 'vitest'
import { WatchFixture } from '../testing/watch-fixture.js'
import { get, PREFIX } from '../workloads/requests.js'

/** A healthy get crosses the network at most four times. */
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

afterEach(() => void vi.restoreAllMocks())

test.each([
  ['leader', 'are killed', 0],
  ['leader', 'fall silent', 1],
  ['leader', 'answer 30 ms late', 1],
  ['client', 'are killed', 0],
  ['client', 'fall silent', 1],
  ['client', 'answer 30 ms late', 1],
] as const)('if the %s asks followers that %s, %i gets of another range are delayed', async (asker, fault, delayed) => {
  // A client leaves the confirmation to a leader that seems busy.
  if (asker === 'leader') vi.spyOn(PeerLinks.prototype, 'lagMsOf').mockReturnValue(REQUEST_GAP_MS)
  const world = await start()
  const { clock, machines, network } = world.cluster
  const client = await world.connect()
  const read = (key: string) => get(client, PREFIX + key, world.deadlineMs)
  for (const key of [TROUBLED, HEALTHY]) await world.settle(read(key))
  const askers = ['machine-1:7000', 'client-1:1']
  for (const follower of machines.slice(1, 3)) {
    if (fault === 'are killed') follower.crash('killed')
    else if (fault === 'fall silent') for (const to of askers) network.block(follower.address, to)
    else for (const to of askers) network.slow(follower.address, to, 30)
  }
  // Until the resets of their connections have arrived, killed followers only seem silent.
  if (fault === 'are killed') await world.pass(HEALTHY_MS)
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
