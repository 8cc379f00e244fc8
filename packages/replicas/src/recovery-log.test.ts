import type { Descriptor, RangeRecovery } from '@cordillera/ranges'
import { describe, expect, it } from 'vitest'
import { readOf, type TestStore, TestStoreCluster, writeOf } from './testing/test-store-cluster.js'

const SUCCESSOR = 900
const VERSION = 2 ** 20

interface Left {
  readonly stores: TestStoreCluster
  readonly range: Descriptor
  readonly survivor: TestStore
  readonly recovery: RangeRecovery
}

/** Isolates the leader of three replicas, then proposes `tail` to it. */
async function left(...tail: readonly ('write' | 'split' | 'change')[]): Promise<Left> {
  const stores = await TestStoreCluster.open(3, 1)
  await stores.untilLed()
  const range = stores.descriptors[1]!
  expect(await stores.execute(writeOf(range, 'b', 'before'))).toMatchObject({ kind: 'written' })
  const survivor = stores.leaderOf(range.rangeId)!
  const replica = survivor.replicas.replica(range.rangeId)!
  stores.isolate(survivor.nodeId)
  for (const what of tail) {
    if (what === 'write') survivor.replicas.execute(writeOf(range, 'c', 'unsure'), () => {})
    const split = { kind: 'split', epoch: range.epoch, key: 'm', rangeId: 50, replicaIds: [101, 102, 103] } as const
    if (what === 'split') replica.proposeAdmin(split, () => {})
    if (what === 'change') replica.proposeChanges([{ kind: 'add-learner', replicaId: 104, nodeId: 2 }])
    await stores.pass(20)
  }
  await stores.until(() => replica.core.role !== 'leader', 'a leader that steps down')
  const { start, end, rangeId, epoch } = range
  const { replicaId, nodeId } = { ...replica, nodeId: survivor.nodeId, replicaId: replica.replicaId }
  const names = { rangeId, survivor: replicaId, nodeId, successor: SUCCESSOR }
  return { stores, range, survivor, recovery: { ...names, start, end, from: epoch.version, version: VERSION } }
}

function recover({ replicas, stateStore }: TestStore, recovery: RangeRecovery): Promise<boolean> {
  const former = stateStore.replicas.get(recovery.survivor)
  return former === undefined ? Promise.resolve(false) : replicas.lifecycle.recover(former, recovery)
}

async function untilReadyLeader({ stores, range }: Left, store: TestStore): Promise<Descriptor> {
  await stores.until(() => store.replicas.replica(range.rangeId)?.isReadyLeader === true, 'a leader')
  return store.replicas.replica(range.rangeId)!.descriptor
}

async function read({ stores }: Left, store: TestStore, range: Descriptor, key: string): Promise<string | undefined> {
  let value: string | undefined | null = null
  store.replicas.execute(readOf(range, key), (reply) => {
    if (reply.kind !== 'values') throw new Error(reply.kind)
    value = reply.values[0] && new TextDecoder().decode(reply.values[0].value)
  })
  await stores.until(() => value !== null, 'an answer')
  return value ?? undefined
}

describe('a survivor', () => {
  it('continues alone under a new id, with its whole log', async () => {
    const world = await left('write')
    const { stores, survivor, recovery } = world
    expect(await stores.clock.run(recover(survivor, recovery))).toBe(true)
    const range = await untilReadyLeader(world, survivor)
    expect(range.epoch.version).toBe(VERSION)
    expect(range.replicas).toEqual([{ replicaId: SUCCESSOR, nodeId: survivor.nodeId, type: 'voter' }])
    expect(await read(world, survivor, range, 'b')).toBe('before')
    expect(await read(world, survivor, range, 'c')).toBe('unsure')
    expect([...survivor.log.groups.keys()]).not.toContain(recovery.survivor)
    expect(survivor.stateStore.replicaRecords.mayCreate(recovery.survivor)).toBe(false)
    // Repeating the recovery does nothing.
    expect(await recover(survivor, recovery)).toBe(false)
  })

  it('waits for a restart if it has failed since it was chosen', async () => {
    const world = await left('write')
    const { stores, survivor, recovery } = world
    survivor.replicas.replica(recovery.rangeId)!.onFailed(new Error('a defect'))
    expect(await stores.clock.run(recover(survivor, recovery))).toBe(false)
    await stores.restart(survivor.nodeId)
    await stores.pass(100)
    const restarted = stores.stores.get(survivor.nodeId)!
    expect(await stores.clock.run(recover(restarted, recovery))).toBe(true)
    expect(await read(world, restarted, await untilReadyLeader(world, restarted), 'b')).toBe('before')
  })

  it.each(['split', 'change'] as const)('skips an uncommitted %s in its log', async (what) => {
    const world = await left('write', what)
    const { stores, survivor, recovery, range: before } = world
    await stores.clock.run(recover(survivor, recovery))
    const range = await untilReadyLeader(world, survivor)
    expect([range.start, range.end, range.replicas.length]).toEqual([before.start, before.end, 1])
    expect(survivor.replicas.replica(50)).toBeUndefined()
    expect(await read(world, survivor, range, 'c')).toBe('unsure')
  })

  it('stays separate from its former peers when they return', async () => {
    const world = await left('write')
    const { stores, survivor, recovery, range } = world
    await stores.clock.run(recover(survivor, recovery))
    await untilReadyLeader(world, survivor)
    stores.rejoin(survivor.nodeId)
    await stores.pass(10_000)
    const told = [...stores.stores.values()].map(({ replicas }) => {
      const { core, descriptor } = replicas.replica(range.rangeId)!
      return [descriptor.epoch.version, core.configuration.voters.length]
    })
    expect(told.sort()).toEqual([
      [1, 3],
      [1, 3],
      [VERSION, 1],
    ])
    for (const { fatal } of stores.stores.values()) expect(fatal).toEqual([])
  })

  it('refuses a recovery that was planned for another epoch or span', async () => {
    const { survivor, recovery } = await left()
    for (const other of [{ from: 2 }, { end: 'x' }]) {
      expect(await recover(survivor, { ...recovery, ...other })).toBe(false)
    }
    expect(survivor.replicas.replica(recovery.rangeId)!.replicaId).toBe(recovery.survivor)
  })

  it('is either the old replica or the complete new one after a power failure', async () => {
    const kinds = new Set<string>()
    for (let ms = 0; ms < 12; ms++) {
      const world = await left('write', 'change')
      const { stores, survivor, recovery } = world
      void recover(survivor, recovery).catch(() => {})
      await stores.pass(ms)
      await stores.restart(survivor.nodeId)
      stores.isolate(survivor.nodeId)
      const again = stores.stores.get(survivor.nodeId)!
      kinds.add(again.stateStore.replicas.has(recovery.survivor) ? 'old' : 'new')
      // Let it apply its committed entries first.
      await stores.pass(100)
      await stores.clock.run(recover(again, recovery))
      const range = await untilReadyLeader(world, again)
      expect(range.replicas.map(({ replicaId }) => replicaId)).toEqual([SUCCESSOR])
      expect(await read(world, again, range, 'c')).toBe('unsure')
      expect(again.fatal).toEqual([])
    }
    expect(kinds).toEqual(new Set(['old', 'new']))
  })
})
