import { Buffer } from 'node:buffer'
import { readSmallFile, replaceSmallFile } from '@cordillera/node'
import { keyAtFraction, keyspacePrefix, spanContains } from '@cordillera/ranges'
import { expect, test } from 'vitest'
import { SimulatedCluster } from '../simulated-cluster.js'
import { eventLoopTurns } from '../testing/event-loop-turns.js'

/**
 * A state database is damaged while its node is down. The node keeps its id, its replicas are
 * replaced from their peers, and no acknowledged value is lost.
 */
const KEYS = Array.from({ length: 40 }, (_, i) => `${keyspacePrefix('default')}${keyAtFraction(i / 40)}row`)

async function bootstrap(nodes: number): Promise<SimulatedCluster> {
  const cluster = new SimulatedCluster({ seed: 5, runTurns: eventLoopTurns, ranges: 3, nodes })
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

const kinds = ['lost batch', 'lost'] as const

test.each(kinds)('a node with damaged state (%s) has its replicas replaced', async (kind) => {
  const cluster = await bootstrap(3)
  const machine = cluster.machines[1]!
  const { nodeId } = machine.node!.identity
  const former = machine.replicas.map(({ replicaId }) => replicaId)
  expect(machine.rotState(cluster.fork(), kind)).toMatch(new RegExp(`^${kind}`))
  machine.start()
  expect(await cluster.clock.runUntil(() => machine.node !== undefined, 10_000)).toBe(true)
  expect(machine.node!.identity.nodeId).toBe(nodeId)
  await expectValues(cluster)
  // A new replica is a learner at first, and cannot lead until it has replaced the damaged one.
  const areVoters = (): boolean =>
    machine.descriptors.every(({ replicas }) => replicas.every(({ type }) => type === 'voter'))
  const isReplaced = (): boolean => machine.replicas.length === former.length && areVoters() && cluster.isReady()
  expect(await cluster.clock.runUntil(isReplaced, 60_000)).toBe(true)
  expect(machine.replicas.filter(({ replicaId }) => former.includes(replicaId))).toEqual([])
  // Make the new replicas leaders, so that they serve the reads.
  for (const { descriptor } of machine.replicas) {
    await cluster.settle(
      cluster.nodes()[0]!.operations.replicaChanger.transfer(descriptor.rangeId, nodeId, 10_000),
      20_000,
    )
  }
  await expectValues(cluster)
})

test('a replica that is not yet in the replica list file returns after the state is lost', async () => {
  const cluster = await bootstrap(3)
  const machine = cluster.machines[1]!
  const { operations, identity } = cluster.nodes()[0]!
  const before = machine.replicas.length
  const replicaList = await cluster.settle(readSmallFile(machine.identityDisk, 'replicas'), 1_000)
  const key = KEYS.at(-3)!
  const left = machine.descriptors.find((descriptor) => spanContains(descriptor, key))!
  const rangeId = await cluster.settle(operations.rangeIds.allocate(), 10_000)
  const goal = { rangeId: left.rangeId, version: left.epoch.version, key, rightId: rangeId }
  await cluster.settle(operations.splitter.split(goal, 10_000), 20_000)
  await cluster.settle(put(cluster, KEYS.at(-1)!), 6_000)
  await cluster.clock.run(1_000)
  // Only a leader that stays in office remembers what the replica has acknowledged.
  await cluster.settle(operations.replicaChanger.transfer(rangeId, identity.nodeId, 10_000), 20_000)
  await cluster.clock.run(1_000)
  machine.rotState(cluster.fork(), 'lost')
  await cluster.settle(replaceSmallFile(machine.identityDisk, 'replicas', replicaList!), 1_000)
  machine.start()
  const isBack = (): boolean => machine.node !== undefined && machine.replicas.length === before + 1
  expect(await cluster.clock.runUntil(isBack, 60_000)).toBe(true)
  await cluster.settle(operations.replicaChanger.transfer(rangeId, machine.node!.identity.nodeId, 10_000), 20_000)
  await expectValues(cluster)
})

test('a replica whose staged snapshot is unreadable is replaced', async () => {
  const cluster = await bootstrap(3)
  const machine = cluster.machines[1]!
  const { nodeId } = machine.node!.identity
  const before = machine.replicas.length
  machine.rotState(cluster.fork(), 'lost')
  machine.start()
  const staged = () => machine.logDisk.names().find((name) => name.startsWith('staged-snapshot-'))
  expect(await cluster.clock.runUntil(() => staged() !== undefined, 60_000)).toBe(true)
  const name = staged()!
  const lostId = Number(name.split('-').at(-1))
  machine.logDisk.fail({ operation: 'read', code: 'EIO', name })
  expect(await cluster.clock.runUntil(() => staged() !== name, 60_000)).toBe(true)
  const isReplaced = (): boolean =>
    machine.replicas.length === before &&
    cluster.isReady() &&
    machine.descriptors.every(({ replicas }) => replicas.length === 3 && replicas.every(({ type }) => type === 'voter'))
  expect(await cluster.clock.runUntil(isReplaced, 120_000)).toBe(true)
  expect(machine.replicas.map(({ replicaId }) => replicaId)).not.toContain(lostId)
  for (const { rangeId } of machine.descriptors) {
    await cluster.settle(cluster.nodes()[0]!.operations.replicaChanger.transfer(rangeId, nodeId, 10_000), 20_000)
  }
  await expectValues(cluster)
})

test.each(kinds)('a single-node cluster with damaged state (%s) always refuses to start', async (kind) => {
  const cluster = await bootstrap(1)
  const machine = cluster.machines[0]!
  expect(machine.rotState(cluster.fork(), kind)).toContain(kind)
  for (let i = 0; i < 2; i++) {
    machine.start()
    expect(await cluster.clock.runUntil(() => machine.status.kind === 'failed', 10_000)).toBe(true)
    expect(machine.status).toMatchObject({ error: { code: 'STATE_DAMAGED' } })
  }
})
