import { Buffer } from 'node:buffer'
import type { SimulatedNode } from '@cordillera/simulator'
import { afterEach, expect, test } from 'vitest'
import { SimulatedCluster } from '../simulated-cluster.js'
import { eventLoopTurns } from '../testing/event-loop-turns.js'

/** A node lacks few entries, but they are large and its link is slow. */
const VALUES = 100
const VALUE_BYTES = 100_000
const BYTES_PER_MS = 1_250

let cluster: SimulatedCluster
afterEach(() => expect([...cluster.failures, ...cluster.checker.violations]).toEqual([]))

const until = async (condition: () => boolean) => expect(await cluster.clock.runUntil(condition, 60_000)).toBe(true)
const replicaOf = ({ replicas }: SimulatedNode) => replicas.find(({ descriptor }) => descriptor.rangeId !== 1)

async function start(nodes: number) {
  cluster = new SimulatedCluster({
    seed: 3,
    runTurns: eventLoopTurns,
    nodes,
    ranges: 1,
    segmentBytes: 1 << 20,
    limits: { stateFlushBytes: 1 << 20 },
  })
  cluster.startAll()
  await until(() => cluster.isReady())
  await cluster.settle(cluster.nodes()[0]!.placement.setSettings({ placementEnabled: false }), 10_000)
  await cluster.clock.run(3_000)
  const leader = cluster.machines.find((machine) => replicaOf(machine)?.core.role === 'leader')!
  return { leader, others: cluster.machines.filter((machine) => machine !== leader) }
}

async function put({ node, clock }: SimulatedNode, key: string, bytes: number): Promise<void> {
  const done = new Promise((resolve) =>
    node!.router.put(`default\x00${key}`, Buffer.alloc(bytes), clock.now() + 20_000, resolve),
  )
  expect(await cluster.settle(done, 30_000)).toBeUndefined()
}

async function fill(leader: SimulatedNode): Promise<void> {
  for (let i = 0; i < VALUES; i++) await put(leader, `${i}`, VALUE_BYTES)
  await cluster.clock.run(2_000)
}

async function withLaggingFollower() {
  const { leader, others } = await start(3)
  const [lagging, other] = others as [SimulatedNode, SimulatedNode]
  lagging.crash('killed')
  await fill(leader)
  cluster.network.narrowHost(lagging.address, BYTES_PER_MS)
  lagging.start()
  await until(() => lagging.node?.isReady() === true)
  const lacking = () => replicaOf(leader)!.core.lastIndex - replicaOf(lagging)!.core.lastIndex
  expect(lacking()).toBeGreaterThan(VALUES / 2)
  return { leader, lagging, other, lacking }
}

test('a node may not stop while another lacks a few large entries', async () => {
  const { other, lacking } = await withLaggingFollower()
  const obstacle = () => cluster.settle(other.node!.placement.stopObstacle(), 30_000)
  expect(await obstacle()).toContain('still catching up')
  const deadlineMs = cluster.clock.now() + 60_000
  while ((await obstacle()) !== undefined) {
    expect(cluster.clock.now()).toBeLessThan(deadlineMs)
    await cluster.clock.run(200)
  }
  expect(lacking()).toBe(0)
})

test('a transfer to a node that lacks large entries waits, and blocks no writes meanwhile', async () => {
  const { leader, lagging, lacking } = await withLaggingFollower()
  const { core, descriptor } = replicaOf(leader)!
  const { replicaChanger } = leader.node!.operations
  const transferred = replicaChanger.transfer(descriptor.rangeId, lagging.node!.identity.nodeId, 60_000)
  await until(() => core.transferee !== 0)
  expect(lacking()).toBe(0)
  await cluster.settle(transferred, 60_000)
})

test('a learner that lacks large entries is not promoted', async () => {
  const { leader, others } = await start(4)
  const learner = others.find((machine) => replicaOf(machine) === undefined)!
  const { nodeId } = learner.node!.identity
  const replica = replicaOf(leader)!
  const typeThere = () => replica.descriptor.replicas.find((member) => member.nodeId === nodeId)?.type
  const replicaId = 1_000
  replica.proposeChanges([{ kind: 'add-learner', replicaId, nodeId }])
  await until(() => replica.core.progressOf(replicaId)?.state === 'replicate')
  learner.crash('killed')
  await fill(leader)
  cluster.network.narrowHost(learner.address, BYTES_PER_MS)
  learner.start()
  await until(() => replica.core.progressOf(replicaId)?.state === 'replicate')
  expect(replicaOf(learner)!.core.lastIndex).toBeLessThan(VALUES / 2)
  const added = leader.node!.operations.replicaChanger.add(replica.descriptor.rangeId, nodeId, 60_000)
  await until(() => typeThere() === 'voter')
  expect(replicaOf(learner)!.core.lastIndex).toBeGreaterThan(VALUES)
  await cluster.settle(added, 60_000)
})

test('a learner that dies while its range is quiescent is promoted only after it returns', async () => {
  const { leader, others } = await start(4)
  const learner = others.find((machine) => replicaOf(machine) === undefined)!
  const { nodeId } = learner.node!.identity
  const replica = replicaOf(leader)!
  const typeThere = () => replica.descriptor.replicas.find((member) => member.nodeId === nodeId)?.type
  replica.proposeChanges([{ kind: 'add-learner', replicaId: 1_000, nodeId }])
  await until(() => typeThere() === 'learner' && replica.core.quiescent)
  learner.crash('killed')
  await until(() => !replica.isConnected(1_000))
  const add = (timeoutMs: number) =>
    leader.node!.operations.replicaChanger.add(replica.descriptor.rangeId, nodeId, timeoutMs).catch(() => {})
  await cluster.settle(add(2_000), 10_000)
  expect(typeThere()).toBe('learner')
  learner.start()
  await until(() => replica.isConnected(1_000) && replica.core.quiescent)
  await cluster.settle(add(2_000), 10_000)
  expect(typeThere()).toBe('voter')
})
