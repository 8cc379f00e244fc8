import { CordilleraError, type Key, type Version } from '@cordillera/base'
import { type Descriptor, OUTCOME_UNREADABLE, WriteBlockBuilder, type WriteGuard } from '@cordillera/ranges'
import type { RangeReply, RangeRequest } from '@cordillera/rpc'
import { describe, expect, it } from 'vitest'
import { keyIn, readOf, TestStoreCluster, writeOf } from './testing/test-store-cluster.js'

/** An error as LevelDB reports it. */
const SHORTAGE = new Error('IO error: /db/000005.ldb: Too many open files')

/** Flushes `keys` on every store, and drops their values from memory. */
async function withFlushed(nodes: number, keys: (descriptor: Descriptor) => readonly Key[]) {
  const stores = await TestStoreCluster.open(nodes, 2)
  await stores.untilLedBy(1)
  const descriptor = stores.descriptors[1]!
  for (const key of keys(descriptor)) await stores.execute(writeOf(descriptor, key, `value of ${key}`))
  await stores.pass(1_000)
  for (const { stateStore, nodeId } of [...stores.stores.values()]) {
    await stores.clock.run(stateStore.flush())
    await stores.restart(nodeId)
  }
  await stores.untilLedBy(1)
  return { stores, descriptor }
}

async function damage(stores: TestStoreCluster, nodeId: number, key: Key): Promise<void> {
  const batch = stores.stores.get(nodeId)!.engine.batch()
  batch.put(`d${key}`, Buffer.from('these bytes have rotted'))
  await stores.clock.run(batch.write())
}

function conditional({ rangeId, epoch }: Descriptor, key: Key, guard: WriteGuard): RangeRequest {
  const block = new WriteBlockBuilder(epoch.version).put(0, key, Buffer.from('new'), guard).take()
  return { kind: 'write', rangeId, count: 1, block }
}

const versionIn = (reply: RangeReply): Version => (reply.kind === 'values' ? (reply.values[0]?.version ?? 0) : -1)

describe('a damaged value on the only replica', () => {
  it('fails only operations that need it, until it is written again', async () => {
    const { stores, descriptor } = await withFlushed(1, (of) => [keyIn(of, 'bad'), keyIn(of, 'good')])
    const [bad, good] = [keyIn(descriptor, 'bad'), keyIn(descriptor, 'good')]
    await damage(stores, 1, bad)
    const both = { ...readOf(descriptor, good), keys: [good, bad] } as RangeRequest
    expect(await stores.execute(both)).toMatchObject({ kind: 'values', values: [{ version: expect.any(Number) }] })
    expect(await stores.execute(readOf(descriptor, bad))).toMatchObject({ kind: 'refused', reason: 'damaged' })
    expect(await stores.execute(readOf(descriptor, bad, stores.oracle.next))).toMatchObject({ reason: 'damaged' })

    const refused = { kind: 'written', outcomes: [OUTCOME_UNREADABLE] }
    expect(await stores.execute(conditional(descriptor, bad, { ifVersion: 7 }))).toEqual(refused)
    // The outcome was durable before the answer, so the entry is not applied again.
    const { stateStore } = stores.stores.get(1)!
    const replicaId = descriptor.replicas[0]!.replicaId
    expect(stateStore.replicas.get(replicaId)!.flushedIndex).toBe(stateStore.replicas.get(replicaId)!.appliedIndex)

    expect(await stores.execute(writeOf(descriptor, bad, 'repaired'))).toMatchObject({ kind: 'written' })
    await stores.clock.run(stores.stores.get(1)!.stateStore.flush())
    await stores.restart(1)
    await stores.untilLedBy(1)
    expect(versionIn(await stores.execute(readOf(descriptor, bad)))).toBeGreaterThan(0)
    expect(stores.stores.get(1)!.fatal).toEqual([])
  })
})

describe('a value that one of three replicas cannot read', () => {
  it('makes the leader step down and enter quarantine', async () => {
    const { stores, descriptor } = await withFlushed(3, (of) => [keyIn(of, 'bad')])
    const bad = keyIn(descriptor, 'bad')
    // A read from the leader would leave the intact row in its cache.
    const { version } = stores.stores.get(2)!.stateStore.get(bad)!
    const { replicas, fatal } = stores.stores.get(1)!
    await damage(stores, 1, bad)
    // The other replicas check the condition. This one must not.
    replicas.execute(conditional(descriptor, bad, { ifVersion: version }), () => {})
    await stores.until(() => (stores.leaderOf(descriptor.rangeId)?.nodeId ?? 1) !== 1, 'another leader')
    await stores.pass(2_000)
    const applied = [1, 2, 3].map((nodeId) => stores.stores.get(nodeId)!.replicas.replica(descriptor.rangeId)!.state)
    expect(applied[0]!.appliedIndex).toBeLessThan(applied[1]!.appliedIndex)
    expect(versionIn(await stores.execute(readOf(descriptor, bad)))).toBeGreaterThan(version)
    expect([...replicas.quarantine.damaged]).toEqual([applied[0]])

    const { replicaId } = applied[0]!
    await stores.clock.run(replicas.quarantine.add(descriptor.rangeId, replicaId, 'state-damaged'))
    expect(replicas.registry.quarantined.get(descriptor.rangeId)?.reason).toBe('state-damaged')
    await stores.restart(1)
    expect(stores.stores.get(1)!.replicas.replica(descriptor.rangeId)).toBeUndefined()
    expect(fatal).toEqual([])
  })

  it('costs no replica if the whole store has failed, because its next start may repair it', async () => {
    const { stores, descriptor } = await withFlushed(3, (of) => [keyIn(of, 'bad')])
    const { replicas, engine } = stores.stores.get(1)!
    await damage(stores, 1, keyIn(descriptor, 'bad'))
    Object.defineProperty(engine, 'failure', { value: new CordilleraError('STATE_DAMAGED') })
    const replies: RangeReply[] = []
    replicas.execute(readOf(descriptor, keyIn(descriptor, 'bad')), (reply) => replies.push(reply))
    await stores.until(() => replies.length > 0, 'the refusal')
    expect([replies[0]!.kind, replicas.quarantine.damaged.size]).toEqual(['refused', 0])
  })

  it('is retried after a temporary shortage', async () => {
    const { stores, descriptor } = await withFlushed(3, (of) => [keyIn(of, 'k')])
    const key = keyIn(descriptor, 'k')
    const version = versionIn(await stores.execute(readOf(descriptor, key)))
    const { engine, replicas } = stores.stores.get(3)!
    engine.failReads((asked) => (asked === `d${key}` ? SHORTAGE : undefined))
    expect(await stores.execute(conditional(descriptor, key, { ifVersion: version }))).toMatchObject({
      kind: 'written',
    })
    await stores.pass(2_000)
    const { state, core } = replicas.replica(descriptor.rangeId)!
    expect(state.appliedIndex).toBeLessThan(core.commitIndex)
    engine.failReads(undefined)
    await stores.until(() => state.appliedIndex === core.commitIndex, 'it has caught up')
    expect(replicas.quarantine.damaged.size).toBe(0)
  })
})

it('a defect in one replica stops that replica, not its store', async () => {
  const stores = await TestStoreCluster.open(1, 2)
  await stores.untilLed()
  const [, broken, other] = stores.descriptors
  const { replicas, stateStore, fatal } = stores.stores.get(1)!
  const key = keyIn(broken!, 'k')
  await stores.execute(writeOf(broken!, key, 'before'))
  await stores.clock.run(stateStore.flush())
  const replica = replicas.replica(broken!.rangeId)!
  const { flushedIndex } = replica.state
  await stores.execute(writeOf(broken!, key, 'not flushed'))
  Object.defineProperty(replica.state.metadata.dedupTable, 'advance', {
    value: () => {
      throw new Error('a defect')
    },
  })
  const replies: RangeReply[] = []
  replicas.execute(writeOf(broken!, key, 'after'), (reply) => replies.push(reply))
  await stores.until(() => replies.length > 0, 'an answer')
  expect(replies).toEqual([{ kind: 'unknown' }])
  expect(replicas.registry.quarantined.get(broken!.rangeId)?.reason).toBe('failed')
  replicas.execute(readOf(broken!, key), (reply) => replies.push(reply))
  expect(replies[1]).toMatchObject({ reason: 'failed' })
  expect(await stores.execute(writeOf(other!, keyIn(other!, 'k'), 'goes on'))).toMatchObject({ kind: 'written' })
  expect(fatal).toEqual([])

  // The store never flushed the unfinished change, so the replica continues from its last flush.
  await stores.clock.run(stateStore.flush())
  expect(replica.state.flushedIndex).toBe(flushedIndex)
  await stores.restart(1)
  await stores.untilLed()
  const read = await stores.execute(readOf(broken!, key))
  expect(read).toMatchObject({ values: [{ value: Buffer.from('after') }] })
})
