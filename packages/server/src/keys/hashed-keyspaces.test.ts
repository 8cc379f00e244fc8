import { Buffer } from 'node:buffer'
import type { ScanAnswer } from '@cordillera/api'
import { hashedKey, keyspacePrefix } from '@cordillera/ranges'
import { afterAll, beforeAll, beforeEach, describe, expect, it } from 'vitest'
import { range } from '../testing/fake-node.js'
import { serveFake, type TestServer } from '../testing/http-client.js'

let served: TestServer
beforeAll(async () => {
  served = await serveFake()
})
afterAll(() => served.close())
beforeEach(() => {
  served.node.data.clear()
  served.node.filters.length = 0
  served.node.placement.requests.length = 0
})

const HASHED = 'keyspace=orders&hashed=true'
const stored = (key: string) => hashedKey(keyspacePrefix('orders', true), key)
const send = (method: string, path: string, body?: string, headers: Record<string, string> = {}) =>
  served.send({ method, path, headers, ...(body !== undefined && { body }) })
const scan = async (query: string) => (await served.get(`/v1/kv?${query}`)).json<ScanAnswer>()
const keysOf = (answer: ScanAnswer) => answer.entries.map(({ key }) => key)

describe('a key of a hashed keyspace', () => {
  it('is stored under its bucket, apart from the plain keyspace', async () => {
    const written = await send('PUT', `/v1/kv/a?${HASHED}`, 'v')
    expect([...served.node.data.keys()]).toEqual([stored('a')])
    const read = await served.get(`/v1/kv/a?${HASHED}`)
    expect([read.text, read.headers.etag]).toEqual(['v', written.headers.etag])
    for (const query of [
      'keyspace=orders',
      'keyspace=orders&hashed=false',
      'keyspace=default',
      'keyspace=other&hashed=true',
    ])
      expect((await served.get(`/v1/kv/a?${query}`)).json()).toMatchObject({ code: 'KEY_NOT_FOUND' })
    expect((await send('DELETE', `/v1/kv/a?${HASHED}`)).status).toBe(204)
    expect(served.node.data.size).toBe(0)
  })

  it('is the same in every encoding, even if it is not UTF-8', async () => {
    await send('PUT', `/v1/kv/%C3%A9?${HASHED}`, '1')
    expect((await served.get(`/v1/kv/c3a9?encoding=hex&${HASHED}`)).text).toBe('1')
    // Half a surrogate pair, as bytes.
    await send('PUT', `/v1/kv/eda080?encoding=hex&${HASHED}`, '2')
    expect((await served.get(`/v1/kv/7aCA?encoding=base64url&${HASHED}`)).text).toBe('2')
    expect(keysOf(await scan(`${HASHED}&encoding=hex`))).toEqual(['c3a9', 'eda080'])
  })

  it('supports conditions and idempotency keys', async () => {
    const path = `/v1/kv/a?${HASHED}`
    const once = { 'idempotency-key': 'k1' }
    const first = await send('PUT', path, 'v', { ...once, 'if-none-match': '*' })
    expect(first.status).toBe(204)
    const again = await send('PUT', path, 'v', { ...once, 'if-none-match': '*' })
    expect(again.headers.etag).toBe(first.headers.etag)
    expect((await send('PUT', path, 'other', { ...once, 'if-none-match': '*' })).status).toBe(422)
    expect((await send('PUT', path, 'v', { 'if-none-match': '*' })).status).toBe(412)
    expect((await send('PUT', path, 'w', { 'if-match': first.headers.etag! })).status).toBe(204)
    // In the plain keyspace it is another operation.
    expect((await send('PUT', '/v1/kv/a?keyspace=orders', 'other', once)).status).toBe(204)
  })

  it('has the usual size limit', async () => {
    const query = `keyspace=${'k'.repeat(64)}&hashed=true`
    expect((await send('PUT', `/v1/kv/${'x'.repeat(4096)}?${query}`, 'v')).status).toBe(204)
    expect(keysOf(await scan(query))).toEqual(['x'.repeat(4096)])
    const answer = await send('PUT', `/v1/kv/${'x'.repeat(4097)}?${query}`, 'v')
    expect(answer.json()).toMatchObject({ status: 413, code: 'KEY_TOO_LARGE' })
    expect(answer.json().detail).toContain('at most 4096 bytes, not 4097')
  })

  it.each(['hashed=true', 'keyspace=orders&hashed=yes', 'keyspace=orders&hashed=', 'keyspace=a/b&hashed=true'])(
    'cannot be addressed with %s',
    async (query) => {
      for (const [method, path] of [
        ['PUT', '/v1/kv/a'],
        ['GET', '/v1/kv/a'],
        ['DELETE', '/v1/kv/a'],
        ['GET', '/v1/kv'],
        ['GET', '/v1/admin/ranges'],
      ] as const) {
        const answer = await send(method, `${path}?${query}`, method === 'PUT' ? 'v' : undefined)
        expect(answer.json()).toMatchObject({ status: 400, code: 'BAD_REQUEST' })
      }
      expect(served.node.data.size).toBe(0)
    },
  )
})

describe('a scan of a hashed keyspace', () => {
  const KEYS = Array.from({ length: 40 }, (_, i) => `order-${String(i).padStart(3, '0')}`)
  beforeEach(() => {
    for (const key of KEYS) served.node.data.set(stored(key), { version: 7, value: Buffer.from(`v-${key}`) })
    served.node.data.set('orders\x00plain', { version: 7, value: Buffer.from('plain') })
  })

  it('returns keys in order, in both directions, with prefixes and bounds', async () => {
    expect(keysOf(await scan(HASHED))).toEqual(KEYS)
    expect(keysOf(await scan(`${HASHED}&reverse=true&limit=3`))).toEqual(KEYS.slice(-3).reverse())
    expect(keysOf(await scan(`${HASHED}&prefix=order-01`))).toEqual(KEYS.slice(10, 20))
    expect(keysOf(await scan(`${HASHED}&start=order-005&end=order-008`))).toEqual(KEYS.slice(5, 8))
    expect((await scan(`${HASHED}&limit=1&values=false`)).entries).toEqual([{ key: KEYS[0], version: 7 }])
    expect(keysOf(await scan('keyspace=orders'))).toEqual(['plain'])
  })

  it('continues from a cursor at the same snapshot', async () => {
    const first = await scan(`${HASHED}&limit=25`)
    await send('PUT', `/v1/kv/order-0250?${HASHED}`, 'later')
    expect(keysOf(await scan(`cursor=${first.cursor}`))).toEqual(KEYS.slice(25))
    const both = await served.get(`/v1/kv?cursor=${first.cursor}&hashed=true`)
    expect(both.json()).toMatchObject({ status: 400, code: 'BAD_REQUEST' })
  })

  it('streams all entries as NDJSON', async () => {
    const headers = { accept: 'application/x-ndjson' }
    const { text } = await served.send({ path: `/v1/kv?${HASHED}&limit=7`, headers })
    expect(
      text
        .trimEnd()
        .split('\n')
        .map((line) => JSON.parse(line).key),
    ).toEqual(KEYS)
  })
})

describe('ranges of a hashed keyspace', () => {
  const split = (rangeId: number, key: string, query = `?${HASHED}`) =>
    send('POST', `/v1/admin/ranges/${rangeId}/split${query}`, JSON.stringify({ key }))
  const keysAsked = () => served.node.placement.requests.map((request) => 'key' in request && request.key)
  beforeEach(() => {
    const hashed = { hashed: true }
    served.node.rangeList = [
      range(2, 'default', '', '8'),
      { ...range(4, 'orders', '', '8'), ...hashed },
      { ...range(5, 'orders', '8', null), ...hashed },
    ]
  })

  it('can be filtered by keyspace, and by a key without its bucket', async () => {
    await served.get(`/v1/admin/ranges?${HASHED}`)
    await served.get(`/v1/admin/ranges?${HASHED}&key=a`)
    const span = { start: 'orders\x01', end: 'orders\x02' }
    expect(served.node.filters).toEqual([{ span }, { key: stored('a'), span }])
  })

  it('are marked as hashed, and their bounds include the bucket', async () => {
    const { ranges } = (await served.get('/v1/admin/ranges')).json<{ ranges: Record<string, unknown>[] }>()
    expect(ranges.map(({ keyspace, hashed, start, end }) => [keyspace, hashed, start, end])).toEqual([
      ['default', undefined, '', '8'],
      ['orders', true, '', '8'],
      ['orders', true, '8', null],
    ])
  })

  it('are split where a lookup finds the key, even if it begins like a bucket', async () => {
    const keys = ['3', 'apple', 'm', 'x'.repeat(4096)]
    for (const key of keys) await split(4, key)
    await split(5, '66ff', `?${HASHED}&encoding=hex`)
    expect(keysAsked()).toEqual([...keys, 'f\xff'].map(stored))
  })

  it('can be split at the start of a bucket', async () => {
    await send('POST', `/v1/admin/ranges/4/split?${HASHED}`, '{"bucket":"3"}')
    expect(keysAsked()).toEqual(['orders\x013'])
  })

  it('are not split by a malformed request', async () => {
    for (const [query, body] of [
      [HASHED, { bucket: 'g' }],
      [HASHED, { bucket: '10' }],
      [HASHED, { bucket: '3', key: 'a' }],
      [`${HASHED}&encoding=hex`, { bucket: '3' }],
      ['keyspace=orders', { bucket: '3' }],
    ] as const) {
      const answer = await send('POST', `/v1/admin/ranges/4/split?${query}`, JSON.stringify(body))
      expect(answer.json()).toMatchObject({ status: 400, code: 'BAD_REQUEST' })
    }
    expect((await split(5, 'x'.repeat(4097))).json()).toMatchObject({ status: 413, code: 'KEY_TOO_LARGE' })
    expect((await split(5, 'f', '?hashed=true')).json()).toMatchObject({ status: 400, code: 'BAD_REQUEST' })
    const useless = await send('POST', `/v1/admin/ranges/5/split?${HASHED}`)
    expect(useless.json()).toMatchObject({ status: 400, code: 'BAD_REQUEST' })
    expect(keysAsked()).toEqual([])
  })
})

it.each([
  ['GET', '/v1/kv/a'],
  ['PUT', '/v1/kv/a'],
  ['GET', '/v1/kv'],
  ['DELETE', '/v1/kv'],
  ['POST', '/v1/batch'],
  ['POST', '/v1/get-many'],
  ['GET', '/v1/count'],
  ['GET', '/v1/watch'],
  ['GET', '/v1/admin/ranges'],
  ['POST', '/v1/admin/ranges/2/split'],
  ['POST', '/v1/admin/ranges/scatter'],
  ['POST', '/v1/admin/nodes/1/compact'],
])('%s %s refuses another word for hashed, instead of using the plain keyspace', async (method, path) => {
  const answer = await send(method, `${path}?keyspace=orders&spread=true`)
  expect(answer.json().detail).toMatch(/unknown parameter "spread"; use .*hashed/)
})
