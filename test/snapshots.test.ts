import { expect, test } from 'vitest'
import type { LocalCluster, NodeProcess } from '../tools/local-cluster.ts'
import { eventually } from './support/eventually.ts'
import { InvariantWorkload } from './support/invariant-workload.ts'
import { afterTest, startCluster } from './support/scratch.ts'
import { sized } from './support/sized.ts'

const SYSTEM_RANGE = 1

test('kill -9 of the oracle causes no torn snapshot and no lost or double increment', {
  timeout: 300_000,
}, async () => {
  const cluster = await startCluster()
  const clients = new InvariantWorkload(cluster)
  afterTest(() => clients.stop().catch(() => {}))
  clients.start()
  await untilProgress(clients)
  const killed = new Set<string>()
  for (let i = 0; i < sized(1, 3); i++) {
    const node = await oracleNode(cluster)
    killed.add(node.name)
    await node.kill()
    await untilProgress(clients)
    node.start()
    await node.waitUntilReady()
    await untilProgress(clients)
  }
  await Promise.all(cluster.nodes.map((node) => node.kill()))
  await cluster.start()
  await untilProgress(clients)
  await clients.stop()
  console.log(`oracles killed on ${[...killed].join(', ')}: ${JSON.stringify(clients.counts)}`)
  expect(clients.violations).toEqual([])
  expect(clients.counts.repeated).toBeGreaterThan(0)
  expect(clients.counts.mismatches).toBeGreaterThan(0)
})

async function untilProgress({ counts, violations }: InvariantWorkload): Promise<void> {
  const { rounds, snapshots, increments } = counts
  await eventually(
    'progress of every client',
    () =>
      violations.length > 0 ||
      (counts.rounds >= rounds + sized(5, 20) &&
        counts.snapshots >= snapshots + 5 &&
        counts.increments >= increments + sized(15, 50)),
    60_000,
  )
}

async function oracleNode(cluster: LocalCluster): Promise<NodeProcess> {
  return eventually('a leader of the system range', async () => {
    const [any] = cluster.nodes
    const { ranges } = await any!.json('/v1/admin/ranges?limit=1000')
    const { nodes } = await any!.json('/v1/admin/nodes')
    const leader = ranges.find(({ rangeId }) => rangeId === SYSTEM_RANGE)?.leader
    const address = nodes.find(({ nodeId }) => nodeId === leader)?.httpAddress
    return cluster.nodes.find(({ httpAddress }) => httpAddress === address)
  })
}
