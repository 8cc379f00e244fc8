import { silentLogger } from '@cordillera/base'
import { Authenticator, ETCD_KEYSPACE, type Grant, Login } from '@cordillera/ranges'
import { beforeEach, expect, test } from 'vitest'
import { attachedRows } from '../rows.js'
import { del, put, refusalOf, txn, userWith } from '../testing/requests.js'
import { TestGateway } from '../testing/test-gateway.js'

const NOT_FOUND = 'etcdserver: requested lease not found'
const DENIED = 'etcdserver: permission denied'

let etcd: TestGateway
beforeEach(() => {
  etcd = new TestGateway()
})

const revoke = (id: bigint, call = etcd.call()) => etcd.leases.revoke({ id }, call)
const renew = (id: bigint, call = etcd.call()) => etcd.leases.keepAlive({ id }, call)

test.each([
  [-1, 2],
  [1, 2],
  [60, 60],
  [9_000_000_000, 9_000_000_000],
])('a request for %i seconds is granted %i', async (wanted, ttl) => {
  const granted = await etcd.leases.grant({ ttl: wanted, id: 0n }, etcd.call())
  expect(granted.ttl).toBe(ttl)
  expect(granted.id > 0n && granted.id < 2n ** 63n).toBe(true)
  expect(await renew(granted.id)).toMatchObject({ id: granted.id, ttl })
})

test('a grant refuses a huge TTL, and an id until its lease has ended', async () => {
  expect(await refusalOf(() => etcd.grant(9_000_000_001))).toBe('etcdserver: too large lease TTL')
  expect([await etcd.grant(60, -5n), await etcd.grant(60, 5n)]).toEqual([-5n, 5n])
  expect(await refusalOf(() => etcd.grant(60, -5n))).toBe('etcdserver: lease already exists')
  await revoke(5n)
  expect((await etcd.leases.list(etcd.call())).leases).toEqual([{ id: -5n }])
  expect(await etcd.grant(60, 5n)).toBe(5n)
})

test('each call answers for an unknown lease as etcd does', async () => {
  expect(await refusalOf(() => revoke(9n))).toBe(NOT_FOUND)
  expect(await renew(9n)).toMatchObject({ id: 9n, ttl: 0 })
  expect(await etcd.timeToLive(9n)).toEqual({ ttl: -1, grantedTtl: 0, keys: [] })
})

test('the remaining time is rounded down, and a renewal resets it', async () => {
  const id = await etcd.grant(60)
  await etcd.cluster.pass(2_500)
  expect(await etcd.timeToLive(id)).toMatchObject({ ttl: 57, grantedTtl: 60 })
  await renew(id)
  expect(await etcd.timeToLive(id)).toMatchObject({ ttl: 59, grantedTtl: 60 })
})

test('concurrent renewals all succeed', async () => {
  const id = await etcd.grant(60)
  expect(await Promise.all([renew(id), renew(id), renew(id)])).toMatchObject(Array(3).fill({ ttl: 60 }))
})

test('a revocation deletes the keys that still have the lease, at one revision', async () => {
  const [lease, other] = [await etcd.grant(60), await etcd.grant(60)]
  await etcd.run(...['a', 'b', 'deleted', 'detached', 'moved'].map((key) => put(key, '', { lease })))
  await etcd.run(del('deleted'), put('moved', '', { lease: other }))
  await etcd.put('detached')
  await etcd.put('deleted')
  await etcd.put('a', 'again', { lease })
  expect((await etcd.timeToLive(lease)).keys).toEqual(['a', 'b'])
  expect((await etcd.timeToLive(other)).keys).toEqual(['moved'])

  const { revision } = (await revoke(lease)).header
  expect(await etcd.all()).toEqual(['deleted=', 'detached=', 'moved='])
  expect((await etcd.range('a..c', { revision: revision - 1 })).count).toBe(2)
  expect((await etcd.range('a..c', { revision })).count).toBe(0)
  expect((await renew(lease)).ttl).toBe(0)
})

test('a revocation also deletes a key that is attached just before its commit', async () => {
  const lease = await etcd.grant(60)
  etcd.cluster.beforeCommit = () => etcd.put('late', '', { lease })
  await revoke(lease)
  expect(etcd.cluster.conflicts).toBe(1)
  expect(await etcd.all()).toEqual([])
})

test('a put fails if its lease is revoked just before its commit', async () => {
  const lease = await etcd.grant(60)
  etcd.cluster.beforeCommit = () => revoke(lease)
  expect(await refusalOf(() => etcd.put('a', '', { lease }))).toBe(NOT_FOUND)
  expect(await etcd.all()).toEqual([])
})

test('a renewal does not conflict with a put that attaches a key', async () => {
  const lease = await etcd.grant(60)
  etcd.cluster.beforeCommit = () => renew(lease)
  await etcd.put('a', '', { lease })
  expect(etcd.cluster).toMatchObject({ beforeCommit: undefined, conflicts: 0 })
})

test('a lease with over 1,000 keys ends first, and its keys follow in steps', async () => {
  const lease = await etcd.grant(60)
  for (let batch = 0; batch < 11; batch++) {
    await etcd.run(...Array.from({ length: 100 }, (_, i) => put(`k${batch}/${i}`, '', { lease })))
  }
  const { log } = etcd.cluster
  const commits = log.length
  await revoke(lease)
  const counts = log.slice(commits).map(({ version }) => etcd.range('k..', { revision: version, countOnly: true }))
  expect((await Promise.all(counts)).map(({ count }) => count)).toEqual([1_100, 100, 0])
  expect(etcd.cluster.entries(attachedRows(lease))).toEqual([])
  expect(await etcd.grant(60, lease)).toBe(lease)
})

test('a lease gives no access to the keys of another user', async () => {
  const lease = await etcd.grant(60)
  await etcd.put('theirs', '', { lease })
  const stranger = userWith({ write: 'mine' })
  expect(await refusalOf(() => revoke(lease, etcd.call(stranger)))).toBe(DENIED)
  expect(await refusalOf(() => etcd.timeToLive(lease, stranger))).toBe(DENIED)
  expect(await refusalOf(() => etcd.kv.txn(txn([], [put('mine', '', { lease })]), etcd.call(stranger)))).toBe(DENIED)
  expect(await etcd.all()).toEqual(['theirs='])
  await revoke(lease, etcd.call(userWith({ write: 'theirs' })))
  expect(await etcd.all()).toEqual([])
})

test('a user who may only read cannot change leases', async () => {
  const id = await etcd.grant(60)
  const call = etcd.call(userWith({ read: '' }))
  expect(await refusalOf(() => etcd.leases.grant({ ttl: 60, id: 0n }, call))).toBe(DENIED)
  expect(await refusalOf(() => renew(id, call))).toBe(DENIED)
  expect(await refusalOf(() => revoke(id, call))).toBe(DENIED)
})

function loginWith(grants: Grant[]): Login {
  const authenticator = new Authenticator({ clock: etcd.cluster.clock, logger: silentLogger, hashToken: String })
  const tokens = [{ hash: 't', createdMs: 0, expiresMs: Number.MAX_SAFE_INTEGER }]
  authenticator.load({ users: [{ name: 'u', roles: ['r'], tokens }], roles: [{ name: 'r', grants }] })
  return new Login(authenticator, { address: '', authorization: 'Bearer t', certificate: undefined })
}

test.each([
  ['write', 'a', '', ''],
  ['write', 'default', '', ''],
  ['read', ETCD_KEYSPACE, 'mine', 'ttl'],
  ['read', ETCD_KEYSPACE, '', 'ttl keys list'],
  ['write', ETCD_KEYSPACE, 'mine', 'grant renewEmpty revokeEmpty ttl'],
  ['write', ETCD_KEYSPACE, 'leader', 'grant renewEmpty revokeEmpty ttl keys renew revoke'],
  ['write', ETCD_KEYSPACE, '', 'grant renewEmpty revokeEmpty ttl keys list renew revoke'],
] as const)('a grant to %s in %s, prefix "%s", allows these calls: %s', async (access, keyspace, prefix, expected) => {
  const [id, empty] = [await etcd.grant(60), await etcd.grant(60)]
  await etcd.put('leader', '', { lease: id })
  const call = etcd.call(loginWith([{ access, keyspace, prefix }]))
  const calls = {
    grant: () => etcd.leases.grant({ ttl: 60, id: 0n }, call),
    renewEmpty: () => renew(empty, call),
    revokeEmpty: () => revoke(empty, call),
    ttl: () => etcd.leases.timeToLive({ id, keys: false }, call),
    keys: () => etcd.leases.timeToLive({ id, keys: true }, call),
    list: () => etcd.leases.list(call),
    renew: () => renew(id, call),
    revoke: () => revoke(id, call),
  }
  for (const [name, act] of Object.entries(calls)) {
    expect(await refusalOf(act), name).toBe(expected.split(' ').includes(name) ? undefined : DENIED)
  }
})
