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

test.for([
  { copied: 'after', crash: 'later' },
  { copied: 'after', crash: 'at once' },
  { copied: 'before', crash: 'later' },
  { copied: 'before', crash: 'at once' },
] as const)(
  'a state database from $copied a split does not revive a removed replica, if the node dies $crash',
  async ({ copied, crash }) => {
    const world = await WatchFixture.start({ ranges: 1, limits: { stateFlushMs: 1e9 } })
    const machine = world.cluster.machines[2]!
    const left = world.rangeOf('a')
    await world.settle(machine.replicas[0]!.shared.stateStore.flush())
    let older = machine.engine.clone()
    const split = world.node.placement.startOperator({ kind: 'split', rangeId: left, key: `${PREFIX}a` })
    await world.until(() => world.replicaOf(machine, 'a')?.descriptor.rangeId !== left)
    const { replicaId, descriptor, state, shared } = world.replicaOf(machine, 'a')!
    // A right half that has applied nothing may start with a new log.
    expect(isRightHalf(state)).toBe(true)
    if (copied === 'after') {
      await world.settle(shared.stateStore.flush())
      older = machine.engine.clone()
    }
    await world.settle(split)
    await world.put('a', 'kept')
    await removeReplica(world, machine, descriptor.rangeId)
    // The node updates its replica list file at least once a second.
    if (crash === 'later') await world.pass(3_000)

    machine.crash('killed')
    machine.hasBadDisk = true
    machine.engine = older
    machine.start()
    const isRevived = () => machine.replicas.some((replica) => replica.replicaId === replicaId)
    const isRemoved = () => machine.replicas[0]?.shared.stateStore.replicaRecords.removed.has(replicaId) === true
    await world.until(() => isRevived() || isRemoved(), 120_000)
    expect(isRevived()).toBe(false)
    expect([...world.cluster.failures, ...world.cluster.checker.violations]).toEqual([])
  },
)

test('a removed replica keeps its vote, but no entries, while the replica list cannot be written', async () => {
  const world = await WatchFixture.start({ ranges: 1, limits: { stateFlushMs: 1e9 } })
  const machine = world.cluster.machines[2]!
  await world.settle(machine.replicas[0]!.shared.stateStore.flush())
  const older = machine.engine.clone()
  const left = world.rangeOf('a')
  await world.operate({ kind: 'split', rangeId: left, key: `${PREFIX}a` })
  await world.put('a', 'kept')
  await world.until(() => world.replicaOf(machine, 'a')?.descriptor.rangeId !== left)
  const { replicaId, descriptor, shared, log } = world.replicaOf(machine, 'a')!
  machine.identityDisk.fail({ operation: 'write', code: 'ENOSPC', name: 'replicas.next', times: Infinity })
  await world.settle(world.node.operations.replicaChanger.remove(descriptor.rangeId, replicaId, 1, 20_000))
  await world.until(() => shared.stateStore.replicaRecords.removed.has(replicaId))
  // The node tries to write the list once a second.
  await world.pass(3_000)
  await world.settle(shared.log.flush())
  expect(shared.log.groups.get(replicaId)).toBe(log)
  expect(log.compactedIndex).toBe(log.lastIndex)

  machine.crash('killed')
  machine.hasBadDisk = true
  machine.identityDisk.clearFaults()
  machine.engine = older
  machine.start()
  const isRevived = () => machine.replicas.some((replica) => replica.replicaId === replicaId)
  const isGone = () => machine.replicas[0]?.shared.log.groups.has(replicaId) === false
  await world.until(() => isRevived() || isGone(), 120_000)
  expect(isRevived()).toBe(false)
  expect([...world.cluster.failures, ...world.cluster.checker.violations]).toEqual([])
})

test('nodes that die before they have flushed a merge keep their state databases', async () => {
  const world = await WatchFixture.start({ ranges: 1 })
  const { machines } = world.cluster
  const left = world.rangeOf('a')
  await world.operate({ kind: 'split', rangeId: left, key: `${PREFIX}a` })
  const version = await world.put('a', 'kept')
  for (const { engine, replicas } of machines) {
    const { stateStore } = replicas[0]!.shared
    const applyMerge = stateStore.applyMerge.bind(stateStore)
    stateStore.applyMerge = (...args) => {
      engine.stallWrites()
      applyMerge(...args)
    }
  }
  await world.settle(world.node.placement.startOperator({ kind: 'merge', rangeId: left }))
  await world.until(() => machines.every((machine) => world.replicaOf(machine, 'a')?.descriptor.rangeId === left))
  // Now the replica list files name the right replicas as removed, but the databases still have them.
  await world.pass(100)

  for (const machine of machines) machine.crash('power-lost')
  const engines = machines.map(({ engine }) => engine)
  world.cluster.startAll()
  await world.until(() => machines.every(({ status }) => status.kind === 'up'))
  expect(machines.map(({ engine }, i) => engine === engines[i])).toEqual([true, true, true])
  await world.until(() => machines.every((machine) => world.replicaOf(machine, 'a')?.descriptor.rangeId === left))
  expect(world.replicaOf(machines[0]!, 'a')!.shared.stateStore.get(`${PREFIX}a`)?.version).toBe(version)
  expect([...world.cluster.failures, ...world.cluster.checker.violations]).toEqual([])
})
