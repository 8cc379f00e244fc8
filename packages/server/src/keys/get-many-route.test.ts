import { afterEach, expect, it } from 'vitest'
import { serveFake, type TestServer } from '../testing/http-client.js'

let served: TestServer
afterEach(() => served.close())

const getMany = (keys: unknown, query = '') =>
  served.send({ method: 'POST', path: `/v1/get-many${query}`, body: JSON.stringify({ keys }) })

it.each(['?', '?keyspace=k', '?keyspace=k&hashed=true'])('answers each key in order: %s', async (query) => {
  served = await serveFake()
  await served.send({ method: 'PUT', path: `/v1/kv/%C3%A9${query}`, body: 'text' })
  await served.send({ method: 'PUT', path: `/v1/kv/b${query}`, body: Uint8Array.of(0xff) })
  const text = { key: 'é', value: 'text', version: 1 }
  expect((await getMany(['é', 'none', 'b', 'é'], query)).json()).toEqual({
    entries: [text, null, { key: 'Yg', value: '_w', version: 2, encoding: 'base64url' }, text],
    version: 3,
  })
  expect((await getMany(['62'], `${query}&encoding=hex`)).json()).toMatchObject({
    entries: [{ key: '62', value: 'ff' }],
  })
  expect((await getMany([''], query)).json()).toMatchObject({ entries: [null] })
  expect((await getMany([], query)).json()).toMatchObject({ entries: [] })
})

it('refuses bad input with a code', async () => {
  served = await serveFake()
  for (const [keys, code] of [
    [undefined, 'BAD_REQUEST'],
    [[1], 'BAD_REQUEST'],
    [['\ud800'], 'BAD_ENCODING'],
    [['k'.repeat(5_000)], 'KEY_TOO_LARGE'],
    [Array(1_001).fill('a'), 'BATCH_TOO_LARGE'],
  ]) {
    expect((await getMany(keys)).json()).toMatchObject({ code })
  }
})

it.each([
  [64 << 20, 'ask for fewer keys'],
  [8 << 20, 'start --memory-mib'],
])('limits the values under a budget of %i bytes, and frees them', async (budgetBytes, advice) => {
  served = await serveFake({ budgetBytes })
  const value = 'x'.repeat(1 << 20)
  await served.send({ method: 'PUT', path: '/v1/kv/a', body: value })
  expect((await getMany(Array(17).fill('a'))).json()).toMatchObject({
    code: 'BATCH_TOO_LARGE',
    detail: expect.stringContaining(advice),
  })
  expect((await getMany(['a', 'a'])).json()).toMatchObject({ entries: [{ value }, { value }] })
  expect((await served.get('/metrics')).text).toContain('cordillera_memory_held_bytes{pool="http"} 0\n')
})
