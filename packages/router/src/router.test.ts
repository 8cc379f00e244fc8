import { VALUE_BYTES_MAX } from '@cordillera/ranges'
import { DEFERRED } from '@cordillera/rpc'
import { describe, expect, test } from 'vitest'
import {
  codeOf,
  commandsOf,
  epochOf,
  keysOf,
  range,
  refused,
  setUp,
  success,
  values,
  written,
} from './testing/recorded-calls.js'
import { halves, settle } from './testing/settled-leaders.js'

describe('batching', () => {
  test('a turn sends one write request per range, and one request for the gets of each node', () => {
    const s = setUp({}, halves)
    settle(s, 'a', 'z')
    const answers = ['a', 'b', 'z', 'c'].map((key) => s.put(key, `value of ${key}`))
    const deleted = s.delete('d')
    const reads = ['a', 'zz', 'b'].map((key) => s.get(key))
    expect(s.calls.sent).toEqual([])
    s.clock.turn()
    expect(s.calls.sent.map(({ request }) => [request.kind, request.rangeId, keysOf(request)])).toEqual([
      ['gets', 5, ['a', 'zz', 'b']],
      ['write', 5, ['a', 'b', 'c', 'd']],
      ['write', 6, ['z']],
    ])
    s.calls.sent[1]!.reply({ kind: 'written', outcomes: [11, 12, 13, 14] })
    s.calls.sent[0]!.reply({ kind: 'values', values: [{ version: 3, value: Buffer.from('x') }, DEFERRED, undefined] })
    s.calls.sent[2]!.reply({ kind: 'written', outcomes: [9] })
    expect(answers).toEqual([[11], [12], [9], [13]])
    expect(deleted).toEqual([14])
    expect(reads).toEqual([[{ version: 3, value: Buffer.from('x') }], [], [undefined]])
    expect(s.router.stats).toMatchObject({
      operationsWaiting: 1,
      operationBytesWaiting: 2,
      writes: 5,
      writeRequests: 2,
    })
  })

  test('a value may be reused once its write is answered, even if the request is still in flight', () => {
    const s = setUp()
    const value = Buffer.from('before')
    s.router.put('k', value, s.clock.now() + 100, () => value.fill('x'))
    s.clock.advance(200)
    expect(String(value)).toBe('xxxxxx')
    expect(commandsOf(s.calls.last.request)).toMatchObject([{ kind: 'put', key: 'k', value: Buffer.from('before') }])
  })

  test('an operation that is started from the callback of a timeout is counted once', () => {
    const s = setUp({}, [])
    const answers: unknown[] = []
    s.router.get('a', s.clock.now() + 100, (first) => {
      answers.push(first)
      s.router.get('b', s.clock.now() + 100, (second) => answers.push(second))
    })
    s.clock.advance(500)
    expect(answers).toMatchObject([{ code: 'UNAVAILABLE' }, { code: 'UNAVAILABLE' }])
    expect(s.router.stats.operationsWaiting).toBe(0)
  })

  test.each(['close the router', 'learn descriptors'])('the timeout of a queued write may %s', (action) => {
    const s = setUp({}, [])
    s.calls.script = (_node, request) => written(request)
    s.router.put('a', Buffer.from('v'), s.clock.now() + 100, () => {
      if (action === 'close the router') s.router.close()
      else s.ranges.learn(halves)
    })
    const other = s.put('b')
    s.clock.advance(200)
    expect(other).toMatchObject([action === 'close the router' ? { code: 'UNAVAILABLE' } : expect.any(Number)])
    expect(s.router.stats).toMatchObject({ operationsWaiting: 0, operationBytesWaiting: 0 })
  })

  test('a write keeps its epoch if the timeout of its neighbour learns of a split', () => {
    const s = setUp()
    const { epoch } = range({})
    const split = halves.map((half) => ({ ...half, epoch: { ...epoch, version: epoch.version + 1 } }))
    s.router.put('a', Buffer.from('v'), s.clock.now(), () => s.ranges.learn(split))
    s.put('z')
    s.clock.turn()
    const { request } = s.calls.last
    expect(s.ranges.cache.find('z')?.rangeId).toBe(6)
    expect([request.rangeId, keysOf(request), epochOf(request)]).toEqual([5, ['z'], epoch.version])
  })

  test('a request is bounded in operations and in bytes', () => {
    const s = setUp({ requestOperationsMax: 3, requestBytesMax: 100, requestsInFlightMax: 99 })
    settle(s, 'a')
    for (const key of ['a', 'b', 'c', 'd']) s.put(key)
    s.put('big', 'x'.repeat(90))
    s.put('over', 'x'.repeat(500))
    s.put('e')
    for (let i = 0; i < 7; i++) s.get(`${i}`)
    s.clock.turn()
    expect(s.calls.sent.map(({ request }) => keysOf(request))).toEqual([
      ['0', '1', '2'],
      ['3', '4', '5'],
      ['6'],
      ['a', 'b', 'c'],
      ['d', 'big'],
      ['over'],
      ['e'],
    ])
  })

  test('in a crowded router, only a large batch joins another one in flight', () => {
    const s = setUp({ requestsInFlightMax: 2 })
    settle(s, 'a')
    const put = (count: number): number[] => {
      for (let i = 0; i < count; i++) s.put(`${i}`)
      s.clock.turn()
      return s.calls.sent.map(({ request }) => keysOf(request).length)
    }
    expect(put(300)).toEqual([300])
    expect(put(50)).toEqual([300])
    expect(put(50)).toEqual([300, 100])
    expect(put(1)).toEqual([300, 100])
    for (const { request, reply } of [...s.calls.sent]) reply(written(request))
    expect(put(0)).toEqual([300, 100, 1])
  })

  test('operations share the next request while all slots are in use', () => {
    const s = setUp({ requestsInFlightMax: 2 })
    settle(s, 'a')
    for (let i = 0; i < 6; i++) {
      s.put(`${i}`)
      s.clock.turn()
    }
    expect(s.calls.sent.map(({ request }) => keysOf(request))).toEqual([['0'], ['1']])
    s.get('r')
    s.clock.turn()
    expect(s.calls.sent).toHaveLength(3)
    s.calls.sent[1]!.reply(written(s.calls.sent[1]!.request))
    s.clock.turn()
    expect(s.calls.sent).toHaveLength(4)
    expect(keysOf(s.calls.last.request)).toEqual(['2', '3', '4', '5'])
  })

  test('a distant range gets extra requests, five milliseconds apart', () => {
    const s = setUp({ requestsInFlightMax: 1 })
    s.calls.roundTripMs = (node) => (node === 1 ? 0 : 5)
    settle(s, 'a')
    for (let i = 0; i < 20; i++) {
      s.put(`${i}`)
      s.clock.turn()
      s.clock.advance(1)
    }
    const [first] = s.calls.sent
    expect(s.calls.sent.map(({ atMs }) => atMs - first!.atMs)).toEqual([0, 1, 6, 11])
  })

  test('a distant replica outside the quorum does not make batches smaller', () => {
    const s = setUp({ requestsInFlightMax: 1 })
    s.calls.roundTripMs = (node) => (node === 3 ? 100 : 1)
    settle(s, 'a')
    for (let i = 0; i < 3; i++) {
      s.put(`${i}`)
      s.clock.advance(10)
    }
    expect(s.calls.sent).toHaveLength(1)
  })

  test('a partial reply answers the first reads, and the rest are retried', () => {
    const s = setUp()
    settle(s, 'a')
    const reads = ['a', 'b', 'c'].map((key) => s.get(key))
    s.clock.turn()
    s.calls.last.reply({ kind: 'values', values: [undefined] })
    expect(reads).toEqual([[undefined], [], []])
    s.clock.turn()
    expect(keysOf(s.calls.last.request)).toEqual(['b', 'c'])
    s.calls.last.reply(values(s.calls.last.request))
    expect(reads.map((answers) => answers.length)).toEqual([1, 1, 1])
    expect(s.router.stats).toMatchObject({ operationsWaiting: 0, operationBytesWaiting: 0 })
  })

  test('a reply may come before send returns', () => {
    const s = setUp()
    s.calls.send = (_node, request, onReply) => {
      onReply(success(request))
      return true
    }
    const [put, got] = [s.put('a'), s.get('a')]
    s.clock.turn()
    expect([put, got]).toEqual([[1], [{ version: 1, value: Buffer.from('a') }]])
  })
})

describe('limits', () => {
  test('an atomic batch counts as one operation', async () => {
    const s = setUp({ operationsMax: 3 })
    const write = (): Promise<unknown> =>
      s.router.transactions
        .write(
          ['a', 'b'].map((key) => ({ kind: 'put', key, value: Buffer.from('v') })),
          s.clock.now() + 1000,
        )
        .catch((error: unknown) => error)
    const written = [write(), write(), write()]
    expect(s.router.stats.operationsWaiting).toBe(3)
    s.calls.script = (_node, request) => success(request)
    s.clock.turn()
    expect(await Promise.all(written)).toEqual([1, 1, 1])
    expect(s.router.stats.operationsWaiting).toBe(0)
    const next = write()
    s.clock.turn()
    expect(await next).toBe(1)
  })

  test('transaction lookups run in parallel', () => {
    const s = setUp({ requestsInFlightMax: 1 })
    settle(s, 'a')
    const before = s.calls.sent.length
    for (let sequence = 1; sequence <= 5; sequence++) {
      const transaction = { nodeId: 7, incarnation: 1, sequence }
      s.router.transactions.stepSender.outcomeOf({ transaction, primaryKey: 'a' }, 9).catch(() => {})
    }
    s.clock.turn()
    expect(s.calls.sent.length - before).toBe(5)
  })

  test('an operation frees its capacity before its callback runs', () => {
    const s = setUp({ operationsMax: 2 })
    s.calls.script = (_node, request) => success(request)
    const answers: unknown[] = []
    const next = (error?: unknown): void => {
      answers.push(error ?? s.router.admission.tryAdmit('a', 'write'))
      if (answers.length < 10) s.router.put('a', Buffer.from('v'), s.clock.now() + 1000, next)
    }
    for (let i = 0; i < 2; i++) s.router.put('a', Buffer.from('v'), s.clock.now() + 1000, next)
    s.clock.turn()
    expect(answers.filter((error) => error !== undefined)).toEqual([])
    expect(answers.length).toBeGreaterThanOrEqual(10)
  })

  test('keys and values above their limits are refused', () => {
    const s = setUp()
    expect(codeOf(s.put(`${'k'.repeat(64)}\x010${'k'.repeat(4096)}`))).toBeUndefined()
    expect(codeOf(s.put('k'.repeat(4096 + 67)))).toBe('KEY_TOO_LARGE')
    expect(codeOf(s.get('k'.repeat(4096 + 67)))).toBe('KEY_TOO_LARGE')
    expect(codeOf(s.delete('k'.repeat(4096 + 67)))).toBe('KEY_TOO_LARGE')
    expect(codeOf(s.put('k', 'v'.repeat(VALUE_BYTES_MAX + 1)))).toBe('VALUE_TOO_LARGE')
    const answers = s.put('k', 'v'.repeat(VALUE_BYTES_MAX))
    s.calls.script = (_node, request) => success(request)
    s.clock.turn()
    expect(answers).toEqual([1])
    expect(s.router.stats).toMatchObject({ operationsWaiting: 0, operationBytesWaiting: 0 })
  })

  test('an idle router holds no timer', () => {
    const s = setUp()
    settle(s, 'a')
    s.clock.advance(100)
    expect(s.clock.pendingTimers).toBe(0)
  })
})

describe('shutdown', () => {
  test('draining refuses new operations and waits for the others', async () => {
    const s = setUp()
    const answers = s.put('a')
    const drained = s.router.drain()
    let isDrained = false
    void drained.then(() => {
      isDrained = true
    })
    expect(codeOf(s.put('b'))).toBe('CLOSED')
    expect(codeOf(s.get('b'))).toBe('CLOSED')
    const plan = { start: '', end: null, reverse: false, limit: 1, bytesMax: 1, values: true, at: 0 }
    await expect(s.router.scan(plan, 0)).rejects.toMatchObject({ code: 'CLOSED' })
    s.clock.turn()
    expect(isDrained).toBe(false)
    s.calls.last.reply(refused('not-leader', 2))
    s.clock.turn()
    s.calls.last.reply(written(s.calls.last.request))
    await drained
    expect(answers).toEqual([1])
    await s.router.drain()
  })

  test('closing answers everything at once and leaves no timer', async () => {
    const s = setUp({}, halves)
    settle(s, 'z')
    const sent = s.put('z')
    s.clock.turn()
    s.calls.script = () => refused('not-leader')
    const waiting = s.put('a')
    const scan = s.router.scan(
      { start: 'a', end: null, reverse: false, limit: 1, bytesMax: 1, values: true, at: 0 },
      s.clock.now() + 1000,
    )
    s.clock.turn()
    const drained = s.router.drain()
    s.router.close()
    await drained
    expect([codeOf(sent), codeOf(waiting)]).toEqual(['OUTCOME_UNKNOWN', 'UNAVAILABLE'])
    await expect(scan).rejects.toMatchObject({ code: 'UNAVAILABLE' })
    expect(s.clock.pendingTimers).toBe(0)
  })
})
