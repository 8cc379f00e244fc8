import { execFile } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { inspect, promisify } from 'node:util'
import { gunzipSync } from 'node:zlib'
import type { Keyspaces, RangesPage, ScanAnswer } from '@cordillera/api'
import { connect } from 'cordillera'
import * as fc from 'fast-check'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { bin, LocalCluster, type NodeProcess } from '../tools/local-cluster.ts'
import { asHttpRequest, grants, isAllowed, KEYSPACES, operations, ROLES, runOnClient } from './support/access-model.ts'
import { afterTest } from './support/scratch.ts'

const directory = mkdtempSync(join(tmpdir(), 'cordillera-test-'))
const tlsDir = join(directory, 'certs/client')
const adminDir = join(directory, 'certs/admin')
const SLOW = { timeout: 180_000 }
let cluster: LocalCluster
let first: NodeProcess

beforeAll(async () => {
  cluster = await LocalCluster.create({ directory, tls: true, initialRanges: 4, flags: ['--audit-writes'] })
  first = cluster.nodes[0]!
  for (const node of cluster.nodes) node.start()
  await cluster.waitUntilReady(SLOW.timeout)
}, SLOW.timeout)
afterAll(async () => {
  await cluster.close()
  rmSync(directory, { recursive: true })
})

const fileOf = (user: string): string => join(directory, `${user}.token`)
const tokenOf = (user: string): string => readFileSync(fileOf(user), 'utf8').trim()
const codeOf = (promise: Promise<unknown>) =>
  promise.then(
    () => 'ok',
    (error) => error.cause?.code ?? error.code,
  )

/** Without a user, this and {@link client} use the admin certificate. */
function cli(line: string, user?: string) {
  const login = user === undefined ? [adminDir] : [tlsDir, '--token-file', fileOf(user)]
  return promisify(execFile)(process.execPath, [
    bin,
    ...line.split(' '),
    '--endpoint',
    first.url,
    '--tls-dir',
    ...login,
  ])
}

function client(keyspace: string, user?: string) {
  const db = connect(first.peerAddress, { keyspace, tlsDir: user ? tlsDir : adminDir, tokenFile: user && fileOf(user) })
  afterTest(() => db.close())
  return db
}

function auditLines(): unknown[] {
  return cluster.nodes
    .flatMap((node) => node.log(1e6).match(/^.*"audit":true.*$/gm) ?? [])
    .map((line) => JSON.parse(line))
}

async function statusOf(node: NodeProcess, user: string, path: string, options = {}): Promise<number> {
  return (await node.fetch(path, { ...options, tlsDir, headers: { authorization: `Bearer ${tokenOf(user)}` } })).status
}

async function change(command: object) {
  const answer = await first.fetch('/v1/admin/access', { method: 'POST', body: JSON.stringify(command) })
  const changed = await answer.json()
  expect(changed).toMatchObject({ enforced: true, unconfirmedNodes: [] })
  return changed as { token: string; tokenId: string }
}

/** Writes a new token to the user's file, and returns its id. */
async function issueToken(user: string, ...roles: string[]): Promise<string> {
  await change({ action: 'set-user', user, roles })
  const { token, tokenId } = await change({ action: 'create-token', user })
  writeFileSync(fileOf(user), token)
  return tokenId
}

test('the commands set up a user, whose actions are limited and audited', SLOW, async () => {
  await cli('role grant billing write --keyspace orders --prefix eu/')
  await cli('user set alice --role billing --role viewer')
  writeFileSync(fileOf('alice'), (await cli('user token alice --expires 90d')).stdout)
  expect((await cli('user ls')).stdout).toMatch(/alice +billing,viewer +[0-9a-f]{12} /)
  expect((await cli('role ls')).stdout).toMatch(/billing +write +orders +"eu\/"/)
  await issueToken('bob')
  const [alice, bob] = [client('orders', 'alice'), client('orders', 'bob')]
  await Promise.all([alice.open(), bob.open()])
  // Alice's writes travel in one block. Bob must not share her connections.
  const puts = [alice.put('us/7', 'x'), alice.put('eu/7', 'top-secret'), bob.put('eu/7', 'x')]
  expect(await Promise.all(puts.map(codeOf))).toEqual(['PERMISSION_DENIED', 'ok', 'PERMISSION_DENIED'])
  expect(await codeOf(alice.presplit(['eu/5']))).toBe('PERMISSION_DENIED')
  expect((await cli('kv get eu/7 --keyspace orders', 'alice')).stdout).toContain('top-secret')
  expect(await codeOf(connect(first.peerAddress, { tlsDir }).open())).toBe('UNAUTHENTICATED')
  await expect(cli('user set alice --role admin', 'alice')).rejects.toThrow('needs the role admin')
  // A busy machine may cause warnings, which set the exit status.
  expect(await cli('doctor', 'alice').catch((error) => error)).toMatchObject({ stderr: '' })
  await expect(cli(`user token alice --revoke ${tokenOf('alice')}`)).rejects.toThrow('NOT_FOUND')

  await cli(`debug bundle ${join(directory, 'bundle.tar.gz')}`)
  expect(String(gunzipSync(readFileSync(join(directory, 'bundle.tar.gz'))))).not.toMatch(/alice|cordillera_\w{64}/)
  const log = cluster.nodes.map((node) => node.log(1e6)).join('\n')
  expect(log).not.toMatch(/top-secret|cordillera_\w{64}/)
  const audited = auditLines()
  for (const line of [
    { event: 'write', user: 'alice', keyspace: 'orders', key: 'eu/7' },
    { event: 'permission-denied', user: 'alice', key: 'us/7' },
    { event: 'login-refused', address: '127.0.0.1' },
    { event: 'admin-command', user: 'certificate:admin' },
    { event: 'access-changed', change: { action: 'set-user', user: 'bob', roles: [] } },
  ]) {
    expect(audited).toContainEqual(expect.objectContaining(line))
  }
})

test('HTTP and connect() allow what a naive model allows, and a denial changes nothing', SLOW, async () => {
  const users = ['u1', 'u2']
  for (const user of users) await issueToken(user)
  const dbs = new Map(KEYSPACES.map((name) => [name, [...users, undefined].map((user) => client(name, user))]))
  await Promise.all([...dbs.values()].flat().map((db) => db.open()))
  const drawnGrants = fc.uniqueArray(grants, { minLength: 4, selector: (g) => `${g.role} ${g.keyspace} ${g.prefix}` })
  const user = fc.record({
    roles: fc.subarray([...ROLES], { minLength: 1 }),
    ops: fc.array(operations, { minLength: 8 }),
  })
  let count = 0
  const property = fc.property(drawnGrants, fc.tuple(user, user), async (given, drawnUsers) => {
    const known = new Set(given.map(({ role }) => role))
    await Promise.all(
      given.map(({ prefix, ...grant }) =>
        change({ action: 'grant', ...grant, ...(prefix ? { prefix } : { all: true }) }),
      ),
    )
    for (const [i, { roles, ops }] of drawnUsers.entries()) {
      await change({ action: 'set-user', user: users[i], roles: roles.filter((role) => known.has(role)) })
      const held = given.filter(({ role }) => roles.includes(role))
      for (const op of ops) {
        const clients = dbs.get(op.keyspace)!
        const contents = () => clients.at(-1)!.iterator().all()
        const before = isAllowed(held, op) ? undefined : await contents()
        const code = await codeOf(runOnClient(clients[i]!, op, `${count++}`))
        expect(code, JSON.stringify(op)).toBe(before ? 'PERMISSION_DENIED' : 'ok')
        const request = asHttpRequest(op, `${count++}`)
        const status = request && (await statusOf(cluster.nodes[count % 3]!, users[i]!, request.path, request))
        if (request) expect(before ? [403] : [200, 204, 404], JSON.stringify(op)).toContain(status)
        if (before) expect(await contents()).toEqual(before)
      }
    }
    for (const role of known) await change({ action: 'remove-role', role })
  })
  await fc.assert(property, { numRuns: 10, endOnFailure: true })
})

test('a grant of its prefix covers a sublevel', SLOW, async () => {
  await change({ action: 'grant', role: 'carts', access: 'write', keyspace: 'shop', prefix: '!carts!' })
  await issueToken('carol', 'carts')
  const carts = client('shop', 'carol').sublevel('carts')
  await carts.put('a', '1')
  expect(await carts.keys().all()).toEqual(['a'])
  await carts.clear()
  expect(await carts.keys({ reverse: true }).all()).toEqual([])
})

test('a tuple selects whole parts in a grant, a backup, an export and a clear', SLOW, async () => {
  const prefix = '--keyspace tuples --tuple --prefix !orders!["ada"]'
  await cli(`role grant ada write ${prefix}`)
  expect((await cli('role ls')).stdout).toContain('"!orders!\\x02ada\\x00" (whole parts)')
  await issueToken('ada', 'ada')
  const ordersOf = (user?: string) =>
    client('tuples', user).sublevel<[string, number], string>('orders', { keyEncoding: 'tuple' })
  const [own, all] = [ordersOf('ada'), ordersOf()]
  await all.put(['ada\0m', 1], 'secret')
  await own.put(['ada', 1], 'ink')
  expect(await codeOf(own.get(['ada\0m', 1]))).toBe('PERMISSION_DENIED')
  expect(await codeOf(own.put(['ada\0m', 2], 'forged'))).toBe('PERMISSION_DENIED')
  expect(await own.values({ prefix: ['ada'] }).all()).toEqual(['ink'])
  expect(await own.values({ prefix: ['ada'], reverse: true }).all()).toEqual(['ink'])
  for await (const { events } of own.watch({ prefix: ['ada'], initial: true })) {
    expect(events).toMatchObject([{ key: ['ada', 1] }])
    break
  }

  const login = ['--connect', first.peerAddress, '--tls-dir', tlsDir, '--token-file', fileOf('ada')]
  const backup = (line: string) =>
    promisify(execFile)(process.execPath, [bin, 'backup', ...line.split(' '), join(directory, 'ada'), ...login])
  expect((await backup(`create ${prefix}`)).stdout).toContain('1 entry')
  await own.clear({ prefix: ['ada'] })
  await backup(`restore ${prefix} --existing replace --yes`)
  expect(await all.values().all()).toEqual(['ink', 'secret'])
  expect(JSON.parse((await cli(`kv export ${prefix}`)).stdout).value).toBe('ink')
  const printed = '--keyspace tuples --prefix !orders!\\x02ada\\x00'
  expect((await cli(`kv clear ${printed}`)).stdout).toBe('deleted 1\n')
  await cli(`role revoke ada ${printed}`)
})

test('an update needs a write grant, and a denied one does not fail those that wait with it', SLOW, async () => {
  await change({ action: 'grant', role: 'notes', access: 'write', keyspace: 'wiki', prefix: 'note' })
  await change({ action: 'grant', role: 'notes', access: 'read', keyspace: 'wiki', prefix: 'rules' })
  await issueToken('nina', 'notes')
  const [admin, nina] = [client('wiki'), client('wiki', 'nina')]
  const append = (key: string, text: string) => codeOf(nina.update(key, (old = '') => old + text))
  const denied = await Promise.all([append('rules', 'a'), append('rules', 'b'), append('secret', 'a')])
  expect(denied).toEqual(Array(3).fill('PERMISSION_DENIED'))
  nina.hooks.prewrite.add(({ value }, batch) => value.endsWith('!') && batch.add({ type: 'put', key: 'rules', value }))
  expect(await Promise.all([...'a!b'].map((text) => append('note', text)))).toEqual(['ok', 'PERMISSION_DENIED', 'ok'])
  expect(await admin.iterator().all()).toEqual([['note', 'ab']])
})

/** Without a user, it uses the admin certificate. */
async function ask<Body = object>(user: string | undefined, method: string, path: string, body?: object, headers = {}) {
  const login = user && { tlsDir, headers: { ...headers, authorization: `Bearer ${tokenOf(user)}` } }
  const answer = await first.fetch(path, { method, headers, ...(body && { body: JSON.stringify(body) }), ...login })
  return { status: answer.status, ...((await answer.json()) as Body) }
}

/** In a hashed keyspace, which must still lie in one range, `key` names a bucket. */
async function splitAt(key: string, keyspace: string): Promise<void> {
  const { ranges } = await ask<RangesPage>(undefined, 'GET', `/v1/admin/ranges?${keyspace}&key=${key}`)
  const path = `/v1/admin/ranges/${ranges[0]!.rangeId}/split?wait=true&timeoutMs=30000&${keyspace}`
  const body = keyspace.includes('hashed') ? { bucket: key } : { key }
  expect(await ask(undefined, 'POST', path, body)).toMatchObject({ operator: { state: 'done' } })
}

test('a check in another range needs only a read grant, and reveals nothing without one', SLOW, async () => {
  await change({ action: 'grant', role: 'rates', access: 'read', keyspace: 'bank', prefix: 'rate' })
  await change({ action: 'grant', role: 'teller', access: 'write', keyspace: 'bank', prefix: 'account/' })
  await Promise.all([issueToken('gina', 'rates', 'teller'), issueToken('hal', 'rates'), splitAt('m', 'keyspace=bank')])
  const [admin, gina, hal] = [client('bank'), client('bank', 'gina'), client('bank', 'hal')]
  await admin.batch(['rate', 'secret'].map((key) => ({ type: 'put', key, value: '1' })))
  const { version } = (await admin.getEntry('rate'))!
  const mismatch = { index: 0, key: 'rate', version }
  const put = { key: 'account/1', value: 'v' }
  for (const [user, db, writes] of [
    ['gina', gina, [put]],
    ['hal', hal, []],
  ] as const) {
    const overHttp = (key: string, ifVersion: number) => {
      const ops = [{ op: 'check', key, ifVersion }, ...writes.map((write) => ({ op: 'put', ...write }))]
      return ask(user, 'POST', '/v1/batch?keyspace=bank', { ops })
    }
    const inLibrary = (key: string, ifVersion: number) =>
      db.batch([{ type: 'check', key, ifVersion }, ...writes.map((write) => ({ type: 'put' as const, ...write }))])
    expect(await overHttp('rate', 0)).toMatchObject({ status: 412, mismatch })
    await expect(inLibrary('rate', 0)).rejects.toMatchObject({ details: { key: 'rate', version } })
    for (const guess of [0, version]) {
      const answers = [await overHttp('secret', guess), await inLibrary('secret', guess).catch((error) => error)]
      expect(answers).toMatchObject([{ code: 'PERMISSION_DENIED' }, { code: 'PERMISSION_DENIED' }])
      expect(inspect(answers, { depth: null })).not.toContain(String(version))
    }
    expect(await admin.get(put.key)).toBeUndefined()
    expect(await overHttp('rate', version)).toMatchObject({ status: 200 })
    await inLibrary('rate', version)
    expect(await admin.get(put.key)).toBe(writes[0]?.value)
    await admin.del(put.key)
  }
  expect(await admin.getEntry('rate')).toEqual({ value: '1', version })

  // Both conditions would fail on a key with this version, but only the check does.
  const ops = [
    { op: 'put', ...put, ifVersion: 0 },
    { op: 'check', key: 'rate', ifVersion: 0 },
  ]
  for (let i = 0; i < 2; i++) {
    const answer = await ask('gina', 'POST', '/v1/batch?keyspace=bank', { ops }, { 'idempotency-key': 'once' })
    expect(answer).toMatchObject({ status: 412, mismatch: { ...mismatch, index: 1 } })
  }
})

test('an add in an HTTP batch needs a write grant, and acts like a single one', SLOW, async () => {
  await change({ action: 'grant', role: 'meter', access: 'read', keyspace: 'meter', all: true })
  await change({ action: 'grant', role: 'meter', access: 'write', keyspace: 'meter', prefix: 'own/' })
  await Promise.all([issueToken('meg', 'meter'), splitAt('own/m', 'keyspace=meter')])
  const admin = client('meter')
  const batch = (ops: object[], headers = {}) => ask('meg', 'POST', '/v1/batch?keyspace=meter', { ops }, headers)
  const event = { op: 'put', key: 'own/event', value: 'text' }
  const add = { op: 'add', key: 'own/total', by: 3 }
  expect(await batch([event, { ...add, key: 'other' }])).toMatchObject({ code: 'PERMISSION_DENIED' })
  expect(await admin.keys().all()).toEqual([])

  for (let i = 0; i < 2; i++)
    expect(await batch([event, { ...add, ttlMs: 600_000 }], { 'idempotency-key': 'a' })).toMatchObject({ status: 200 })
  const { version, expiresAt } = (await admin.getEntry(add.key))!
  expect(expiresAt).toBeDefined()
  const mismatch = { index: 1, key: add.key, version }
  expect(await batch([event, { ...add, ifVersion: 0 }])).toMatchObject({ status: 412, mismatch })
  const counter = { index: 1, key: event.key }
  for (let i = 0; i < 2; i++)
    expect(await batch([add, { ...add, key: event.key }], { 'idempotency-key': 'b' })).toMatchObject({ counter })
  expect(await batch([event, { ...add, ifVersion: version, ttlMs: 1 }])).toMatchObject({ status: 200 })
  expect(await admin.getEntry(add.key)).toMatchObject({ value: '6', expiresAt })
})

test("an add in a client's batch or transaction needs a write grant, and is audited", SLOW, async () => {
  await change({ action: 'grant', role: 'tally', access: 'read', keyspace: 'tally', all: true })
  await change({ action: 'grant', role: 'tally', access: 'write', keyspace: 'tally', prefix: 'own/' })
  await Promise.all([issueToken('tim', 'tally'), splitAt('own/m', 'keyspace=tally')])
  const db = client('tally', 'tim')
  await db.open()
  const addTo = (key: string) => [
    codeOf(db.batch().put('own/event', key).add(key).write()),
    codeOf(db.transaction((tx) => tx.put('own/event', key).then(() => tx.add(key)))),
  ]
  // One counter of each pair shares the range of the event.
  expect(await Promise.all(['other', 'public'].flatMap(addTo))).toEqual(Array(4).fill('PERMISSION_DENIED'))
  expect(await db.keys().all()).toEqual([])
  const counters = ['own/count', 'own/total']
  expect(await Promise.all(counters.flatMap(addTo))).toEqual(Array(4).fill('ok'))
  expect(await db.getMany(counters)).toEqual(['2', '2'])
  for (const key of counters) {
    const line = expect.objectContaining({ event: 'write', user: 'tim', kind: 'add', keyspace: 'tally', key })
    await expect.poll(auditLines).toContainEqual(line)
  }
})

test('keyspace lists and deletes by prefix keep to the grants, across ranges and buckets', SLOW, async () => {
  const hashed = 'keyspace=logs&hashed=true'
  const fill = (query: string, keys: string[]) =>
    ask(undefined, 'POST', `/v1/batch?${query}`, { ops: keys.map((key) => ({ op: 'put', key, value: '' })) })
  const own = Array.from({ length: 40 }, (_, i) => `eu/${i}`)
  await splitAt('8', hashed)
  await splitAt('eu/5', 'keyspace=logs')
  for (const query of ['keyspace=logs', hashed]) await fill(query, ['eu', ...own, 'eu0'])
  await fill('keyspace=other', ['us/1'])
  await fill('keyspace=zone', ['z'])
  // A grant with a prefix has 17 spans, so `connect()` needs more than one page of them.
  const prefixes = Array.from({ length: 16 }, (_, i) => `eu/${i}/`)
  await Promise.all(
    prefixes.map((prefix) => change({ action: 'grant', role: 'many', access: 'read', keyspace: 'other', prefix })),
  )
  await change({ action: 'grant', role: 'eu', access: 'write', keyspace: 'logs', prefix: 'eu/' })
  await change({ action: 'grant', role: 'eu', access: 'read', keyspace: 'zone', all: true })
  await Promise.all([issueToken('ida', 'eu', 'many'), issueToken('jon')])
  const zone = { name: 'zone', hashed: false }
  const visible = [{ name: 'logs', hashed: false }, { name: 'logs', hashed: true }, zone]
  const db = client('logs', 'ida')
  expect(await db.keyspaces()).toEqual(visible)
  await change({ action: 'set-user', user: 'ida', roles: ['eu'] })
  expect((await cli('kv keyspaces', 'ida')).stdout).toMatch(
    /^KEYSPACE +KIND\nlogs +plain\nlogs +hashed\nzone +plain\n$/,
  )
  expect(await client('logs', 'jon').keyspaces()).toEqual([])
  expect(await client('logs').keyspaces()).toEqual(
    expect.arrayContaining([...visible, { name: 'other', hashed: false }]),
  )

  for (const query of [
    'keyspace=logs&prefix=eu',
    `${hashed}&prefix=eu`,
    `${hashed}&all=true`,
    'keyspace=zone&prefix=z',
  ]) {
    expect(await ask('ida', 'DELETE', `/v1/kv?${query}`)).toMatchObject({ status: 403 })
  }
  expect((await cli('kv clear --keyspace logs --hashed --prefix eu/', 'ida')).stdout).toBe('deleted 40\n')
  expect(await ask('ida', 'DELETE', '/v1/kv?keyspace=logs&prefix=eu/')).toEqual({ status: 200, deleted: 40 })
  for (const query of ['keyspace=logs', hashed]) {
    expect((await ask<ScanAnswer>(undefined, 'GET', `/v1/kv?${query}`)).entries).toMatchObject([
      { key: 'eu' },
      { key: 'eu0' },
    ])
  }
  expect([await db.keyspaces(), (await ask<Keyspaces>('ida', 'GET', '/v1/keyspaces')).keyspaces]).toEqual([
    [zone],
    [zone],
  ])
})

test.for(['keyspace=leases', 'keyspace=leases&hashed=true'])('HTTP reports expiries in %s', SLOW, async (query) => {
  const flags = `--keyspace leases${query.includes('hashed') ? ' --hashed' : ''}`
  await splitAt('8', query)
  const expiresAt = 4_102_444_800_000
  const keys = [...'01239abc']
  const ops = keys.map((key, i) => ({
    op: 'put',
    key,
    value: '',
    ...(i % 2 === 0 ? { expiresAt } : { ttlMs: 600_000 }),
  }))
  const command = cli(`kv watch ${flags} --initial -o json`)
  command.catch(() => {})
  afterTest(() => void command.child.kill())
  const lines = createInterface(command.child.stdout!)[Symbol.asyncIterator]()
  await lines.next()
  const { version } = await ask<{ version: number }>(undefined, 'POST', `/v1/batch?${query}`, { ops })
  const expected = keys.map((key, i) => ({
    key,
    expiresAt: i % 2 === 0 ? expiresAt : Math.ceil(version / 1_000) + 600_000,
  }))
  const events: { key: string }[] = []
  while (events.length < keys.length) events.push(...JSON.parse((await lines.next()).value!).events)
  expect(events.sort((a, b) => a.key.localeCompare(b.key))).toMatchObject(expected)
  for (const node of cluster.nodes) {
    expect(await (await node.fetch(`/v1/kv?${query}&values=false`)).json()).toMatchObject({ entries: expected })
    await node.fetch(`/v1/kv/copy?${query}&expiresAt=${expiresAt}`, { method: 'PUT', body: '' })
    expect((await node.fetch(`/v1/kv/copy?${query}`)).headers.get('expires-at')).toBe(String(expiresAt))
    await node.fetch(`/v1/kv/copy?${query}&expiresAt=1`, { method: 'PUT', body: '' })
    expect((await node.fetch(`/v1/kv/copy?${query}`)).status).toBe(404)
  }
})

test('a watch needs a grant for as long as it runs', SLOW, async () => {
  const keys = { role: 'flags', keyspace: 'shop', prefix: '!flags!' }
  await change({ action: 'grant', access: 'read', ...keys })
  await issueToken('frank', 'flags')
  const [db, flags] = [client('shop', 'frank'), client('shop').sublevel('flags')]
  const denied = [db.watch().next(), db.mirror(), db.get('a', { maxStalenessMs: 1_000 })]
  expect(await Promise.all(denied.map(codeOf))).toEqual(Array(3).fill('PERMISSION_DENIED'))
  await flags.put('a', '1')
  const watch = db.watch({ sublevel: db.sublevel('flags'), initial: true })
  expect((await watch.next()).value?.events).toEqual([{ type: 'put', key: 'a', value: '1' }])
  const command = cli('kv watch --keyspace shop --prefix !flags! --initial', 'frank')
  afterTest(() => void command.child.kill())
  const ends = Promise.all([codeOf(watch.next()), command.catch(({ stdout, stderr }) => stdout + stderr)])
  await once(command.child.stdout!, 'data')
  await change({ action: 'revoke', ...keys })
  await flags.put('a', '2')
  expect(await ends).toEqual(['PERMISSION_DENIED', expect.stringMatching(/put !flags!a 1\n.*PERMISSION_DENIED/)])
})

test("one user's idempotency key does not answer another's", SLOW, async () => {
  for (const user of ['gina', 'hugo']) await issueToken(user, 'admin')
  const add = (user?: string) => client('repeats', user).add('n', 1, { idempotencyKey: 'same' })
  const sums = []
  for (const user of ['gina', 'hugo', undefined, 'gina', 'hugo', undefined]) sums.push(await add(user))
  expect(sums).toEqual([1, 2, 3, 1, 2, 3])
})

test('an open client survives a new token, and loses access with the last one', SLOW, async () => {
  const tokenId = await issueToken('dave', 'admin')
  const db = client('tokens', 'dave')
  await db.open()
  const outcomes = () =>
    Promise.all([db.put('a', '1'), db.get('b'), db.keys().all(), db.approximateSize('a', 'b')].map(codeOf))
  await issueToken('dave', 'admin')
  await change({ action: 'revoke-tokens', user: 'dave', tokenId })
  expect(await outcomes()).toEqual(Array(4).fill('ok'))
  await change({ action: 'revoke-tokens', user: 'dave' })
  expect(await outcomes()).toEqual(Array(4).fill('UNAUTHENTICATED'))
  for (const node of cluster.nodes) expect(await statusOf(node, 'dave', '/v1/kv/a')).toBe(401)
  await issueToken('dave', 'admin')
  expect(await outcomes()).toEqual(Array(4).fill('ok'))
})

test('a revocation reaches a node that was down, and logins work without a majority', SLOW, async () => {
  const [second, third] = [cluster.nodes[1]!, cluster.nodes[2]!]
  for (const user of ['eve', 'prometheus']) await issueToken(user, 'viewer')
  const nodeId = await third.nodeId()
  await third.kill()
  expect((await cli('user rm eve')).stderr).toContain(`Node ${nodeId} did not confirm`)
  third.start()
  await third.waitUntilReady(SLOW.timeout)
  await Promise.all([first.kill(), second.kill()])
  expect([await statusOf(third, 'eve', '/metrics'), await statusOf(third, 'prometheus', '/metrics')]).toEqual([
    401, 200,
  ])
  expect((await third.fetch('/v1/admin/doctor')).status).toBe(200)
})
