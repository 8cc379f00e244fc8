import { expect, test } from 'vitest'
import { CompareResult, CompareTarget, Event, EventType, KeyValue, LeaseTimeToLiveResponse } from '../messages.js'
import { bytes, text } from '../testing/requests.js'
import { parseRequests, toJson } from './json.js'
import type { MessageType } from './message-type.js'
import { METHODS } from './methods.js'

function parse<Request>({ request }: { request: MessageType<Request> }, body: string): Request[] {
  return parseRequests(request, Buffer.from(body), () => {})
}

test('integers are strings, bytes are base64, and zeros are left out', () => {
  const response = { header: { revision: 1_800_000_000_000_001 }, id: -(2n ** 63n), ttl: -1, grantedTtl: 0 }
  expect(toJson(LeaseTimeToLiveResponse, { ...response, keys: [bytes('\xfb\xff')] })).toEqual({
    header: { revision: '1800000000000001' },
    ID: '-9223372036854775808',
    TTL: '-1',
    keys: ['+/8='],
  })
})

test('a delete names its type, and a put has none', () => {
  const kv = { ...KeyValue.empty, key: bytes('a'), modRevision: 5 }
  const json = { key: 'YQ==', mod_revision: '5' }
  expect(toJson(Event, { type: EventType.PUT, kv })).toEqual({ kv: json })
  expect(toJson(Event, { type: EventType.DELETE, kv })).toEqual({ type: 'DELETE', kv: json })
})

test.each([
  '{"target": "MOD", "result": "LESS", "mod_revision": "1800000000000001"}',
  '{"target": 2, "result": 2, "modRevision": 1800000000000001}',
  '{"target": "MOD", "result": "LESS", "mod_revision": 1800000000000001, "version": null}',
])('clients spell one comparison in several ways: %s', (json) => {
  expect(parse(METHODS.txn, `{"compare": [${json}]}`)[0]!.compare).toMatchObject([
    { target: CompareTarget.MOD, result: CompareResult.LESS, modRevision: 1_800_000_000_000_001, version: undefined },
  ])
})

test.each([
  ['the standard alphabet', '+/8=', '\xfb\xff'],
  ['the alphabet for URLs', '-_8=', '\xfb\xff'],
  ['a line break', 'YWJj\\nZA==\\n', 'abcd'],
])('base64 may have %s', (_, key, expected) => {
  expect(text(parse(METHODS.range, `{"key": "${key}"}`)[0]!.key)).toBe(expected)
})

test('brackets, quotes and long numbers in a string are only text', () => {
  const name = '}{ "[ 12345678901234567890 \\'
  const body = `${JSON.stringify({ name })}\n{"name": "next"}`
  expect(parse(METHODS.authenticate, body).map(({ name }) => name)).toEqual([name, 'next'])
})

test.each([
  ['{"success": [', 'the body is not JSON'],
  ['{"compare": [{"key": "YQ', 'the body is not JSON'],
  ['null', 'it must be a JSON object'],
  ['{"success": [null]}', 'it must be a JSON object'],
  ['{"success": {}}', 'success must be a list'],
  ['{"__proto__": {}}', 'the member "__proto__" is not supported'],
  ['{"compare": [{"key": "YQ"}]}', 'key must be base64 with padding'],
  ['{"compare": [{"key": "Y Q="}]}', 'key must be base64 with padding'],
  ['{"compare": [{"target": "toString"}]}', 'target must be one of VERSION, CREATE, MOD, VALUE, LEASE'],
  ['{"compare": [{"lease": 9223372036854775808}]}', 'lease must be a 64-bit integer'],
  ['{"compare": [{"version": ""}]}', 'version must be a 64-bit integer'],
  ['{"compare": [{"version": 1, "lease": 1}]}', 'lease cannot be combined with version'],
  ['{"success": [{"request_put": {"prev_kv": "true"}}]}', 'prev_kv must be true or false'],
])('%s is refused: %s', (body, reason) => {
  expect(() => parse(METHODS.txn, body)).toThrow(`cordillera: malformed message: ${reason}`)
})
