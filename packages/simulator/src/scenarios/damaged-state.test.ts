import { Buffer } from 'node:buffer'
import { SeededRandom } from '@cordillera/base'
import { keyAtFraction, keyspacePrefix } from '@cordillera/ranges'
import { expect, test } from 'vitest'
import { SimulatedCluster } from '../environment/simulated-cluster.js'
import { turnsOfNode } from '../testing/turns-of-node.js'

/**
 * A state database is damaged while its node is down. The node keeps its id, its replicas are
 * replaced from their peers, and no acknowledged value is lost.
 */
const KEYS = Array.from({ length: 40 }, (_, i) => `${keyspacePrefix('default')}${keyAtFraction(i / 40)}row`)

async function founded(nodes: number): Promise<SimulatedCluster> {
  const cluster = new SimulatedCluster({ seed: 5, runTurns: turnsOfNode, ranges: 3, nodes })
  cluster.startAll()
  expect(await cluster.clock.runUntil(() => cluster.isReady(), 30_000)).toBe(true)
  for (const key of KEYS) {
    await cluster.settle(put(cluster, key), 6_000)
    // Spread the writes over several flushes.
    await cluster.clock.run(500)
  }
  return cluster
}

function put(cluster: SimulatedCluster, key: string): Promise<void> {
  const { router } = cluster.nodes()[0]!
  const value = Buffer.from(`value of ${key}`)
  return new Promise<void>((resolve, reject) => {
    router.put(key, value, cluster.clock.now() + 5_000, (error) => (error ? reject(error) : resolve()))
  })
}

async function expectValues(cluster: SimulatedCluster): Promise<void> {
  const { router } = cluster.nodes()[0]!
  for (const key of KEYS) {
    const read = new Promise((resolve, reject) => {
      router.get(key, cluster.clock.now() + 5_000, (error, found) =>
        error ? reject(error) : resolve(found && Buffer.from(found.value).toString()),
      )
    })
    expect(await cluster.settle(read, 6_000)).toBe(`value of ${key}`)
  }
}

/** Seeds that make `rotState` lose one batch, or the whole database. */
const kinds = [
  ['lost batch', 5],
  ['lost', 7],
] as const

test.each(kinds)('a node with damaged state (%s) has its replicas replaced', async (kind, seed) => {
  const cluster = await founded(3)
  const machine = cluster.machines[1]!
  const { nodeId } = machine.node!.identity
  const former = machine.replicas.map(({ replicaId }) => replicaId)
  expect(machine.rotState(new SeededRandom(seed))).toMatch(new RegExp(`^${kind}`))
  machine.start()
  expect(await cluster.clock.runUntil(() => machine.node !== undefined, 10_000)).toBe(true)
  expect(machine.node!.identity.nodeId).toBe(nodeId)
  await expectValues(cluster)
  const isReplaced = (): boolean => machine.replicas.length === former.length && cluster.isReady()
  expect(await cluster.clock.runUntil(isReplaced, 60_000)).toBe(true)
  expect(machine.replicas.filter(({ replicaId }) => former.includes(replicaId))).toEqual([])
  // Make the new replicas leaders, so that they serve the reads.
  for (const { descriptor } of machine.replicas) {
    await cluster.settle(
      cluster.nodes()[0]!.operations.replicaChanges.transfer(descriptor.rangeId, nodeId, 10_000),
      20_000,
    )
  }
  await expectValues(cluster)
})

test.each(kinds)('a lone node with damaged state (%s) always refuses to start', async (_, seed) => {
  const cluster = await founded(1)
  const machine = cluster.machines[0]!
  machine.rotState(new SeededRandom(seed))
  for (let i = 0; i < 2; i++) {
    machine.start()
    expect(await cluster.clock.runUntil(() => machine.status.kind === 'failed', 10_000)).toBe(true)
    expect(machine.status).toMatchObject({ error: { code: 'STATE_DAMAGED' } })
  }
})
