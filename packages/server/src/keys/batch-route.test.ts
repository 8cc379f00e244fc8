import { Buffer } from 'node:buffer'
import { hashedKey, keyspacePrefix } from '@cordillera/ranges'
import { afterAll, beforeAll, beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest'
import { serveFake, type TestServer } from '../testing/http-client.js'

let served: TestServer
beforeAll(async () => {
  served = await serveFake()
})
afterAll(() => served.close())
beforeEach(() => served.node.data.clear())

const send = (body: unknown, query = '', headers: Record<string, string> = {}) =>
  served.send({
    method: 'POST',
    path: `/v1/batch${query}`,
    headers,
    body: typeof body === 'string' ? body : JSON.stringify(body),
  })
const put = (key: string, value: string, more: object = {}) => ({ op: 'put', key, value, ...more })
const add = (key: string, by: unknown, more: object = {}) => ({ op: 'add', key, by, ...more })
const held = () =>
  Object.fromEntries([...served.node.data].map(([key, { value }]) => [key, Buffer.from(value).toString()]))

function spyOnWrites() {
  const write = vi.spyOn(served.node.router.transactions, 'write')
  onTestFinished(() => write.mockRestore())
  return write
}

describe('a batch', () => {
  it('writes all keys at the version that it returns', async () => {
    await send({ ops: [put('gone', 'x')] })
    const answer = await send({ ops: [put('a', '1'), put('b/é', ''), { op: 'del', key: 'gone' }] })
    expect([answer.status, answer.json()]).toEqual([200, { version: expect.any(Number) }])
    expect(held()).toEqual({ 'default\0a': '1', [`default\0b/${Buffer.from('é').toString('latin1')}`]: '' })
    const { version } = answer.json<{ version: number }>()
    expect((await served.get('/v1/kv/a')).headers.etag).toBe(`"${version}"`)
  })

  it.each(['ops', '\\u006fps'])('may begin with a byte order mark, before "%s"', async (name) => {
    // The first body is too long to be parsed in one piece.
    const value = '\ufeff'.repeat(name === 'ops' ? 1 << 16 : 1)
    expect((await send(`\ufeff{"${name}":[${JSON.stringify(put('a', value))}]}`)).status).toBe(200)
    expect(held()['default\0a'] === value).toBe(true)
  })

  it('writes and deletes the empty key', async () => {
    await send({ ops: [put('', '1')] })
    expect(held()).toEqual({ 'default\0': '1' })
    await send({ ops: [{ op: 'del', key: '' }] })
    expect(held()).toEqual({})
  })

  it('honours the keyspace and encoding parameters', async () => {
    const key = Buffer.from([0xff, 0]).toString('base64url')
    await send({ ops: [put(key, Buffer.from([1]).toString('base64url'))] }, '?keyspace=orders&encoding=base64url')
    await send({ ops: [put('ff01', '02')] }, '?keyspace=orders&encoding=hex')
    await send({ ops: [put(key, '', { encoding: 'base64url' }), put('text', 't')] }, '?keyspace=orders&hashed=true')
    const [plain, hashed] = [keyspacePrefix('orders'), keyspacePrefix('orders', true)]
    expect([...served.node.data.keys()]).toEqual([
      ...[`${plain}\xff\0`, `${plain}\xff\x01`, hashedKey(hashed, '\xff\0'), hashedKey(hashed, 'text')],
    ])
  })

  it('writes nothing if one condition fails', async () => {
    const { version } = (await send({ ops: [put('a', '1')] })).json<{ version: number }>()
    const refused = await send({ ops: [put('b', '2', { ifVersion: 0 }), put('a', '2', { ifVersion: version + 1 })] })
    expect([refused.status, refused.json<{ code: string }>().code]).toEqual([412, 'VERSION_MISMATCH'])
    expect(held()).toEqual({ 'default\0a': '1' })
    expect((await send({ ops: [put('b', '2', { ifVersion: 0 }), put('a', '2', { ifVersion: version })] })).status).toBe(
      200,
    )
  })

  it('takes effect once per Idempotency-Key, which no other batch can reuse', async () => {
    const once = { 'idempotency-key': 'transfer-7' }
    const first = (await send({ ops: [put('a', '1')] }, '', once)).json()
    await send({ ops: [put('a', 'later')] })
    expect((await send({ ops: [put('a', '1')] }, '?timeoutMs=900', once)).json()).toEqual(first)
    expect(held()).toEqual({ 'default\0a': 'later' })
    expect((await send({ ops: [put('a', 'other')] }, '', once)).status).toBe(422)
  })

  it('keeps the fingerprint of release 0.1.0, so that a retry may cross an upgrade', async () => {
    const write = spyOnWrites()
    const ops = [{ op: 'check', key: 'c', ifVersion: 0 }, put('a', '1', { ttlMs: 5 }), { op: 'del', key: 'b' }]
    await send({ ops }, '?keyspace=orders', { 'idempotency-key': 'old' })
    expect(Buffer.from(write.mock.calls[0]![2]!('orders\0a')).toString('hex')).toBe(
      '3e4f05748af93664900809ffb2691a05bc2388fe2f540d08660e5b2e2316738a',
    )
  })

  it('passes on the amount, time to live and condition of an add', async () => {
    const write = spyOnWrites()
    const ops = [add('a', -2), add('_w', 3, { ttlMs: 5, ifVersion: 0, encoding: 'base64url' })]
    expect((await send({ ops })).json()).toEqual({ version: expect.any(Number) })
    expect(write.mock.calls[0]![0]).toEqual([
      { kind: 'add', key: 'default\0a', by: -2 },
      { kind: 'add', key: 'default\0\xff', by: 3, ttlMs: 5, guard: { ifVersion: 0 } },
    ])
  })

  it('refuses a repeat of its Idempotency-Key with the counters in another order', async () => {
    const statusOf = async (...ops: object[]) => (await send({ ops }, '', { 'idempotency-key': 'pay-7' })).status
    expect(await statusOf(add('b', 5), add('a', -5))).toBe(200)
    expect(await statusOf(add('a', -5), add('b', 5))).toBe(422)
    expect(held()).toEqual({ 'default\0a': '-5', 'default\0b': '5' })
  })

  it('adds once per Idempotency-Key, which belongs to the lowest counter', async () => {
    const statusOf = async (...ops: object[]) => (await send({ ops }, '', { 'idempotency-key': 'event-7' })).status
    for (let i = 0; i < 2; i++) expect(await statusOf(put('event', ''), add('total', 3))).toBe(200)
    expect(await statusOf(put('event', ''), add('total', 4))).toBe(422)
    expect(await statusOf(put('other', ''), add('total', 3))).toBe(422)
    expect(held()).toEqual({ 'default\0event': '', 'default\0total': '3' })
  })

  it.each(['', '?keyspace=orders&hashed=true'])('names the add that finds no counter, with "%s"', async (query) => {
    const binary = { encoding: 'base64url' }
    await send({ ops: [put('_w', 'eA', binary)] }, query)
    const before = held()
    expect((await send({ ops: [add('fine', 1), add('_w', 1, binary), put('b', '')] }, query)).json()).toMatchObject({
      status: 409,
      code: 'NOT_AN_INTEGER',
      detail: expect.stringContaining('ops[1] on "_w"'),
      counter: { index: 1, key: '_w', ...binary },
    })
    expect(held()).toEqual(before)
  })

  it('names the add whose sum is beyond its bound', async () => {
    const refused = await send({ ops: [add('a', 1, { max: 1 }), add('b', -1, { min: 0 }), put('c', '')] })
    expect(refused.json()).toMatchObject({ status: 409, code: 'OUT_OF_BOUNDS', counter: { index: 1, key: 'b' } })
  })

  it('names the operation with the condition, and not a later add of its key', async () => {
    const refused = await send({ ops: [put('a', '1', { ifVersion: 9 }), add('a', 1)] })
    expect(refused.json()).toMatchObject({ status: 412, mismatch: { index: 0, key: 'a', version: 0 } })
  })

  it.each([
    ['no operations', { ops: [] }, 400, 'BAD_REQUEST', 'ops must have at least one'],
    ['no list', { ops: 'all' }, 400, 'BAD_REQUEST', 'ops must be a list'],
    ['no member', {}, 400, 'BAD_REQUEST', 'the member ops is missing'],
    ['an unknown operation', { ops: [put('a', '1'), { op: 'incr', key: 'a' }] }, 400, 'BAD_REQUEST', 'ops[1] is not'],
    ['a put without a value', { ops: [{ op: 'put', key: 'a' }] }, 400, 'BAD_REQUEST', 'ops[0] is not'],
    ['an unknown member', { ops: [put('a', '1', { ttl: 5 })] }, 400, 'BAD_REQUEST', 'ops[0] is not'],
    ['a negative version', { ops: [put('a', '1', { ifVersion: -1 })] }, 400, 'BAD_REQUEST', 'ops[0] is not'],
    ['an add without an amount', { ops: [add('a', undefined)] }, 400, 'BAD_REQUEST', 'by is missing'],
    ['an amount in a string', { ops: [add('a', '1')] }, 400, 'BAD_REQUEST', 'by must be an integer'],
    ['bounds that no sum fits', { ops: [add('a', 1, { min: 2, max: 1 })] }, 400, 'BAD_REQUEST', 'above "max"'],
    ['a fraction', { ops: [add('a', 0.5)] }, 400, 'BAD_REQUEST', 'by must be an integer'],
    ['too large an amount', { ops: [add('a', -(2 ** 52))] }, 400, 'BAD_REQUEST', 'from -4503599627370495 to'],
    ['an add with expiresAt', { ops: [add('a', 1, { expiresAt: 2e12 })] }, 400, 'BAD_REQUEST', '"expiresAt"'],
    ['an add with no time to live', { ops: [add('a', 1, { ttlMs: 0 })] }, 400, 'BAD_REQUEST', 'ttlMs must be'],
    ['a lone surrogate', '{"ops":[{"op":"put","key":"\\ud800","value":""}]}', 400, 'BAD_ENCODING', 'surrogate'],
    [
      'a lone surrogate as a value',
      '{"ops":[{"op":"put","key":"a","value":"\\udc00"}]}',
      400,
      'BAD_ENCODING',
      'surrogate',
    ],
    ['invalid base64url', { ops: [put('a=b', '', { encoding: 'base64url' })] }, 400, 'BAD_ENCODING', ''],
    ['a key that is too large', { ops: [put('k'.repeat(4097), '')] }, 413, 'KEY_TOO_LARGE', '4096'],
    [
      'too many operations',
      { ops: Array.from({ length: 500_001 }, () => ({ op: 'del', key: 'a' })) },
      413,
      'BATCH_TOO_LARGE',
      '500000 operations',
    ],
    [
      'too many bytes',
      { ops: Array.from({ length: 41 }, (_, i) => put(`${i}`, 'v'.repeat(1 << 20))) },
      413,
      'BATCH_TOO_LARGE',
      '41943040 bytes',
    ],
    ['an oversized body', { ops: [put('a', 'v'.repeat(73 << 20))] }, 413, 'BATCH_TOO_LARGE', 'bytes'],
  ] as const)('with %s is refused, and nothing is written', async (_, body, status, code, detail) => {
    const answer = await send(body)
    expect([answer.status, answer.json<{ code: string }>().code]).toEqual([status, code])
    expect(answer.json<{ detail: string }>().detail).toContain(detail)
    expect(served.node.data.size).toBe(0)
  })

  it('refuses other methods and unknown parameters', async () => {
    expect((await served.get('/v1/batch')).status).toBe(405)
    expect((await send({ ops: [put('a', '1')] }, '?prefix=a')).status).toBe(400)
  })
})
