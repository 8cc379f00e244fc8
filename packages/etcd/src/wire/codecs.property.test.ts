import { Buffer } from 'node:buffer'
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { Status } from '../errors.js'
import { parseRequests, toJson } from './json.js'
import { FIELDS_MAX, type Field, type MessageType } from './message-type.js'
import { METHODS } from './methods.js'
import { decode, decodeRequest, encode } from './protobuf.js'

const count = () => {}
const hex = (text: string) => Buffer.from(text.replaceAll(' ', ''), 'hex')
const parse = <T>(type: MessageType<T>, text: string) => parseRequests(type, Buffer.from(text), count)

const SCALARS = {
  bool: fc.boolean(),
  number: fc.maxSafeInteger(),
  int64: fc.bigInt(-(2n ** 63n), 2n ** 63n - 1n),
  uint64: fc.bigInt(0n, 2n ** 64n - 1n),
  bytes: fc.uint8Array({ maxLength: 200, size: 'max' }).map((bytes) => Buffer.from(bytes)),
  string: fc.string({ unit: 'grapheme' }),
}

function messagesOf({ fields, empty }: MessageType, depth = 0): fc.Arbitrary<object> {
  if (depth > 4) return fc.constant(empty as object)
  const entryOf = ({ kind, type, isRepeated, property }: Field) => {
    const value: fc.Arbitrary<unknown> = kind === 'message' ? messagesOf(type(), depth + 1) : SCALARS[kind]
    return fc.tuple(fc.constant(property), isRepeated ? fc.array(value, { maxLength: 2 }) : value)
  }
  const oneof = fields.filter(({ isOneof }) => isOneof).map(entryOf)
  const entries = fields.filter(({ isOneof }) => !isOneof).map(entryOf)
  if (oneof.length > 0) entries.push(fc.oneof(...oneof))
  return fc.tuple(...entries).map(Object.fromEntries)
}

const types = Object.values(METHODS).flatMap(({ request, response }): MessageType[] => [request, response])
const samples = fc.oneof(...types.map((type) => messagesOf(type).map((message) => ({ type, message }))))

test('a JSON body may begin with a byte order mark', () => {
  expect(parse(types[0]!, '\ufeff{}')).toEqual(parse(types[0]!, '{}'))
})

test('every message survives protobuf and JSON', async () => {
  const property = fc.property(samples, ({ type, message }) => {
    expect(decodeRequest(type, encode(type, message), count)).toEqual(message)
    expect(parse(type, JSON.stringify(toJson(type, message)))).toEqual([message])
  })
  await fc.assert(property, { numRuns: 300 })
})

test('a damaged message decodes or is an invalid argument', async () => {
  const property = fc.property(samples, fc.nat(), fc.nat(255), fc.boolean(), ({ type, message }, at, byte, isJson) => {
    const bytes = isJson ? Buffer.from(JSON.stringify(toJson(type, message))) : encode(type, message)
    bytes[at % bytes.length] = byte
    try {
      if (isJson) parseRequests(type, bytes, count)
      else decodeRequest(type, bytes, count)
    } catch (error) {
      expect(error).toMatchObject({ code: Status.INVALID_ARGUMENT })
    }
  })
  await fc.assert(property, { numRuns: 500 })
})

test('negative numbers take ten bytes, and filters may be packed', () => {
  expect(encode(METHODS.leaseGrant.request, { ttl: -1, id: 300n })).toEqual(hex('08 ffffffffffffffffff01 10 ac02'))
  expect(decode(METHODS.watch.request, hex('0a04 2a02 0001')).createRequest?.filters).toEqual([0, 1])
})

test('an unknown field is refused in a request and skipped in a response', () => {
  expect(() => decodeRequest(METHODS.put.request, hex('7801'), count)).toThrow('field 15 is not supported')
  expect(() => parse(METHODS.put.request, '{"ttl":1}')).toThrow('"ttl" is not supported')
  expect(decode(METHODS.range.response, hex('7801 7a0100 2007')).count).toBe(7)
})

test('deep and wide requests are refused', () => {
  const { request } = METHODS.txn
  let deep = request.empty
  for (let i = 0; i < 40; i++) deep = { ...request.empty, success: [{ requestTxn: deep }] }
  expect(() => decodeRequest(request, encode(request, deep), count)).toThrow('nested too deeply')
  expect(() => parse(request, JSON.stringify(toJson(request, deep)))).toThrow('nested too deeply')
  expect(() => decodeRequest(request, hex('0a00'.repeat(FIELDS_MAX + 1)), count)).toThrow('too large')
  expect(() => parse(request, `{"compare":[${'{},'.repeat(FIELDS_MAX)}{}]}`)).toThrow('too large')
})

test('JSON keeps all digits of an unquoted id, and a body may hold several requests', () => {
  expect(parse(METHODS.leaseKeepAlive.request, '{"ID":7587862072907194123}\n{"ID":"-2"}')).toEqual([
    { id: 7587862072907194123n },
    { id: -2n },
  ])
})

test.each(['{"key":"foo"}', '{"limit":1.5}', '{"limit":"9223372036854775808"}', '{"sort_order":"UP"}', '[]', '{}]'])(
  'the range request %s is refused',
  (text) => expect(() => parse(METHODS.range.request, text)).toThrow('malformed'),
)
