import { expect, test } from 'vitest'
import { type Call, checkStrictSerializable } from './strict-serializability.js'

const FOREVER = Number.POSITIVE_INFINITY
type Times = readonly [invokedAt: number, returnedAt: number]
type ByKey = Record<string, number>

function call(name: string, [invokedAt, returnedAt]: Times, at?: number, reads: ByKey = {}, writes: ByKey = {}): Call {
  const [read, written] = [new Map(Object.entries(reads)), new Map(Object.entries(writes))]
  return { name, invokedAt, returnedAt, at, reads: read, writes: written }
}
const put = (key: string, times: Times, at: number, lasts = FOREVER) => call('a put', times, at, {}, { [key]: lasts })
const get = (key: string, times: Times, version: number) => call('a get', times, undefined, { [key]: version })

test('a get must see a slow write that is below a finished call', () => {
  const writes = [put('x', [0, 9], 10), put('y', [1, 2], 20)]
  expect(checkStrictSerializable([...writes, get('x', [3, 4], 0)])).toBe('a get found x@0, but began after a put at 20')
  expect(checkStrictSerializable([...writes, get('x', [3, 4], 10)])).toBeUndefined()
  expect(checkStrictSerializable([...writes, get('x', [2, 4], 0)])).toBeUndefined()
})

test('gets of different keys must agree with each other', () => {
  const writes = [put('x', [0, 9], 10), put('y', [0, 9], 20)]
  expect(checkStrictSerializable([...writes, get('y', [1, 2], 20), get('x', [3, 4], 0)])).toBeDefined()
  expect(checkStrictSerializable([...writes, get('x', [1, 2], 10), get('y', [3, 4], 0)])).toBeUndefined()
})

test('versions and snapshots must follow real time', () => {
  expect(checkStrictSerializable([put('x', [0, 1], 20), put('y', [2, 3], 10)])).toMatch('is at 10')
  expect(checkStrictSerializable([put('x', [0, 1], 20), call('a scan', [2, 3], 15, { x: 0 })])).toMatch('is at 15')
  expect(checkStrictSerializable([get('x', [0, 1], 20), put('x', [2, FOREVER], 20)])).toMatch('is at 20')
})

test('a condition must hold at the version of its write', () => {
  const batchAt = (at: number) => [put('x', [0, 1], 10, 5), call('a batch', [2, 3], at, { x: 10 }, { x: 0, y: 1 })]
  expect(checkStrictSerializable(batchAt(14))).toBeUndefined()
  expect(checkStrictSerializable(batchAt(16))).toMatch('not the state at 16')
})

test('a value that is replaced in time never expires', () => {
  const replacedAt = (at: number) => [put('x', [0, 1], 10, 5), put('x', [2, 9], at), get('x', [3, 4], 0)]
  expect(checkStrictSerializable(replacedAt(16))).toBeUndefined()
  expect(checkStrictSerializable(replacedAt(14))).toBeDefined()
})
