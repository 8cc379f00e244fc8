import { Buffer } from 'node:buffer'
import { CordilleraError } from '@cordillera/base'
import { attachedRow, COMPACTED_ROW, FIRST_ROW, leaseRow, type RangeRequest, renewedRow } from '@cordillera/etcd'
import { ETCD_KEYSPACE, ETCD_SPAN, encodeEtcdValue, type KeySpan } from '@cordillera/ranges'
import { expect, it } from 'vitest'
import { createBackup } from './create.js'
import { type CallEtcd, openEtcdSource } from './etcd-source.js'
import { spansOf } from './part.js'
import { BackupFixture, type FakeMvccStore, LOCATION } from './testing/fake-mvcc-store.js'

const WHOLE = { keyspace: ETCD_KEYSPACE, prefix: '' }
const lease = (id: bigint) => ({ [leaseRow(id)]: '60', [renewedRow(id)]: '60' })

function entry(name: string, lease = 0n, createRevision = 0) {
  const key = ETCD_SPAN.start + name
  const value = Buffer.from(encodeEtcdValue({ createRevision, writeCount: 1, lease, value: Buffer.from('v') }))
  return { [key]: value, ...(lease !== 0n && { [attachedRow(lease, key)]: '' }) }
}

/** Also expects a compaction after the last restored row. */
function expectRows(fixture: BackupFixture, target: FakeMvccStore, rows: Record<string, string | Buffer>): void {
  const compacted = Buffer.from(target.items.at(-1)!.events[0]!.value)
  expect(Number(`${compacted}`)).toBeGreaterThan(target.items.at(-2)!.version)
  const expected = fixture.newStore()
  expected.set({ ...rows, [COMPACTED_ROW]: compacted })
  expect(target.dump()).toEqual(expected.dump())
}

async function backedUp(part: typeof WHOLE | null = null) {
  const fixture = new BackupFixture()
  const at = fixture.source.set({
    ...entry('a', 1n),
    ...entry('ab'),
    ...entry('b', 0n, 7),
    ...lease(1n),
    [FIRST_ROW]: '1',
    [COMPACTED_ROW]: '2',
  })
  await fixture.backUp({ part })
  return { fixture, at, target: fixture.newStore(), unleased: { ...entry('ab', 0n, at), ...entry('b', 0n, 7) } }
}

it.each([null, WHOLE])('keeps create revisions and leases, but not the history, of the part %j', async (part) => {
  const { fixture, at, target, unleased } = await backedUp(part)
  target.set({ [FIRST_ROW]: '9' })
  const planned = await fixture.restore(target, { part, isDryRun: true })
  expect(await fixture.restore(target, { part })).toEqual(planned)
  expectRows(fixture, target, { ...entry('a', 1n, at), ...unleased, ...lease(1n), [FIRST_ROW]: '9' })
})

it.each(['keep', 'replace'] as const)('leaves no stale index row with %s', async (existing) => {
  const { fixture, at, target, unleased } = await backedUp()
  const own = { ...entry('a', 2n), ...entry('c', 2n), ...lease(2n) }
  target.set(own)
  await fixture.restore(target, { existing })
  expectRows(fixture, target, { ...(existing === 'keep' ? own : entry('a', 1n, at)), ...unleased, ...lease(1n) })
})

it('writes no key that is unchanged', async () => {
  const { fixture } = await backedUp()
  expect(await fixture.restore(fixture.source, { existing: 'replace' })).toMatchObject({ written: 0, deleted: 0 })
})

it("ends etcd's watches even if the backup is the database's own", async () => {
  const { fixture } = await backedUp()
  await fixture.restore(fixture.source, { existing: 'replace' })
  expect(fixture.source.resets).toEqual([ETCD_SPAN])
})

it("writes nothing for a user who could not end etcd's watches afterwards", async () => {
  const { fixture, target } = await backedUp()
  const checkWritable = async ({ start }: KeySpan) => {
    if (start === ETCD_SPAN.start) throw new CordilleraError('PERMISSION_DENIED')
  }
  const restoring = fixture.restore(Object.assign(target, { checkWritable }), { part: { ...WHOLE, prefix: 'a' } })
  await expect(restoring).rejects.toMatchObject({ code: 'PERMISSION_DENIED' })
  expect(target.items).toEqual([])
})

it('rewrites the lease of a key in the same batch, so that a running reaper meets a conflict', async () => {
  const { fixture, target } = await backedUp()
  await fixture.restore(target, {})
  const batches = target.items.map(({ events }) => events.map(({ key }) => key))
  expect(batches.find((keys) => keys.includes(`${ETCD_SPAN.start}a`))).toContain(leaseRow(1n))
})

it.each(['lives', 'has ended', 'ends meanwhile'])('restores a prefix whose lease %s', async (fate) => {
  const { fixture, at, target } = await backedUp()
  if (fate !== 'has ended') target.set(lease(1n))
  target.onCall = (name) => {
    if (name !== 'write' || fate !== 'ends meanwhile') return
    target.set({ [leaseRow(1n)]: null, [renewedRow(1n)]: null })
    target.onCall = () => {}
  }
  await fixture.restore(target, { part: { ...WHOLE, prefix: 'a' } })
  expectRows(fixture, target, {
    ...entry('ab', 0n, at),
    ...(fate === 'lives' && { ...entry('a', 1n, at), ...lease(1n) }),
  })
})

it('copies another etcd at one revision, in pages that it can send', async () => {
  const fixture = new BackupFixture()
  const names = Array.from({ length: 100 }, (_, i) => `${100 + i}`)
  const stored = { createRevision: 3, modRevision: 4, version: 1, lease: -1n, value: Buffer.from('v') }
  const callEtcd = async (method: string, { key, limit, revision, countOnly, id }: RangeRequest & { id: bigint }) => {
    if (method === 'leaseLeases') return { leases: [{ id: -1n }, { id: 2n }] }
    if (method === 'leaseTimeToLive') return { id, grantedTtl: id === 2n ? 0 : 60 }
    if (countOnly) return { header: { revision: 5 }, count: names.length }
    expect(revision).toBe(5)
    if (limit > 20) throw new CordilleraError('VALUE_TOO_LARGE')
    const rest = names.filter((name) => name >= `${Buffer.from(key)}`)
    return {
      kvs: rest.slice(0, limit).map((name) => ({ key: Buffer.from(name), ...stored })),
      more: rest.length > limit,
    }
  }
  const { store } = await openEtcdSource(callEtcd as unknown as CallEtcd)
  await fixture.settle(createBackup(fixture.host, store, LOCATION, { part: WHOLE }))
  const target = fixture.newStore()
  await fixture.restore(target, { part: WHOLE })
  expectRows(fixture, target, Object.assign(lease(-1n), ...names.map((name) => entry(name, -1n, 3))))
  expect(target.resets).toEqual(spansOf(WHOLE))
})
