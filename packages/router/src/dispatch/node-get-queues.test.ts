import { SILENT_LEADER_MS } from '@cordillera/base'
import type { VersionedValue } from '@cordillera/ranges'
import { DEFERRED, type RangeReply, REQUEST_GAP_MS } from '@cordillera/rpc'
import { expect, test, vi } from 'vitest'
import { LATE_REPLY_MS } from '../limits.js'
import { codeOf, keysOf, range, refused, setUp, success } from '../testing/recorded-calls.js'
import { CROWDED_GAP_MS } from './node-get-queues.js'

const VALUE: VersionedValue = { version: 1, value: Buffer.from('v') }
const valuesOf = (...values: VersionedValue[]): RangeReply => ({ kind: 'values', values })

/** The router knows that node 2 leads the ranges of `a` and `m`, and node 3 that of `z`. */
function settled() {
  const ranges = [range({ end: 'm' }), range({ rangeId: 6, start: 'm', end: 'z' }), range({ rangeId: 7, start: 'z' })]
  const s = setUp({}, ranges)
  for (const { rangeId } of ranges) s.ranges.learnLeader(rangeId, rangeId === 7 ? 3 : 2)
  s.calls.script = (_, request) => success(request)
  for (const key of 'amz') s.get(key)
  s.clock.advance(100)
  s.calls.script = undefined
  s.calls.sent.length = 0
  /** The requests since the last call, such as `gets 2 a,m`. */
  let seen = 0
  const takeSent = (waitMs = 0): string[] => {
    s.clock.advance(waitMs)
    const fresh = s.calls.sent.slice(seen)
    seen = s.calls.sent.length
    return fresh.map(({ request, node }) => `${request.kind} ${node} ${keysOf(request)}`)
  }
  return { ...s, takeSent }
}

test('the gets of all ranges of a node travel in one request', () => {
  const s = settled()
  const answers = ['a', 'z', 'm', 'b'].map((key) => s.get(key))
  expect(s.takeSent()).toEqual(['gets 2 a,m,b', 'gets 3 z'])
  expect(s.calls.sent[0]!.request).toMatchObject({ rangeIds: [5, 6, 5] })
  for (const { request, reply } of s.calls.sent) reply(success(request))
  expect(answers.map(([found]) => String((found as VersionedValue).value))).toEqual(['a', 'z', 'm', 'b'])
  expect(s.router.stats).toMatchObject({ operationsWaiting: 0, operationBytesWaiting: 0 })
})

test("a deferred get takes its range's queue, and the others are answered at once", () => {
  const s = settled()
  const [a, m] = [s.get('a'), s.get('m')]
  s.takeSent()
  s.calls.last.reply(valuesOf(DEFERRED, VALUE))
  expect([a, m]).toEqual([[], [VALUE]])
  expect(s.takeSent()).toEqual(['read 2 a'])
  s.calls.last.reply(valuesOf(VALUE))
  expect(a).toEqual([VALUE])
})

test('a deferred get does not count as finished work', () => {
  const s = settled()
  const counted = vi.spyOn(s.router.admission, 'onExpiredAnswered')
  for (const key of 'am') s.get(key)
  s.takeSent()
  s.calls.last.reply(valuesOf(DEFERRED, VALUE))
  expect(counted.mock.calls).toEqual([[0]])
})

test.each([
  ['lost', undefined],
  ['refused', refused('overloaded')],
  ['answered with nothing', valuesOf()],
  ['answered with too much', valuesOf(VALUE, VALUE, VALUE)],
])("the gets of a request that is %s take their ranges' queues", (_, reply) => {
  const s = settled()
  for (const key of 'am') s.get(key)
  s.takeSent()
  s.calls.last.reply(reply)
  expect(s.takeSent()).toEqual(['read 2 a', 'read 2 m'])
})

test('the rest of a short reply is asked for again, and apart if the values are large', () => {
  const s = settled()
  for (const key of 'abm') s.get(key)
  s.takeSent()
  s.calls.last.reply(valuesOf(VALUE))
  expect(s.takeSent()).toEqual(['gets 2 b,m'])
  s.calls.last.reply(valuesOf({ version: 1, value: Buffer.alloc(2 << 20) }))
  expect(s.takeSent()).toEqual(['read 2 m'])
  for (const key of 'ab') s.get(key)
  expect(s.takeSent().sort()).toEqual(['gets 2 a', 'read 2 b'])
})

test("requests that wait for one range do not block the node's queue", () => {
  const s = settled()
  for (const key of 'ab') {
    s.get(key)
    s.takeSent()
  }
  s.get('m')
  expect(s.takeSent(REQUEST_GAP_MS - 1)).toEqual([])
  expect(s.takeSent(1)).toEqual(['gets 2 m'])
})

test.each([
  { node: 'near', roundTripMs: 0, waitMs: CROWDED_GAP_MS },
  { node: 'distant', roundTripMs: 80, waitMs: REQUEST_GAP_MS },
])('beside many gets, a small batch waits $waitMs ms for a $node node', ({ roundTripMs, waitMs }) => {
  const s = settled()
  s.calls.roundTripMs = (node) => (node === 1 ? 0 : roundTripMs)
  for (let i = 0; i < 200; i++) s.get(`a${i}`)
  s.takeSent()
  s.get('b')
  expect(s.takeSent(waitMs - 1)).toEqual([])
  expect(s.takeSent(1)).toEqual(['gets 2 b'])
})

test('requests that a later one has overtaken give up their slots', () => {
  const s = settled()
  for (const key of 'abm') {
    s.get(key)
    s.takeSent(REQUEST_GAP_MS)
  }
  for (const key of 'nop') {
    s.calls.last.reply(valuesOf(VALUE))
    s.get(key)
    expect(s.takeSent()).toEqual([`gets 2 ${key}`])
  }
})

test('while replies are large, no more than two requests are in flight', () => {
  const s = settled()
  s.get('large')
  s.takeSent()
  s.calls.last.reply(valuesOf({ version: 1, value: Buffer.alloc(4 << 20) }))
  const sent = [...'abc'].flatMap((key) => {
    s.get(key)
    return s.takeSent(100)
  })
  expect(sent).toEqual(['gets 2 a', 'gets 2 b'])
})

test('a distant range shares no request', () => {
  const s = settled()
  s.calls.roundTripMs = (node) => (node === 1 ? 0 : 80)
  for (const key of 'abm') s.get(key)
  expect(s.takeSent()).toEqual(['gets 2 a,b', 'gets 2 m'])
})

test('a range whose values all expire skips the node, until a get finds another value', () => {
  const s = settled()
  s.get('a')
  s.takeSent()
  s.calls.last.reply(valuesOf(DEFERRED))
  s.takeSent()
  s.calls.last.reply(valuesOf({ ...VALUE, expiresAt: 9 }))
  s.get('b')
  expect(s.takeSent()).toEqual(['read 2 b'])
  s.calls.last.reply(valuesOf(VALUE))
  s.get('c')
  expect(s.takeSent()).toEqual(['gets 2 c'])
})

test('of a slow request, only the gets whose range has another leader are sent again', () => {
  const s = settled()
  const [a, m] = [s.get('a'), s.get('m')]
  s.takeSent()
  const slow = s.calls.last
  s.calls.script = (_, request) =>
    keysOf(request).length > 0 ? success(request) : refused('not-leader', request.rangeId === 5 ? 3 : 2)
  s.clock.advance(SILENT_LEADER_MS + 200)
  expect([a.length, m.length]).toEqual([1, 0])
  slow.reply(valuesOf(VALUE, VALUE))
  expect([a.length, m]).toEqual([1, [VALUE]])
})

test.each([
  ['its reply comes', (s: ReturnType<typeof settled>) => s.calls.sent[1]!.reply(valuesOf(VALUE))],
  ['the reply seems lost', (s: ReturnType<typeof settled>) => s.clock.advance(LATE_REPLY_MS)],
])('a request whose gets have expired keeps its slot until %s', (_, end) => {
  const s = settled()
  const sentGets = () => s.takeSent(200).filter((line) => line.startsWith('gets'))
  s.calls.script = (_node, request) => (keysOf(request).length === 0 ? refused('not-leader', 2) : undefined)
  // After a reply of this size, the node gets only two requests at a time.
  s.get('b')
  sentGets()
  s.calls.last.reply(valuesOf({ version: 1, value: new Uint8Array(8 << 20) }))
  for (const key of 'ac') {
    const expired = s.get(key, s.clock.now() + 100)
    expect([sentGets(), codeOf(expired)]).toEqual([[`gets 2 ${key}`], 'UNAVAILABLE'])
  }
  s.get('m', Number.POSITIVE_INFINITY)
  expect(sentGets()).toEqual([])
  end(s)
  expect(sentGets()).toEqual(['gets 2 m'])
})

test('each get keeps its own deadline, and closing fails the rest', () => {
  const s = settled()
  const [a, m] = [s.get('a', s.clock.now() + 100), s.get('m')]
  s.clock.advance(150)
  expect([codeOf(a), m]).toEqual(['UNAVAILABLE', []])
  s.router.close()
  expect(codeOf(m)).toBe('UNAVAILABLE')
  expect(s.router.stats).toMatchObject({ operationsWaiting: 0, operationBytesWaiting: 0 })
})

test.each([
  ['a silent node', ['a', 'm']],
  ['a range whose gets are deferred and then wait', ['a']],
])('%s cannot fill the room of the others', (_, stuck) => {
  const s = settled()
  s.calls.script = (node, request) => {
    if (keysOf(request).length === 0) return refused('not-leader', 2)
    if (node === 2 && stuck.length === 2) return undefined
    if (request.kind === 'gets') return valuesOf(...request.keys.map((key) => (key === 'a' ? DEFERRED : VALUE)))
    return undefined
  }
  const refusedKeys = new Set<string>()
  for (let ms = 0; ms < 3_000; ms += 10) {
    for (const key of `${'a'.repeat(30)}mz`) {
      if (s.router.admission.tryAdmit(key, 'read') === undefined) s.get(key)
      else refusedKeys.add(key)
    }
    s.clock.advance(10)
  }
  expect([...refusedKeys].sort()).toEqual(stuck)
})
