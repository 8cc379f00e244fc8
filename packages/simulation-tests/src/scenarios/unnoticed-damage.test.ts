import { isRightHalf } from '@cordillera/replicas'
import type { SimulatedNode } from '@cordillera/simulator'
import { expect, test } from 'vitest'
import { WatchFixture } from '../testing/watch-fixture.js'
import { PREFIX } from '../workloads/requests.js'

// No replica runs into these disk faults, so the node itself must notice them.

const UNUSED_ID = 1_000_000

async function removeReplica(world: WatchFixture, machine: SimulatedNode, rangeId: number): Promise<void> {
  const { replicaId, shared } = machine.replicas.find(({ descriptor }) => descriptor.rangeId === rangeId)!
  await world.settle(world.node.operations.replicaChanger.remove(rangeId, replicaId, 1, 20_000))
  await world.until(() => shared.stateStore.replicaRecords.removed.has(replicaId) && !shared.log.groups.has(replicaId))
  await world.settle(Promise.all([shared.stateStore.flush(), shared.log.flush()]))
}

test.for(['log', 'stateStore'] as const)('a node without replicas stops if its %s fails', async (part) => {
  // A scheduled flush would report the failure.
  const world = await WatchFixture.start({ ranges: 1, limits: { stateFlushMs: 1e9 } })
  const machine = world.cluster.machines[2]!
  const { shared } = machine.replicas[0]!
  for (const { rangeId } of machine.descriptors) await removeReplica(world, machine, rangeId)
  expect([machine.status.kind, machine.replicas.length]).toEqual(['up', 0])

  // Nothing in the node waits for these writes.
  if (part === 'log') {
    machine.failDisk(machine.logDisk, 'write')
    shared.log.createGroup(UNUSED_ID).append([], { term: 1, vote: 0, commitIndex: 0 })
    shared.log.flush().catch(() => {})
  } else {
    machine.failState()
    shared.stateStore.replicaRecords.create([], [UNUSED_ID]).catch(() => {})
  }
  await world.until(() => shared[part].failure !== undefined)
  await world.until(() => machine.status.kind === 'failed', 5_000)
  expect(machine.status).toEqual({ kind: 'failed', error: shared[part].failure })
})

test('a replica is replaced if the state database is older than its first snapshot', async () => {
  const world = await WatchFixture.start({ ranges: 1 })
  const machine = world.cluster.machines[2]!
  const { nodeId } = machine.node!.identity
  const rangeId = world.rangeOf('a')
  const version = await world.put('a', 'kept')
  await removeReplica(world, machine, rangeId)
  const older = machine.engine.clone()
  await world.settle(world.node.operations.replicaChanger.add(rangeId, nodeId, 20_000))
  const { replicaId: lost } = world.replicaOf(machine, 'a')!
  // The node updates its replica list file at least once a second.
  await world.pass(3_000)

  machine.crash('killed')
  machine.hasBadDisk = true
  machine.engine = older
  expect(older.isEmpty).toBe(false)
  machine.start()
  await world.until(() => world.replicaOf(machine, 'a') !== undefined)
  const { replicaId, shared } = world.replicaOf(machine, 'a')!
  expect(replicaId).toBeGreaterThan(lost)
  expect(shared.stateStore.get(`${PREFIX}a`)?.version).toBe(version)
  expect([...world.cluster.failures, ...world.cluster.checker.violations]).toEqual([])
})

test('an older state database does not revive a removed replica, whose votes are gone with its log', async () => {
  const world = await WatchFixture.start({ ranges: 1, limits: { stateFlushMs: 1e9 } })
  const machine = world.cluster.machines[2]!
  const left = world.rangeOf('a')
  const split = world.node.placement.startOperator({ kind: 'split', rangeId: left, key: `${PREFIX}a` })
  await world.until(() => world.replicaOf(machine, 'a')?.descriptor.rangeId !== left)
  const { replicaId, descriptor, state, shared } = world.replicaOf(machine, 'a')!
  // A right half that has applied nothing may start with a new log.
  expect(isRightHalf(state)).toBe(true)
  await world.settle(shared.stateStore.flush())
  const older = machine.engine.clone()
  await world.settle(split)
  await world.put('a', 'kept')
  await removeReplica(world, machine, descriptor.rangeId)
  // The node updates its replica list file at least once a second.
  await world.pass(3_000)

  machine.crash('killed')
  machine.hasBadDisk = true
  machine.engine = older
  machine.start()
  await world.until(() => machine.status.kind === 'up')
  expect(machine.replicas.map((replica) => replica.replicaId)).not.toContain(replicaId)
  await world.until(() => machine.replicas.length > 0)
  expect([...world.cluster.failures, ...world.cluster.checker.violations]).toEqual([])
})
