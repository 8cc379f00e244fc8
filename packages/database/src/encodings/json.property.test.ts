import { Buffer } from 'node:buffer'
import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { prepareJson } from './json.js'

class Point {
  x = 1
  get inherited() {
    return 2
  }
}

const { value } = fc.letrec((tie) => ({
  value: fc.oneof(
    { maxDepth: 4 },
    fc.anything({
      maxDepth: 1,
      withBoxedValues: true,
      withDate: true,
      withNullPrototype: true,
      withSparseArray: true,
      withBigInt: false,
    }),
    fc.constantFrom(
      new Point(),
      Buffer.of(1, 2),
      Float32Array.of(0.5),
      JSON.rawJSON('1e1000'),
      new URL('a:b'),
      Symbol(),
      String,
    ),
    fc.array(tie('value'), { maxLength: 3 }),
    fc.dictionary(fc.constantFrom('a', '2', '1', '__proto__', 'toJSON', 'length'), tie('value'), { maxKeys: 3 }),
    tie('value')
      // JSON does not convert the result of a `toJSON` again, so it would lose these.
      .filter((result) => !(result instanceof Date || result instanceof URL))
      .map((result) => ({ toJSON: () => result })),
    tie('value').map((result) => ({ toJSON: (name: string) => [name, result] })),
  ),
}))

it('a prepared value has the same JSON text', async () => {
  const property = fc.property(value, (data) => {
    expect(JSON.stringify(prepareJson(data))).toBe(JSON.stringify(data))
  })
  await fc.assert(property, { seed: 1, numRuns: 3_000 })
})

it('takes 2,000 levels of nesting, and refuses more', () => {
  const deep = Array.from({ length: 1_000 }).reduce((inner) => [{ inner }], 0)
  expect(JSON.stringify(prepareJson(deep))).toBe(JSON.stringify(deep))
  expect(() => prepareJson([deep])).toThrow('levels of nesting')
})

it.each([
  new Set([1]),
  Object.assign(new TypeError('lost'), { code: 'KEPT' }),
  new Map([[1, 2]]),
  Object.assign(new Map([[1, 2]]), { name: 'a' }),
  new WeakMap(),
  new ArrayBuffer(1),
  new DataView(new ArrayBuffer(1)),
  /a/,
  [1].values(),
  new URLSearchParams('a=1'),
  new Blob(['a']),
])('refuses %o, whose contents JSON would drop', (member) => {
  expect(() => prepareJson({ member })).toThrow(/json would lose the contents of the .* in "member"; convert it/)
  expect(() => prepareJson([{ toJSON: () => member }])).toThrow('json would lose')
})

it('takes a class with a type name, and a Set with a toJSON', () => {
  class Named extends Point {
    readonly [Symbol.toStringTag] = 'Named'
  }
  const tags = Object.assign(new Set([1]), { toJSON: () => [1] })
  expect(JSON.stringify(prepareJson([new Named(), tags]))).toBe('[{"x":1},[1]]')
})

it('refuses a long typed array without listing its members', () => {
  const vector = Object.defineProperty(new Float32Array(2e6), 'note', { enumerable: true, get: expect.unreachable })
  expect(() => prepareJson({ vector })).toThrow('can have at most')
})
