import {
  counterOutcome,
  decodeWriteBlock,
  OUTCOME_EXPIRED,
  OUTCOME_FORGOTTEN,
  OUTCOME_REUSED,
  OUTCOME_TABLE_FULL,
  SESSION_ENDED,
} from '@cordillera/ranges'
import type { RangeReply, WriteRequest } from '@cordillera/rpc'
import { describe, expect, test } from 'vitest'
import {
  codeOf,
  commandsOf,
  keysOf,
  range,
  refused,
  setUp,
  success,
  values,
  written,
} from './testing/recorded-calls.js'
import { halves, isCheck, nodesOf, settle } from './testing/settled-leaders.js'

describe('outcomes', () => {
  const doubts: [string, RangeReply | undefined][] = [
    ['lost with its connection', undefined],
    ['answered as unknown', { kind: 'unknown' }],
    ['answered with nonsense', { kind: 'values', values: [] }],
  ]
  test.each(doubts)('a write %s is retried with the same sequence number', (_name, reply) => {
    const s = setUp()
    const answers = [s.put('a'), s.delete('b')]
    s.clock.turn()
    const first = s.calls.last
    first.reply(reply)
    s.clock.advance(20)
    expect(nodesOf(s.calls.sent)).toEqual([1, 2])
    expect(commandsOf(s.calls.last.request)).toEqual(commandsOf(first.request))
    s.calls.last.reply({ kind: 'written', outcomes: [8, 9] })
    expect(answers).toEqual([[8], [9]])
  })

  test.each(doubts)('a write %s keeps its unknown outcome despite later refusals', (_name, reply) => {
    const s = setUp()
    const answers = [s.put('a'), s.delete('b')]
    s.clock.turn()
    s.calls.script = () => refused('not-leader')
    s.calls.last.reply(reply)
    const later = s.put('c')
    s.clock.advance(10_000)
    expect(answers.map(codeOf)).toEqual(['OUTCOME_UNKNOWN', 'OUTCOME_UNKNOWN'])
    expect(codeOf(later)).toBe('UNAVAILABLE')
    expect(s.router.stats.operationsWaiting).toBe(0)
  })

  test('an unknown outcome survives a split and does not spread to fresh writes', () => {
    const s = setUp()
    const answers = ['a', 'z', 'b'].map((key) => s.put(key))
    s.clock.turn()
    s.calls.script = () => refused('not-leader')
    s.calls.last.reply(undefined)
    const later = [s.put('c'), s.put('y')]
    s.router.learn([range({ rangeId: 5, end: 'm', version: 2 }), range({ rangeId: 6, start: 'm', version: 2 })])
    s.clock.advance(10_000)
    expect(answers.map(codeOf)).toEqual(['OUTCOME_UNKNOWN', 'OUTCOME_UNKNOWN', 'OUTCOME_UNKNOWN'])
    expect(later.map(codeOf)).toEqual(['UNAVAILABLE', 'UNAVAILABLE'])
  })

  test('each write in a request gets its own result', () => {
    const s = setUp()
    const answers = ['a', 'b', 'c', 'd', 'e', 'f'].map((key) => s.put(key))
    s.clock.turn()
    const outcomes = [7, -5, 0, OUTCOME_REUSED, OUTCOME_TABLE_FULL, OUTCOME_EXPIRED]
    s.calls.last.reply({ kind: 'written', outcomes })
    expect(answers[0]).toEqual([7])
    expect(answers[1]![0]).toMatchObject({ code: 'VERSION_MISMATCH', details: { version: 5 } })
    expect(answers[2]![0]).toMatchObject({ code: 'VERSION_MISMATCH', details: { version: 0 } })
    expect(answers.slice(3).map(codeOf)).toEqual(['IDEMPOTENCY_KEY_REUSED', 'OVERLOADED', 'OUTCOME_UNKNOWN'])
  })

  test('a write keeps its sequence number when the range has evicted the session', () => {
    const s = setUp()
    settle(s, 'a')
    const answers = [s.put('a'), s.put('b')]
    s.clock.turn()
    const first = decodeWriteBlock((s.calls.last.request as WriteRequest).block)
    s.calls.last.reply({ kind: 'written', outcomes: [OUTCOME_FORGOTTEN, OUTCOME_FORGOTTEN] })
    s.clock.advance(100)
    const second = decodeWriteBlock((s.calls.last.request as WriteRequest).block)
    expect([first.sentAfter, second.sentAfter]).toEqual([0, 77])
    expect(second.commands).toEqual(first.commands)
    s.calls.last.reply({ kind: 'written', outcomes: [80, 81] })
    expect(answers).toEqual([[80], [81]])
    s.put('c')
    s.clock.turn()
    expect(decodeWriteBlock((s.calls.last.request as WriteRequest).block).sentAfter).toBe(81)
    expect(s.router.stats.operationsWaiting).toBe(1)
  })

  test('the sum of an add is not taken for a timestamp, which would let an evicted retry run again', () => {
    const s = setUp()
    settle(s, 'a')
    const sums: number[] = []
    s.router.modify('a', { step: 'add', by: 7 }, 5_000, (_, sum) => sums.push(sum))
    s.clock.turn()
    s.calls.last.reply({ kind: 'written', outcomes: [counterOutcome(7)] })
    s.put('a')
    s.clock.turn()
    expect([sums, decodeWriteBlock((s.calls.last.request as WriteRequest).block).sentAfter]).toEqual([[7], 0])
  })

  test('a write that may have run before an eviction is not sent as a new one', () => {
    const s = setUp()
    settle(s, 'a')
    const answers = s.put('a')
    s.clock.turn()
    s.calls.last.reply(undefined)
    s.clock.advance(1_000)
    expect(answers).toEqual([])
    const { length } = s.calls.sent
    expect(decodeWriteBlock((s.calls.last.request as WriteRequest).block).sentAfter).toBe(0)
    s.calls.last.reply({ kind: 'written', outcomes: [OUTCOME_FORGOTTEN] })
    s.clock.advance(1_000)
    expect(codeOf(answers)).toBe('OUTCOME_UNKNOWN')
    expect(s.calls.sent).toHaveLength(length)
  })

  test('ending the session sends a no-op to every range that it wrote to', async () => {
    const s = setUp({}, halves)
    settle(s, 'a', 'z')
    s.put('a')
    s.clock.turn()
    s.calls.last.reply(written(s.calls.last.request))
    s.calls.sent.length = 0
    const ended = s.router.endSession()
    expect(s.calls.sent.map(({ request }) => (request as WriteRequest).rangeId)).toEqual([5])
    const { lowestOutstanding, commands } = decodeWriteBlock((s.calls.last.request as WriteRequest).block)
    expect([lowestOutstanding, commands]).toMatchObject([SESSION_ENDED, [{ step: { step: 'recall' } }]])
    s.calls.last.reply(written(s.calls.last.request))
    await ended
  })

  test('every request carries the lowest outstanding sequence number', () => {
    const s = setUp({ requestsInFlightMax: 9 })
    settle(s, 'a')
    for (const key of ['a', 'b', 'c']) {
      s.put(key)
      s.clock.turn()
      s.calls.last.reply(written(s.calls.last.request))
    }
    const lowest = (): number => {
      const { block } = s.calls.last.request as WriteRequest
      return decodeWriteBlock(block).lowestOutstanding
    }
    s.calls.sent.length = 0
    s.put('d')
    s.clock.turn()
    const first = s.calls.last
    expect([lowest(), commandsOf(first.request)[0]!.sequence]).toEqual([4, 4])
    s.put('e')
    s.clock.turn()
    s.calls.last.reply(written(s.calls.last.request))
    s.put('f')
    s.clock.turn()
    expect([lowest(), commandsOf(s.calls.last.request)[0]!.sequence]).toEqual([4, 6])
    first.reply(written(first.request))
    s.put('g')
    s.clock.turn()
    expect([lowest(), commandsOf(s.calls.last.request)[0]!.sequence]).toEqual([6, 7])
  })

  test('a read lost with its connection is sent again', () => {
    const s = setUp()
    const answers = s.get('a')
    s.clock.turn()
    s.calls.last.reply(undefined)
    s.clock.advance(10)
    expect(nodesOf(s.calls.sent)).toEqual([1, 2])
    s.calls.last.reply(values(s.calls.last.request))
    expect(answers).toEqual([{ version: 1, value: Buffer.from('a') }])
  })

  test('a write that times out in flight has an unknown outcome and keeps its slot', () => {
    const s = setUp({ requestsInFlightMax: 1 })
    settle(s, 'a')
    const early = s.put('a', 'v', s.clock.now() + 300)
    s.clock.turn()
    const late = s.put('b')
    s.clock.advance(299)
    expect(early).toEqual([])
    s.clock.advance(60)
    expect(codeOf(early)).toBe('OUTCOME_UNKNOWN')
    expect(s.calls.sent.map(({ request }) => keysOf(request))).toEqual([['a']])
    s.calls.sent[0]!.reply(written(s.calls.sent[0]!.request))
    s.clock.turn()
    s.calls.sent[1]!.reply(written(s.calls.sent[1]!.request))
    expect(late).toEqual([1])
    expect(early).toHaveLength(1)
    expect(s.router.stats).toMatchObject({ operationsWaiting: 0, operationBytesWaiting: 0 })
  })

  test('a write that times out in the queue is UNAVAILABLE and is never sent again', () => {
    const s = setUp()
    const early = s.put('a', 'v', s.clock.now() + 300)
    const late = s.put('b', 'w')
    s.calls.script = () => refused('not-leader')
    s.clock.advance(360)
    expect(codeOf(early)).toBe('UNAVAILABLE')
    s.calls.script = (_node, request) => written(request, 4)
    s.clock.advance(500)
    expect(late).toEqual([4])
    expect(commandsOf(s.calls.last.request)).toMatchObject([{ kind: 'put', key: 'b', value: Buffer.from('w') }])
  })

  test('a retry leaves out writes that have timed out', () => {
    const s = setUp()
    const early = s.put('a', 'v', s.clock.now() + 300)
    const late = s.put('b')
    s.clock.advance(400)
    expect(codeOf(early)).toBe('OUTCOME_UNKNOWN')
    s.calls.last.reply(refused('not-leader', 2))
    s.clock.turn()
    expect(keysOf(s.calls.last.request)).toEqual(['b'])
    s.calls.last.reply(written(s.calls.last.request))
    expect(late).toEqual([1])
  })

  test('a read that times out is UNAVAILABLE', () => {
    const s = setUp()
    const read = s.get('a', s.clock.now() + 100)
    s.clock.advance(200)
    expect(codeOf(read)).toBe('UNAVAILABLE')
    expect(s.calls.sent).toHaveLength(1)
  })

  test('an operation that is already overdue is not sent', () => {
    const s = setUp()
    const answers = s.put('a', 'v', s.clock.now() - 1)
    s.clock.turn()
    expect(codeOf(answers)).toBe('UNAVAILABLE')
    expect(s.calls.sent).toEqual([])
  })

  test('short deadlines do not start a leader search', () => {
    const s = setUp({ requestsInFlightMax: 2 })
    settle(s, 'a')
    for (let i = 0; i < 20; i++) {
      s.get(`${i}`, s.clock.now() + 1)
      s.clock.advance(100)
    }
    expect(s.router.leaderOf(5)).toBe(1)
    expect(s.calls.sent).toHaveLength(20)
  })

  test('a probe whose callers have timed out still finds a slow leader', () => {
    const s = setUp()
    for (let i = 0; i < 8; i++) {
      s.get(`${i}`, s.clock.now() + 50)
      s.clock.advance(100)
    }
    expect(s.calls.sent).toHaveLength(1)
    s.calls.last.reply(success(s.calls.last.request))
    expect(s.router.leaderOf(5)).toBe(1)
  })

  test('a probe whose callers have timed out still gives up on a silent node', () => {
    const s = setUp()
    s.calls.script = (node, request) => {
      if (node === 1) return undefined
      return isCheck(request) ? refused('not-leader', 2) : success(request)
    }
    for (let i = 0; i < 15; i++) {
      s.put(`${i}`, 'v', s.clock.now() + 50)
      s.clock.advance(100)
    }
    expect(s.router.leaderOf(5)).toBe(2)
  })
})
