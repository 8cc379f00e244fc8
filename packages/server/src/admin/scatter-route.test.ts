import { hashedKey } from '@cordillera/ranges'
import { afterEach, beforeEach, expect, it } from 'vitest'
import { serveFake, type TestServer } from '../testing/http-client.js'

let served: TestServer
beforeEach(async () => {
  served = await serveFake()
})
afterEach(() => served.close())

const post = (query: string, body: object) =>
  served.send({ method: 'POST', path: `/v1/admin/ranges/scatter${query}`, body: JSON.stringify(body) })

it.for([
  ['', { keys: ['m', 'é'] }, { keys: ['default\0m', 'default\0\xc3\xa9'] }],
  ['?keyspace=a&hashed=true', { keys: ['8'] }, { keys: [hashedKey('a\x01', '8')] }],
  ['?encoding=hex', { prefix: '61ff' }, { keys: [], span: { start: 'default\0a\xff', end: 'default\0b' } }],
  ['?keyspace=a&hashed=true', { prefix: '' }, { keys: [], span: { start: 'a\x01', end: 'a\x02' } }],
] as const)('scatters stored keys for %s %j', async ([query, body, wanted]) => {
  const answer = await post(query, body)
  expect([answer.status, answer.json()]).toEqual([200, { done: true }])
  expect(served.node.scatters).toMatchObject([wanted])
})

it('says so while ranges are still moving', async () => {
  served.node.isScattered = false
  const answer = await post('', { prefix: '' })
  expect([answer.status, answer.json()]).toEqual([200, { done: false }])
})

it('refuses a prefix that has neither keys nor several ranges', async () => {
  served.node.rangeList.splice(1)
  expect((await post('?keyspace=ordres', { prefix: '' })).json()).toMatchObject({
    code: 'NOT_FOUND',
    detail: expect.stringContaining('the keyspace ordres holds no keys,'),
  })
  await served.send({ method: 'PUT', path: '/v1/kv/a', body: 'v' })
  expect([(await post('', { prefix: 'b' })).status, (await post('', { prefix: 'a' })).status]).toEqual([404, 200])
})

it('a refused request changes nothing', async () => {
  const codeOf = async (query: string, body: object) => (await post(query, body)).json().code
  expect(await codeOf('', {})).toBe('BAD_REQUEST')
  expect(await codeOf('?keyspace=a&hashed=true', {})).toBe('BAD_REQUEST')
  expect(await codeOf('', { keys: [] })).toBe('BAD_REQUEST')
  expect(await codeOf('', { keys: Array(1_001).fill('a') })).toBe('BAD_REQUEST')
  expect(await codeOf('', { keys: ['a'], prefix: 'a' })).toBe('BAD_REQUEST')
  expect(await codeOf('', { keys: ['a', 'b'.repeat(20_000)] })).toBe('KEY_TOO_LARGE')
  expect(await codeOf('?keyspace=a&hashed=true', { prefix: 'a' })).toBe('BAD_REQUEST')
  await served.node.placement.setSettings({ placementEnabled: false })
  expect(await codeOf('', { keys: ['a'] })).toBe('CONFLICT')
  expect(served.node.scatters).toEqual([])
})
