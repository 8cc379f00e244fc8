import { afterAll, beforeAll, expect, it, vi } from 'vitest'
import type { ServedAdmin } from '../served-node.js'
import { serveFake, type TestServer } from '../testing/http-client.js'

let served: TestServer
beforeAll(async () => {
  served = await serveFake()
})
afterAll(() => served.close())

const post = (path: string, body: object) =>
  served.send({ method: 'POST', path: `/v1/admin${path}`, body: JSON.stringify(body) })

/** Sends the key to each admin route that takes one. Returns the keys that reach the node. */
async function send(key: string, encoding?: string) {
  const { node } = served
  const split = vi.spyOn(node.placement, 'startOperator')
  const scatter = vi.spyOn(node.presplitter, 'scatter').mockResolvedValue(true)
  const ranges = vi.spyOn(node, 'ranges')
  const access = vi.spyOn(node.access, 'change').mockResolvedValue([])
  const query = encoding === undefined ? '' : `encoding=${encoding}`
  const answers = [
    await post(`/ranges/2/split?${query}`, { key }),
    await post(`/ranges/scatter?${query}`, { keys: [key] }),
    await post(`/ranges/scatter?${query}`, { prefix: key }),
    await served.get(`/v1/admin/ranges?key=${encodeURIComponent(key)}&${query}`),
    await post('/access', { action: 'grant', role: 'r', access: 'read', prefix: key, encoding }),
    await post('/access', { action: 'revoke', role: 'r', prefix: key, encoding }),
  ]
  const calls = [split, scatter, ranges, access].flatMap((spy) => spy.mock.calls.map(([first]) => first))
  vi.restoreAllMocks()
  return { calls, codes: answers.map((answer) => answer.json().code) }
}

it.each([
  ['!t! ["é"]', 'tuple', '!t!\x02\xc3\xa9\0'],
  ['!t! ["a"]', undefined, '!t! ["a"]'],
  ['é\\xff', 'escaped', '\xc3\xa9\xff'],
  ['a\\xff', 'text', 'a\\xff'],
  ['C:\\dir', undefined, 'C:\\dir'],
])('every route reads %s in the encoding %s', async (text, encoding, prefix) => {
  const key = `default\0${prefix}`
  const { calls } = await send(text, encoding)
  const span = { start: key }
  // A scatter of a prefix also lists its ranges, to see whether it holds anything.
  expect(calls).toMatchObject([{ key }, { keys: [key] }, { span }, { span }, { key }, { prefix }, { prefix }])
  expect((calls[5] as { wholeParts?: boolean }).wholeParts).toBe(encoding === 'tuple' || undefined)
})

it.each([
  ['BAD_ENCODING', undefined, '!t!\\x02t15\\x00'],
  ['BAD_ENCODING', 'escaped', 'a\\0'],
  ['BAD_ENCODING', 'tuple', 't ["a"]'],
  ['KEY_TOO_LARGE', 'tuple', `[${Array(500).fill(1)}]`],
])('every route answers %s to a bad key in the encoding %s', async (code, encoding, text) => {
  expect(await send(text, encoding)).toEqual({ calls: [], codes: Array(6).fill(code) })
})

it('lists a grant of bytes that look like a tuple so that it can be granted again', async () => {
  const grants = [{ access: 'read', keyspace: 'default', prefix: '\x02ada\0' }] as const
  const access: ServedAdmin['access'] = served.node.access
  vi.spyOn(access, 'read').mockResolvedValue({ users: [], roles: [{ name: 'r', grants }] })
  const change = vi.spyOn(access, 'change').mockResolvedValue([])
  const { roles } = (await served.get('/v1/admin/access')).json<{ roles: { grants: object[] }[] }>()
  await post('/access', { action: 'grant', role: 'r', ...roles[0]!.grants[0] })
  expect(change.mock.calls).toMatchObject([[{ ...grants[0], wholeParts: false }]])
  vi.restoreAllMocks()
})
