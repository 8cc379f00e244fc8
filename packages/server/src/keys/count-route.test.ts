import { afterAll, beforeAll, expect, it, vi } from 'vitest'
import { RawConnection, serveFake, type TestServer } from '../testing/http-client.js'

const PLAIN = ['a', 'ab', 'b', '\x02a\x00', '\x02a\x00\xffb\x00', '\xff'].map((key) => `default\x00${key}`)
const HASHED = ['0a', '3ab', 'fb'].map((key) => `default\x01${key}`)

let served: TestServer
beforeAll(async () => {
  served = await serveFake()
  for (const key of [...PLAIN, ...HASHED, 'default.2\x00a'])
    served.node.data.set(key, { version: 1, value: new Uint8Array() })
})
afterAll(() => served.close())

it.each([
  ['', 6],
  ['prefix=a', 2],
  ['start=ab', 3],
  ['start=a&end=b', 2],
  ['start=b&end=a', 0],
  ['prefix=ff&encoding=hex', 1],
  ['prefix=026100&encoding=hex', 2],
  ['prefix=026100&encoding=hex&wholeParts=true', 1],
  ['keyspace=default.2', 1],
  ['keyspace=default&hashed=true', 3],
  ['keyspace=default&hashed=true&prefix=a', 2],
])('"%s" counts %i keys', async (query, count) => {
  expect((await served.get(`/v1/count?${query}`)).json()).toEqual({ count })
})

it.each(['limit=1', 'reverse=true', 'cursor=a', 'prefix=a&start=a', 'wholeParts=true', 'hashed=true'])(
  'refuses "%s"',
  async (query) => {
    expect((await served.get(`/v1/count?${query}`)).json()).toMatchObject({ code: 'BAD_REQUEST' })
  },
)

it.each(['reset', 'end'] as const)('stops once its client has left with %s()', async (leave) => {
  const count = vi
    .spyOn(served.node.router, 'count')
    .mockClear()
    .mockReturnValueOnce(new Promise(() => {}))
  const connection = new RawConnection(served.port).write('GET /v1/count HTTP/1.1\r\nHost: localhost\r\n\r\n')
  await vi.waitFor(() => expect(count).toHaveBeenCalled())
  const [, nextDeadlineMs] = count.mock.calls[0]!
  expect(nextDeadlineMs).not.toThrow()
  connection[leave]()
  await vi.waitFor(() => expect(nextDeadlineMs).toThrow('disconnected'))
})
