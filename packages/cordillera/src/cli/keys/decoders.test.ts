import { MSGPACK } from '@cordillera/database'
import { afterAll, beforeAll, beforeEach, expect, it } from 'vitest'
import { FakeNode, json } from '../../testing/fake-node.js'
import { tryTupleText } from './decoders.js'

const node = new FakeNode()
beforeAll(() => node.listen())
afterAll(() => node.close())
beforeEach(() => node.forget())

const TWO = '!\xc0\0\0\0\0\0\0\0'

it.each([
  [`!shop!!orders!\x02ada\0${TWO}`, '!shop!!orders! ["ada",2]'],
  [`!orders!${TWO}${TWO}`, '!orders! [2,2]'],
  ['!@?!\xff\xff\xff\xff\xff', '[-0.13177490234375]'],
  ['\x01\xff\0\0\x27', '[{"hex":"ff"},null,true]'],
  ['!users!ada', undefined],
])('the key %j is the tuple %s', (key, text) => {
  expect(tryTupleText(key)).toBe(text)
})

it('get decodes MessagePack, and refuses any other value', async () => {
  const value = { at: new Date(0), tags: new Set(['a']), sums: new Map([[1, 2n ** 60n]]), bytes: Buffer.of(255) }
  const shown = { at: '1970-01-01T00:00:00.000Z', tags: ['a'], sums: [[1, `${2n ** 60n}`]], bytes: { hex: 'ff' } }
  node.answer = (res) => res.writeHead(200, { etag: '"7"' }).end(MSGPACK.encode(value))
  const get = (...flags: string[]) => node.run(['kv', 'get', 'a', '--decode', 'msgpack', ...flags])
  expect(JSON.parse((await get()).out)).toEqual(shown)
  expect(JSON.parse((await get('--json')).out)).toMatchObject({ version: 7, decodedValue: shown })
  node.answer = (res) => res.end('text')
  expect(await get()).toMatchObject({ status: 1, out: '', err: expect.stringContaining('BAD_ENCODING') })
})

it('scan decodes what it can, and still prints each key as the commands take it', async () => {
  const key = Buffer.from('!orders!\x02ada\0').toString('base64url')
  const value = MSGPACK.encode({ city: 'York' }).toString('base64url')
  const plain = { key: 'plain', value: 'text', version: 2 }
  node.answer = json({ entries: [{ key, value, version: 1, encoding: 'base64url' }, plain] })
  const scan = (...flags: string[]) => node.run(['kv', 'scan', '--decode', 'tuple,msgpack', ...flags])
  const { out, err } = await scan()
  expect(out.split('\n').map((line) => line.trim().split(/ {2,}/))).toEqual([
    ['KEY', 'TUPLE', 'VERSION', 'EXPIRES', 'VALUE'],
    ['!orders!\\x02ada\\x00', '!orders! ["ada"]', '1', '-', '{"city":"York"}'],
    ['plain', '-', '2', '-', 'text'],
    [''],
  ])
  expect(err).toContain('not MessagePack')
  expect(JSON.parse((await scan('--json')).out).entries).toEqual([
    expect.objectContaining({ key, value, decodedKey: '!orders! ["ada"]', decodedValue: { city: 'York' } }),
    plain,
  ])
})

it.each([
  'scan --decode cbor',
  'scan --decode msgpack --no-values',
  'scan --decode tuple --encoding hex',
  'get a --decode tuple',
])('kv %s is refused', async (line) => {
  expect((await node.run(['kv', ...line.split(' ')])).err).toContain('CONFIG_INVALID')
  expect(node.received).toEqual([])
})
