import type { Version } from '@cordillera/base'
import type { AccessRecord, Grant } from '@cordillera/ranges'
import { expect, it } from 'vitest'
import { followChanges } from './follow.js'
import type { RestoreRequest } from './restore.js'
import { BackupFixture, FakeMvccStore, LOCATION } from './testing/fake-mvcc-store.js'

/** One user with these tokens, and one role. */
function record(hashes: string[], roles = ['r'], grants: Grant[] = []): AccessRecord {
  const tokens = hashes.map((hash) => ({ hash, createdMs: 0, expiresMs: null }))
  return { users: [{ name: 'ada', roles, tokens }], roles: [{ name: 'r', grants }] }
}

const NOBODY: AccessRecord = { users: [], roles: [] }
const moment = (at: Version) => ({ moment: { earliest: at, latest: at } })
const grant = (access: Grant['access'], prefix: string): Grant => ({ access, keyspace: 'k', prefix })

async function restored(
  fixture: BackupFixture,
  location: string,
  request: Partial<RestoreRequest> = {},
  target = fixture.newStore(),
) {
  const { revoked, revokedUpTo } = await fixture.restore(target, request, location)
  return { access: JSON.parse(target.configWrites.at(-1)!).access, revoked, revokedUpTo }
}

async function backUpWith(fixture: BackupFixture, access: AccessRecord, store = fixture.source) {
  store.setAccess(access)
  return fixture.backUp({}, store)
}

it('leaves out a token that a later backup lacks, and does not add its successor', async () => {
  const fixture = new BackupFixture()
  const first = await backUpWith(fixture, record(['kept', 'old']))
  const { at } = await backUpWith(fixture, record(['kept', 'new']))
  const expected = { access: record(['kept']), revoked: ['token old of user ada'], revokedUpTo: at }
  expect(await restored(fixture, first.path)).toEqual(expected)
  expect(await restored(fixture, LOCATION, { ...moment(first.at), config: 'replace' })).toEqual(expected)
  expect(await fixture.restore(fixture.newStore(), { isDryRun: true }, first.path)).toMatchObject({
    revoked: expected.revoked,
  })
  expect(await restored(fixture, LOCATION)).toEqual({ access: record(['kept', 'new']), revoked: [], revokedUpTo: at })
})

it('leaves out revoked rights, unless it replaces the configuration', async () => {
  const fixture = new BackupFixture()
  const before = record(['t'], ['admin', 'r'], [grant('write', 'gone'), grant('write', 'less'), grant('read', 'more')])
  const { path } = await backUpWith(fixture, before)
  await backUpWith(fixture, record(['t'], ['r'], [grant('read', 'less'), grant('write', 'm')]))
  expect(await restored(fixture, path)).toMatchObject({
    access: record(['t'], ['r'], [grant('read', 'less'), grant('read', 'more')]),
    revoked: [
      'role admin of user ada',
      'write access of role r to keyspace k, prefix "gone"',
      'write access of role r to keyspace k, prefix "less"',
    ],
  })
  expect(await restored(fixture, path, { config: 'replace' })).toMatchObject({ access: before, revoked: [] })
})

it.each(['missing', 'replace'] as const)("asks the backup's own cluster (%s)", async (config) => {
  const fixture = new BackupFixture()
  const { path } = await backUpWith(fixture, record(['t'], []))
  fixture.source.setAccess(NOBODY)
  expect(await restored(fixture, path, { config }, fixture.source)).toMatchObject({ access: record([], []) })
})

it('takes no token for revoked because a cluster never had it', async () => {
  const fixture = new BackupFixture()
  const [other, oldCopy] = [fixture.newStore(), new FakeMvccStore(fixture.clock, 'a')]
  oldCopy.setAccess(record([]))
  await fixture.pass(10)
  const { path } = await backUpWith(fixture, record(['t']))
  await fixture.pass(10)
  await backUpWith(fixture, record(['own']), other)
  for (const target of [other, oldCopy]) {
    expect(await restored(fixture, path, { config: 'replace' }, target)).toMatchObject({ access: record(['t']) })
  }
})

it('leaves out a token that a cluster has revoked after it got it from a restore', async () => {
  const fixture = new BackupFixture()
  const { path } = await backUpWith(fixture, record(['kept', 'old']))
  const successor = fixture.newStore()
  await fixture.pass(10)
  await backUpWith(fixture, record(['kept', 'old']), successor)
  await backUpWith(fixture, record(['kept']), successor)
  expect(await restored(fixture, path)).toMatchObject({ access: record(['kept']) })
})

it('restores in spite of a damaged later backup, and says how far it could look', async () => {
  const fixture = new BackupFixture()
  const { path } = await backUpWith(fixture, record(['a', 'b']))
  const { at } = await backUpWith(fixture, record(['a']))
  fixture.host.paths.delete(`${(await backUpWith(fixture, record([]))).path}/manifest.json`)
  expect(await restored(fixture, path)).toMatchObject({ access: record(['a']), revokedUpTo: at })
})

it('finds a revocation in the log, and does not claim to have seen past a damaged file', async () => {
  const [fixture, stop] = [new BackupFixture(), new AbortController()]
  const { source } = fixture
  const write = async (): Promise<Version> => {
    const version = source.set({ 'k\0key': `${source.items.length}` })
    await fixture.pass(200)
    return version
  }
  const plain = await backUpWith(fixture, record(['kept', 'old']))
  const options = { intervalMs: 100, baseEveryMs: 1e9, signal: stop.signal, onEvent: () => {} }
  const following = followChanges(fixture.host, source, LOCATION, options)
  await fixture.pass(200)
  const before = await write()
  const removed = source.setAccess(record(['kept']))
  const last = await write().then(write).then(write)
  stop.abort()
  await fixture.settle(following)
  const expected = { access: record(['kept']), revokedUpTo: expect.toSatisfy((version) => version >= last) }
  expect(await restored(fixture, LOCATION, moment(before))).toMatchObject(expected)
  expect(await restored(fixture, plain.path)).toMatchObject(expected)

  fixture.host.paths.delete(fixture.files().find((path) => Number(/-(\d+)-1of1/.exec(path)?.[1]) > removed)!)
  expect((await restored(fixture, plain.path)).revokedUpTo).toBeLessThan(removed)
})
