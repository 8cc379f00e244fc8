import { inspect } from 'node:util'
import { runInNewContext } from 'node:vm'
import * as fc from 'fast-check'
import { addExtension } from 'msgpackr'
import { expect, it, vi } from 'vitest'
import { MSGPACK } from './msgpack.js'

const { encode, decode } = MSGPACK
const copyOf = (value: unknown) => decode(encode(value))
const fromHex = (hex: string) => decode(Buffer.from(hex.replaceAll(' ', ''), 'hex'))

it('returns nested values as they went in', async () => {
  const name = fc.oneof(fc.string(), fc.constantFrom('constructor', 'toJSON', 'hasOwnProperty'))
  const { value } = fc.letrec((tie) => ({
    value: fc.oneof(
      { maxDepth: 3 },
      fc.constantFrom(null, undefined, true, false),
      fc.oneof(fc.integer(), fc.maxSafeInteger(), fc.double()).filter((n) => !Object.is(n, -0)),
      fc.oneof(fc.bigInt(), fc.bigInt(-1000n, 1000n), fc.date({ noInvalidDate: true })),
      fc.string({ unit: 'grapheme', size: 'medium' }),
      fc.uint8Array(),
      fc.uint8Array().map((bytes) => Buffer.from(bytes)),
      fc.array(tie('value')),
      fc.array(tie('value')).map((members) => new Set(members)),
      fc.array(fc.tuple(tie('value'), tie('value'))).map((entries) => new Map(entries)),
      fc
        .array(fc.tuple(name, tie('value')))
        .map((entries) => Object.fromEntries(entries.filter(([name]) => name !== '__proto__'))),
    ),
  }))
  // Unlike a deep comparison, the printed form also shows the order of entries.
  const print = (value: unknown) => inspect(value, { depth: null, maxArrayLength: null, maxStringLength: null })
  await fc.assert(
    fc.property(value, (value) => void expect(print(copyOf(value))).toBe(print(value))),
    { numRuns: 500 },
  )
})

it.each<[new (...args: never[]) => object]>([[Array], [Map], [Set], [Date], [Uint8Array]])(
  'stores the result of the toJSON of a subclass of %o',
  (Base) => {
    class Secret extends Base {
      toJSON() {
        return 'hidden'
      }
    }
    expect(copyOf([new Secret(), new (class extends Secret {})()])).toEqual(['hidden', 'hidden'])
  },
)

it('stores a subclass without a toJSON of its own as the type that it extends', () => {
  class Stack extends Array {
    constructor(...items: unknown[]) {
      super()
      this.push(...items)
    }
  }
  const value = [new Stack(), new (class extends Date {})(5), new (class extends Set {})([1])]
  expect(copyOf(value)).toStrictEqual([[], new Date(5), new Set([1])])
})

it('calls toJSON only once if it returns an instance of the same class', () => {
  class Tail extends Array<number> {
    toJSON() {
      return this.slice(1)
    }
  }
  expect(copyOf(Tail.of(1, 2, 3))).toEqual([2, 3])
})

it('keeps a Map although a polyfill has given all maps a toJSON', () => {
  const map = runInNewContext('Map.prototype.toJSON = () => []; new Map([[1, 2]])')
  expect(copyOf(map)).toEqual(new Map([[1, 2]]))
})

it.each<[unknown, string]>([
  [{ a: [100, null] }, '81 a161 92 64 c0'],
  [Buffer.from([7]), 'c4 01 07'],
  [new Date(1000), 'd6ff 00000001'],
  [2 ** 32, 'cb 41f0000000000000'],
  [1n, 'd3 0000000000000001'],
  [new Map([[1, 2]]), 'd64d 91 92 01 02'],
  [new Set([1]), 'd553 91 01'],
  [new Uint8Array([7]), 'c70274 01 07'],
  [2n ** 64n, 'd842 0000000000000001 0000000000000000'],
  [[undefined], '91 d400 00'],
])('stores %o in the documented format', (value, hex) => {
  expect(encode(value).toString('hex')).toBe(hex.replaceAll(' ', ''))
  expect(fromHex(hex)).toStrictEqual(value)
})

it('changes only what the guide lists', () => {
  class Point {
    x = 1
  }
  expect(copyOf([new Point(), new URL('http://a/'), -0])).toStrictEqual([{ x: 1 }, 'http://a/', 0])
  expect(copyOf(`\ufeff${'a'.repeat(99)}`)).toBe(`\ufeff${'a'.repeat(99)}`)
})

it.each<[string, (text: string) => unknown]>([
  ['a string', (text) => text],
  ['the name of a property', (text) => ({ [text]: 1 })],
  ['a Map', (text) => new Map([[text, text]])],
  ['a Set', (text) => new Set([text])],
  ['the result of toJSON', (text) => ({ toJSON: () => text })],
])('replaces half of a surrogate pair in %s, so that it stores valid UTF-8', (_, wrap) => {
  for (const start of ['', '😀', 'a'.repeat(100)])
    for (const half of ['\ud83d', '\ude00']) expect(encode(wrap(start + half))).toEqual(encode(wrap(`${start}\ufffd`)))
})

it.each<[unknown, string]>([
  [{ ok: [1], users: [{}, { run() {} }] }, 'a function at value.users[1].run;'],
  [new Map([['a b', new Set([1, /a/])]]), 'RegExp at value["a b"][1];'],
  [{ a: { '\ud83d': 1, '\ud83e': 2 } }, 'two names that would become the same at value.a;'],
  [{ '\ud83d': 1, '\ufffd': 2 }, 'two names that would become the same at value;'],
  [[new Map(Object.entries({ '\ud83d': 1, '\ud83e': 2 }))], 'two keys that would become the same at value[0];'],
  [{ tags: new Set(['\ud83d', '\ud83e']) }, 'two members that would become the same at value.tags;'],
  [{ born: new Date('never') }, 'an invalid Date at value.born;'],
])('names the place of a member that it refuses (%#)', (value, message) => {
  expect(() => encode(value)).toThrow(message)
})

it.each([() => {}, Symbol(), /a/, new Error(), new Float32Array(1), JSON.parse('{"__proto__":{}}')])(
  'refuses %o, which would not come back',
  (member) => {
    for (const value of [{ member }, new Set([member])])
      expect(() => encode(value)).toThrow(expect.objectContaining({ code: 'BAD_REQUEST' }))
  },
)

it.each<[string, (member: unknown) => unknown]>([
  ['objects', (member) => ({ member })],
  ['arrays', (member) => [member]],
  ['maps', (member) => new Map([[1, member]])],
  ['sets', (member) => new Set([member])],
])('stores 256 levels of %s, and refuses more levels or a cycle', (_, wrap) => {
  let deep: unknown = 1
  for (let level = 0; level < 256; level++) deep = wrap(deep)
  expect(encode(copyOf(deep))).toEqual(encode(deep))
  const cycle: unknown[] = []
  cycle.push(wrap(cycle))
  for (const value of [wrap(deep), cycle])
    expect(() => encode(value)).toThrow(expect.objectContaining({ code: 'BAD_REQUEST' }))
})

it('lets no stored value change a prototype', () => {
  const value = fromHex(`81 a9${Buffer.from('__proto__').toString('hex')} 81 a161 01`)
  expect(Object.getPrototypeOf(value)).toBe(Object.prototype)
})

it.each(['', '92 01', '01 01', 'dd ffffffff', 'd401 00', 'd44d 01', 'd54d 9101', 'd553 a161', 'd669 00000001 90'])(
  'fails on the damaged value "%s", and then reads the next one',
  (hex) => {
    expect(() => fromHex(hex)).toThrow()
    expect(copyOf(new Set([1]))).toEqual(new Set([1]))
  },
)

it.each([
  ['records, which repeat a name without its bytes', '92 d47240 91a161 00 40 00'],
  ['records inside a Set', 'c70a53 92 d47240 91a161 00 40 00'],
  ['bundled strings', 'd662 00000006 c101 a0 a161'],
  ['shared references', '92 d669 00000001 90 d670 00000001'],
  ['a regular expression', 'd47800 92 a161 a0'],
  ['an error', 'd46500 92 a161 a161'],
  ['more nesting than a write allows', `${'91'.repeat(513)} 00`],
  ['a Set that ends after its extension', 'd453 91 01'],
])('refuses %s', (_, hex) => {
  expect(() => fromHex(hex)).toThrow('Invalid MessagePack')
})

it('allocates no arrays for numeric names', () => {
  const before = process.memoryUsage().heapUsed
  const value = fromHex(`dc 4000 ${'81 cd03ff 00 81 a431303233 00'.repeat(0x2000)}`) as unknown[]
  // The arrays would take 200 MB.
  expect(process.memoryUsage().heapUsed - before).toBeLessThan(40e6)
  expect(value[0]).toStrictEqual({ 1023: 0 })
})

it.each<[string, unknown]>([
  ['ca 3fc00000', 1.5],
  ['cf ffffffffffffffff', 2n ** 64n - 1n],
  ['94 d080 d18000 d280000000 ceffffffff', [-128, -32768, -(2 ** 31), 2 ** 32 - 1]],
  ['dd00000003 d90161 da000161 db0000000161', ['a', 'a', 'a']],
  ['df00000002 cefffffffe 01 02 de0001 c3 c0', { 4294967294: 1, 2: { true: null } }],
  ['92 c5000107 c60000000107', [Buffer.of(7), Buffer.of(7)]],
  ['92 c8000153 90 c90000000153 90', [new Set(), new Set()]],
  ['d7ff 003d0901 00000000', new Date(2 ** 32 * 1000 + 1)],
])('reads %s, which another library may write', (hex, value) => {
  expect(fromHex(hex)).toStrictEqual(value)
})

it('shares no memory between values', () => {
  const values = [10, 2 << 20, 10, 9000, 10].map((length, i) => Buffer.alloc(length, i))
  const encoded = values.map(encode)
  const decoded = encoded.map(decode) as Buffer[]
  for (const bytes of encoded) bytes.fill(255)
  expect(decoded.map((bytes, i) => bytes.equals(values[i]!))).not.toContain(false)
})

it('takes the classes of another context, as under Jest', () => {
  const source = '[new Date(5), new Map([[1, { a: new Set([2]) }]]), new Uint8Array([3])]'
  expect(copyOf(runInNewContext(source))).toStrictEqual([
    new Date(5),
    new Map([[1, { a: new Set([2]) }]]),
    new Uint8Array([3]),
  ])
})

it("is not disturbed by the application's extensions, or by another copy of the package", async () => {
  class Point {
    x = 1
  }
  addExtension({ Class: Point, type: 77, pack: () => Buffer.alloc(1), unpack: () => 'a point' })
  vi.resetModules()
  const other = (await import('./msgpack.js')).MSGPACK
  const value = new Map([[1, new Point()]])
  for (const codec of [MSGPACK, other, MSGPACK])
    expect(codec.decode(codec.encode(value))).toStrictEqual(new Map([[1, { x: 1 }]]))
})

it('refuses the values of Temporal, unless a subclass converts them', () => {
  const { Instant, PlainDate, Duration } = Reflect.get(globalThis, 'Temporal')
  for (const at of [new Instant(0n), new PlainDate(2026, 1, 2), new Duration(1)])
    expect(() => encode({ at })).toThrow(/cannot store a Temporal\.\w+ at value\.at; store its toString/)
  class Birthday extends PlainDate {
    toJSON() {
      return 'soon'
    }
  }
  expect(copyOf(Reflect.construct(Birthday, [2026, 1, 2]))).toBe('soon')
})
