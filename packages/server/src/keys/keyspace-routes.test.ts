import { ETCD_KEYSPACE, ETCD_META_KEYSPACE, encodeEtcdValue } from '@cordillera/ranges'
import { afterAll, beforeAll, beforeEach, expect, it, vi } from 'vitest'
import { RawConnection, serveFake, type TestServer } from '../testing/http-client.js'
import { HttpFastPath } from './http-fast-path.js'

const KEYS = ['default\x00a', 'default\x00\xff', 'default\x00\xff\xff', 'default\x013a', 'default.2\x00a']

let served: TestServer
beforeAll(async () => {
  served = await serveFake()
})
afterAll(() => served.close())
beforeEach(() => {
  vi.restoreAllMocks()
  served.node.pagesMax = Number.POSITIVE_INFINITY
  served.node.data.clear()
  fill(KEYS)
})

function fill(keys: readonly string[]): void {
  for (const key of keys) served.node.data.set(key, { version: 1, value: new Uint8Array() })
}

const fillTwoPages = () => fill(Array.from({ length: 1_500 }, (_, i) => `default\x00n${i}`))
const clear = (query: string) => served.send({ method: 'DELETE', path: `/v1/kv?${query}` })

it('lists plain and hashed keyspaces, even if one name begins with another', async () => {
  const keyspaces = [
    { name: 'default', hashed: false },
    { name: 'default', hashed: true },
    { name: 'default.2', hashed: false },
  ]
  expect((await served.get('/v1/keyspaces')).json()).toEqual({ keyspaces })
})

it.each([
  ['prefix=ff&encoding=hex', [1, 2]],
  ['all=true', [0, 1, 2]],
  ['keyspace=default&hashed=true&prefix=a', [3]],
  ['keyspace=default&hashed=true&all=true', [3]],
  ['prefix=b', []],
])('a delete with %s stays in its keyspace', async (query, gone: number[]) => {
  expect((await clear(query)).json()).toEqual({ deleted: gone.length })
  expect([...served.node.data.keys()]).toEqual(KEYS.filter((_, i) => !gone.includes(i)))
})

it.each([
  '',
  'prefix=',
  'prefix=&encoding=hex',
  'prefix',
  'all=',
  'all=true&keyspace=',
  'all=false',
  'all',
  'all=true&prefix=a',
  'all=true&prefix=',
  'prefix=a&limit=1',
  'all=true&start=b',
])('a delete with "%s" is refused', async (query) => {
  expect((await clear(query)).json()).toMatchObject({ code: 'BAD_REQUEST' })
  expect(served.node.data.size).toBe(KEYS.length)
})

it('a delete that fails midway does not claim that nothing was written', async () => {
  fillTwoPages()
  served.node.pagesMax = 1
  expect((await clear('prefix=n')).json()).toMatchObject({ code: 'OUTCOME_UNKNOWN' })
  expect((await clear('prefix=n')).json()).toMatchObject({ code: 'UNAVAILABLE' })
  served.node.pagesMax = 1
  expect((await clear('prefix=n')).json()).toEqual({ deleted: 500 })
})

it('a delete stops when its caller disconnects, and holds its memory until then', async () => {
  fillTwoPages()
  const accept = vi.spyOn(HttpFastPath.prototype, 'accept')
  let heldBytes = 0
  vi.spyOn(served.node.router.transactions, 'write').mockImplementation(async () => {
    await new Promise((resolve) => accept.mock.lastCall![0].destroy().once('close', resolve))
    heldBytes = served.budget.bytes
    return 1
  })
  new RawConnection(served.port).write('DELETE /v1/kv?prefix=n HTTP/1.1\r\nHost: a\r\n\r\n')
  await expect.poll(() => [heldBytes, served.budget.bytes]).toEqual([1 << 20, 0])
  expect(served.node.router.transactions.write).toHaveBeenCalledOnce()
})

it('a delete stops when its caller closes the connection without a reset, as at Ctrl-C', async () => {
  fillTwoPages()
  const accept = vi.spyOn(HttpFastPath.prototype, 'accept')
  const connection = new RawConnection(served.port)
  const write = vi.spyOn(served.node.router.transactions, 'write').mockClear().mockResolvedValue(1)
  write.mockImplementationOnce(async () => {
    connection.end()
    await new Promise((resolve) => accept.mock.lastCall![0].once('end', resolve))
    return 1
  })
  await connection.write('DELETE /v1/kv?prefix=n HTTP/1.1\r\nHost: a\r\n\r\n').until(({ closed }) => closed)
  expect(connection.statuses).toEqual([504])
  expect(write).toHaveBeenCalledOnce()
})

it('a batch with only checks refuses an Idempotency-Key, which it could not store', async () => {
  const body = JSON.stringify({ ops: [{ op: 'check', key: 'a', ifVersion: 1 }] })
  const send = (headers = {}) => served.send({ method: 'POST', path: '/v1/batch', body, headers })
  expect([(await send()).status, (await send({ 'idempotency-key': 'k' })).status]).toEqual([200, 400])
})

it.each([ETCD_KEYSPACE, ETCD_META_KEYSPACE])('refuses every write to %s', async (keyspace) => {
  const batch = {
    body: JSON.stringify({ ops: [{ op: 'del', key: 'a' }] }),
    headers: { 'content-type': 'application/json' },
  }
  for (const line of [
    'PUT kv/a?',
    'DELETE kv/a?',
    'POST kv/a?add=1&',
    'POST kv/a?touch=1000&',
    'DELETE kv?all=true&',
    'POST batch?',
  ]) {
    const [method, target] = line.split(' ') as [string, string]
    const answer = await served.send({
      method,
      path: `/v1/${target}keyspace=${keyspace}`,
      ...(target === 'batch?' && batch),
    })
    expect(answer.json(), line).toMatchObject({ code: 'BAD_REQUEST', detail: expect.stringContaining('etcdctl') })
  }
})

it('shows etcd values without their header', async () => {
  const value = encodeEtcdValue({ createRevision: 0, writeCount: 1, lease: 0n, value: Buffer.from('42') })
  served.node.data.set(`${ETCD_KEYSPACE}\0a`, { version: 1, value })
  for (const headers of [{}, { 'if-match': '*' }])
    expect((await served.send({ method: 'GET', path: `/v1/kv/a?keyspace=${ETCD_KEYSPACE}`, headers })).json()).toBe(42)
  expect((await served.get(`/v1/kv?keyspace=${ETCD_KEYSPACE}`)).json()).toMatchObject({
    entries: [{ key: 'a', value: '42' }],
  })
})
