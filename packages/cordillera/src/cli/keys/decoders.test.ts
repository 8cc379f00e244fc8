import { decodedToJson, needsWholeParts, tryReadKey, tryShowTuple } from '@cordillera/base'
import { decodeTuple, encodeTuple, MSGPACK } from '@cordillera/database'
import * as fc from 'fast-check'
import { afterAll, beforeAll, beforeEach, expect, it } from 'vitest'
import { FakeNode, json } from '../../testing/fake-node.js'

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
  expect(tryShowTuple(key)).toBe(text)
})

it('the tools show and read the parts of every tuple that the library writes', async () => {
  const text = fc.string({ unit: fc.constantFrom(...'\0\x01\x02!%a\xff\ufeff😀') })
  const bytes = fc.array(fc.constantFrom(0, 1, 2, 0x21, 0xff)).map((list) => Buffer.from(list))
  const part = fc.oneof(fc.constant(null), fc.boolean(), fc.double({ noNaN: true }), text, bytes)
  // A number begins with the same byte as a sublevel, so some tuples can also be read as one.
  const tuples = fc.array(part, { minLength: 1 }).filter(([first]) => typeof first !== 'number')
  const property = fc.property(tuples, (parts) => {
    const key = `!orders!${encodeTuple(parts).toString('latin1')}`
    const [, json] = /^!orders! (.*)$/.exec(tryShowTuple(key)!)!
    const shown = parts.map((part) => (Buffer.isBuffer(part) ? { hex: part.toString('hex') } : part === 0 ? 0 : part))
    expect(JSON.parse(json!)).toEqual(shown)
    expect(tryReadKey(`!orders! ${json}`, 'tuple')).toBe(key)
    expect(needsWholeParts(key)).toBe(typeof parts.at(-1) === 'string' || Buffer.isBuffer(parts.at(-1)))
  })
  await fc.assert(property, { numRuns: 1_000 })
})

it('the tools take bytes for a tuple exactly if the library does', async () => {
  const numbers = [TWO, '!\x7f\xff\xff\xff\xff\xff\xff\xff', '!\xff\xf8\0\0\0\0\0\0', '!\0']
  const pieces = fc.constantFrom(...'\0\x01\x02\x05\x14\x26\x27a\xff', '\xc3\xa9', '\xed\xa0\x80', ...numbers)
  const property = fc.property(fc.string({ unit: pieces, maxLength: 5 }), (key) => {
    const decode = () => decodedToJson(decodeTuple(Buffer.from(key, 'latin1')))
    const shown = tryShowTuple(key)
    if (shown === undefined) expect(decode).toThrow()
    else expect([shown, tryReadKey(shown, 'tuple')]).toEqual([decode(), key])
  })
  await fc.assert(property, { numRuns: 3_000 })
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

const eventOf = (key: string, value: Buffer) => ({
  type: 'put',
  key: Buffer.from(key, 'latin1').toString('base64url'),
  value: value.toString('base64url'),
  encoding: 'base64url',
})

function watch(events: object[], ...flags: string[]) {
  node.answer = (res) =>
    res
      .writeHead(200, { 'content-type': 'application/x-ndjson' })
      .end(`${JSON.stringify({ version: 7, events })}\n{"error":{"code":"COMPACTED"}}\n`)
  return node.run(['kv', 'watch', ...flags])
}

it('watch decodes what it can', async () => {
  const events = [eventOf('!orders!\x02ada\0', MSGPACK.encode({ city: 'York' })), eventOf('plain', Buffer.from('text'))]
  const { out, err } = await watch(events, '--decode', 'tuple,msgpack')
  expect(out).toBe('7 put !orders!\\x02ada\\x00 {"city":"York"} (tuple !orders! ["ada"])\n7 put plain text\n')
  expect(err).toContain('not MessagePack')
  expect(JSON.parse((await watch(events, '--decode', 'tuple,msgpack', '--json')).out).events).toEqual([
    { ...events[0], decodedKey: '!orders! ["ada"]', decodedValue: { city: 'York' } },
    events[1],
  ])
})

it('watch lets no key or value control the terminal, or pose as the empty key', async () => {
  const events = [eventOf('""', Buffer.from('\x9b2J')), eventOf('', Buffer.from('a\u202eb'))]
  expect((await watch(events)).out).toBe('7 put \\x22" "\\u009b2J"\n7 put "" a\\u202eb\n')
})

it.each([
  ['escapes for the terminal', MSGPACK.encode({ '\x1b[2J': '\x9b2J\u202e' })],
  ['deep nesting', Buffer.alloc(100_001, 0x91).fill(0, 100_000)],
  ['nesting near the limit of the stack', Buffer.alloc(2_001, 0x91).fill(0, 2_000)],
  ['a huge array', Buffer.from('ddffffffff', 'hex')],
  ['a huge map', Buffer.from('dfffffffff', 'hex')],
  ['a huge string', Buffer.from('dbffffffff61', 'hex')],
  ['trailing bytes', Buffer.from('0101', 'hex')],
])('a value with %s takes one harmless line of a scan or watch', async (_, value) => {
  const event = eventOf('\x02\xc2\x9b\0', value)
  const flags = ['--decode', 'tuple,msgpack']
  expect((await watch([event], ...flags)).out).toMatch(/^7 put [ -~]+\n$/)
  node.answer = json({ entries: [{ ...event, version: 1 }] })
  const { out } = await node.run(['kv', 'scan', ...flags])
  expect(Buffer.from(out, 'latin1').toString()).toMatch(/^KEY.*\n[ -~]+…?\n$/)
})

it.each([
  'watch --decode cbor',
  'scan --decode cbor',
  'scan --decode msgpack --no-values',
  'scan --decode tuple --encoding hex',
  'get a --decode tuple',
])('kv %s is refused', async (line) => {
  expect((await node.run(['kv', ...line.split(' ')])).err).toContain('CONFIG_INVALID')
  expect(node.received).toEqual([])
})

it.each([
  ['records', Buffer.from('92d4724091a161004000', 'hex')],
  ['over a million items', Buffer.concat([Buffer.from('dd000f4241', 'hex'), Buffer.alloc(1_000_001)])],
])('get does not decode a value with %s', async (_, value) => {
  node.answer = (res) => res.end(value)
  expect((await node.run(['kv', 'get', 'a', '--decode', 'msgpack'])).err).toContain('BAD_ENCODING')
})

it('shows a huge integer in hex', () => {
  expect(decodedToJson([-(16n ** 2_000n), 16n])).toBe(`["-0x1${'0'.repeat(2_000)}","16"]`)
})
