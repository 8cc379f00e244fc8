import { storedKey, WatchFilter } from '@cordillera/etcd'
import { spanContains } from '@cordillera/ranges'
import type { SimulatedNode } from '@cordillera/simulator'
import { expect, test } from 'vitest'
import { ALL, EtcdFixture, RecordedWatchStream } from '../testing/etcd-fixture.js'

const SINGLE_NODE = { nodes: 1, segmentBytes: 4 << 20 }
const KEY = storedKey(Uint8Array.of(97))

function descriptorOn({ replicas }: SimulatedNode) {
  return replicas.find(({ descriptor }) => spanContains(descriptor, KEY))?.descriptor
}

function rangeIdOf(etcd: EtcdFixture): number {
  return etcd.up.flatMap((machine) => descriptorOn(machine) ?? [])[0]!.rangeId
}

/** Resolves to the three nodes that held `KEY`. They keep only a minority of the system range. */
async function replaceReplicas({ world, up }: EtcdFixture): Promise<SimulatedNode[]> {
  const former = up.filter((machine) => descriptorOn(machine) !== undefined)
  const idOf = ({ node }: SimulatedNode) => node!.identity.nodeId
  for (const machine of former) {
    for (const { rangeId } of machine.replicas.map(({ descriptor }) => descriptor)) {
      const lacks = ({ replicas }: SimulatedNode) => replicas.every(({ descriptor }) => descriptor.rangeId !== rangeId)
      const next = up.find((other) => !former.includes(other) && lacks(other))
      if (next === undefined) continue
      await world.operate({ kind: 'change-replicas', rangeId, add: idOf(next), remove: idOf(machine) })
    }
  }
  await world.until(() => former.every((machine) => descriptorOn(machine) === undefined))
  return former
}

async function restartAll({ world, up }: EtcdFixture): Promise<void> {
  for (const machine of up) machine.crash('killed')
  for (const machine of up) machine.start()
  await world.until(() => up.every(({ node }) => node !== undefined))
}

/** The events of a new watch, or `compacted`. */
async function resume(
  etcd: EtcdFixture,
  ...request: Parameters<RecordedWatchStream['create']>
): Promise<string[] | string> {
  const client = new RecordedWatchStream(etcd)
  await client.create(...request)
  await client.send({ progressRequest: {} })
  await etcd.world.until(() => client.of(0n).some(({ events }) => events.length === 0))
  const events = client.of(0n).at(-1)!.compactRevision > 0 ? 'compacted' : await client.synced(0n)
  client.stream.close()
  return events
}

test('events outlast their age, splits, merges, moves and restarts, and go after a Compact', async () => {
  const etcd = await EtcdFixture.start(
    { nodes: 6, ranges: 1, limits: { stateFlushMs: 2_000 } },
    { watchHistoryMs: 2_000 },
  )
  const { world } = etcd
  const startRevision = await etcd.put('a', '1')
  await world.operate({ kind: 'split', rangeId: rangeIdOf(etcd), key: `${KEY}a` })
  await etcd.put('b', '2')
  await world.operate({ kind: 'merge', rangeId: rangeIdOf(etcd) })
  await etcd.delete({ key: 'a' })
  await replaceReplicas(etcd)
  const revision = await etcd.put('c', '3')
  await world.pass(6_000)
  await restartAll(etcd)
  await world.pass(5_000)
  expect(await resume(etcd, ALL, { startRevision })).toEqual(['a:>1', 'b:>2', 'a:>', 'c:>3'])
  await etcd.send(({ kv }, call) => kv.compact({ revision: revision + 1, physical: false }, call))
  await world.until(() => world.sum('watch_history_bytes') === 0)
})

test('a quiet watch resumes after all former nodes of its range are gone', async () => {
  const etcd = await EtcdFixture.start({ nodes: 6, ranges: 1 })
  const { world } = etcd
  await etcd.put('a', '1')
  const client = new RecordedWatchStream(etcd)
  const { revision } = (await client.create({ key: 'a' })).header
  await etcd.put('b', '')
  const former = await replaceReplicas(etcd)
  await world.pass(20_000)
  client.stream.close()
  for (const machine of former) machine.crash('killed')
  // Otherwise the gateway's feed could answer from memory.
  await restartAll(etcd)
  await etcd.delete({ key: 'a' })
  expect(await resume(etcd, { key: 'a' }, { startRevision: revision + 1 })).toEqual(['a:>'])
})

test('a quiet watch resumes after other keys have filled the history, and no other skips an event', async () => {
  const etcd = await EtcdFixture.start(SINGLE_NODE, { watchHistoryBytesMax: 64 << 10 })
  const client = new RecordedWatchStream(etcd)
  const { revision } = (await client.create({ key: 'absent' })).header
  const first = await etcd.put('a', '1')
  await client.create({ key: 'a' }, { startRevision: first })
  await client.create({ key: 'a' }, { startRevision: first, filters: [WatchFilter.NOPUT] })
  await etcd.put('b', 'x'.repeat(2 << 20))
  await etcd.world.pass(60_000)
  await etcd.put('a', '2')
  await restartAll(etcd)
  // Go's client resumes at the revision of `created`, and others after it.
  for (const startRevision of [revision, revision + 1]) {
    expect(await resume(etcd, { key: 'absent' }, { startRevision })).toEqual([])
  }
  expect(await resume(etcd, { key: 'a' }, { startRevision: first + 1 })).toEqual(['a:>2'])
  expect(await resume(etcd, { key: 'a' }, { startRevision: first, filters: [WatchFilter.NOPUT] })).toEqual([])
  expect(await resume(etcd, { key: 'a' }, { startRevision: first })).toBe('compacted')
  expect(await resume(etcd, ALL, { startRevision: first + 1 })).toBe('compacted')
})

test('a watch whose bounds are too long for a bookmark resumes from the history', async () => {
  const etcd = await EtcdFixture.start(SINGLE_NODE)
  const key = 'k'.repeat(4_000)
  const startRevision = await etcd.put(key, '1')
  await new RecordedWatchStream(etcd).create({ key }, { startRevision })
  await etcd.world.pass(20_000)
  expect(await resume(etcd, { key }, { startRevision })).toEqual([`${key}:>1`])
})
