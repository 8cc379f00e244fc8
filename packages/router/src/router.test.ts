import { sleep } from '@cordillera/base'
import {
  counterOutcome,
  decodeWriteBlock,
  OUTCOME_EXPIRED,
  OUTCOME_FORGOTTEN,
  OUTCOME_REUSED,
  OUTCOME_TABLE_FULL,
  SESSION_ENDED,
  VALUE_BYTES_MAX,
} from '@cordillera/ranges'
import { DEFERRED, type RangeReply, type RangeRequest, type ScanRequest, type WriteRequest } from '@cordillera/rpc'
import { describe, expect, test } from 'vitest'
import {
  codeOf,
  commandsOf,
  epochOf,
  keysOf,
  range,
  refused,
  type Sent,
  setUp,
  success,
  values,
  written,
} from './testing/recorded-calls.js'

const halves = [range({ rangeId: 5, end: 'm' }), range({ rangeId: 6, start: 'm' })]

/** Makes `node` the settled leader of range 5. */
function settleOn(s: ReturnType<typeof setUp>, node: number): void {
  s.ranges.learnLeader(5, node)
  settle(s, 'a')
}

/** Makes node 1 the settled leader of every range that holds one of `keys`. */
function settle(s: ReturnType<typeof setUp>, ...keys: string[]): void {
  for (const key of keys) {
    s.get(key)
    s.clock.turn()
    s.calls.last.reply(values(s.calls.last.request))
    s.clock.turn()
  }
  s.calls.sent.length = 0
}

const nodesOf = (sent: Sent[]): number[] => sent.map(({ node }) => node)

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

describe('finding the leader', () => {
  test('a hint is followed at once and remembered', () => {
    const s = setUp()
    const answers = s.put('a')
    s.clock.turn()
    s.calls.last.reply(refused('not-leader', 3))
    s.clock.turn()
    expect(nodesOf(s.calls.sent)).toEqual([1, 3])
    s.calls.last.reply(written(s.calls.last.request, 8))
    expect(answers).toEqual([8])
    expect(s.router.leaderOf(5)).toBe(3)
    s.put('b')
    s.clock.turn()
    expect(s.calls.last.node).toBe(3)
  })

  test('two nodes that point at each other are retried with a backoff', () => {
    const s = setUp()
    s.calls.script = (node) => refused('not-leader', node === 1 ? 2 : 1)
    s.put('a')
    s.clock.advance(2000)
    expect(s.calls.sent.length).toBeGreaterThan(10)
    expect(s.calls.sent.length).toBeLessThan(60)
  })

  test('without a hint the replicas are asked in turn, with growing pauses', () => {
    const s = setUp()
    s.calls.script = () => refused('not-leader')
    s.put('a')
    s.clock.advance(1000)
    expect(nodesOf(s.calls.sent).slice(0, 6)).toEqual([1, 2, 3, 1, 2, 3])
    const at = s.calls.sent.map(({ atMs }) => atMs)
    const pauses = at.slice(1).map((atMs, i) => atMs - at[i]!)
    for (const [i, pauseMs] of pauses.entries()) {
      const longestMs = Math.min(250, 10 * 2 ** i)
      expect(pauseMs).toBeGreaterThanOrEqual(longestMs / 2)
      expect(pauseMs).toBeLessThanOrEqual(longestMs)
    }
  })

  test('all operations wait for one probe while the leader is unknown', () => {
    const s = setUp({ requestOperationsMax: 10, requestsInFlightMax: 99 })
    for (let i = 0; i < 100; i++) s.put(`${i}`)
    for (let i = 0; i < 100; i++) s.get(`${i}`)
    s.clock.turn()
    expect(s.calls.sent).toHaveLength(1)
    s.calls.last.reply(refused('not-leader'))
    s.clock.advance(10)
    expect(s.calls.sent).toHaveLength(2)
    s.calls.last.reply(success(s.calls.last.request))
    s.clock.turn()
    expect(s.calls.sent).toHaveLength(21)
    expect(new Set(nodesOf(s.calls.sent.slice(1)))).toEqual(new Set([2]))
  })

  test('requests refused by a deposed leader are retried in order after one probe', () => {
    const s = setUp({ requestsInFlightMax: 3 })
    settle(s, 'a')
    for (const key of ['a', 'b', 'c']) {
      s.put(key)
      s.clock.turn()
    }
    const deposed = s.calls.sent.splice(0)
    for (const i of [1, 2, 0]) deposed[i]!.reply(refused('not-leader', 2))
    s.clock.turn()
    expect(s.calls.sent.map(({ node, request }) => [node, ...keysOf(request)])).toEqual([[2, 'a']])
    s.calls.last.reply(written(s.calls.last.request))
    s.clock.turn()
    expect(s.calls.sent.map(({ node, request }) => [node, ...keysOf(request)])).toEqual([
      [2, 'a'],
      [2, 'b'],
      [2, 'c'],
    ])
  })

  test('a late refusal from a former leader is ignored', () => {
    const s = setUp()
    settle(s, 'a')
    s.put('a')
    s.clock.turn()
    s.put('b')
    s.clock.turn()
    const [first, second] = s.calls.sent.splice(0)
    first!.reply(refused('not-leader', 2))
    s.clock.turn()
    s.calls.last.reply(written(s.calls.last.request))
    s.clock.turn()
    expect(s.router.leaderOf(5)).toBe(2)
    second!.reply(refused('not-leader', 3))
    s.clock.turn()
    expect(s.router.leaderOf(5)).toBe(2)
    expect(s.calls.last).toMatchObject({ node: 2 })
  })

  test('requests to a former leader do not use up slots', () => {
    const s = setUp({ requestsInFlightMax: 2 })
    settle(s, 'a')
    for (const key of ['a', 'b']) {
      s.put(key)
      s.clock.turn()
    }
    const deposed = s.calls.sent.splice(0)
    s.ranges.learnLeader(5, 2)
    s.get('a')
    s.clock.turn()
    s.calls.last.reply(success(s.calls.last.request))
    for (const { reply, request } of deposed) reply(written(request))
    s.calls.sent.length = 0
    for (const key of ['c', 'd', 'e', 'f']) {
      s.put(key)
      s.clock.turn()
    }
    expect(s.calls.sent.map(({ node, request }) => [node, ...keysOf(request)])).toEqual([
      [2, 'c'],
      [2, 'd'],
    ])
  })

  test('a leader whose node is down is skipped', () => {
    const s = setUp()
    settleOn(s, 2)
    s.calls.down.add(2)
    s.put('a')
    s.clock.turn()
    expect(nodesOf(s.calls.sent)).toEqual([3])
  })

  test('a success resets the backoff', () => {
    const s = setUp()
    s.calls.script = () => refused('not-leader')
    s.put('a')
    s.clock.advance(2000)
    s.calls.script = (_node, request) => success(request)
    s.clock.advance(250)
    s.calls.script = () => refused('not-leader')
    s.calls.sent.length = 0
    s.put('a')
    s.clock.advance(10)
    expect(s.calls.sent).toHaveLength(2)
  })

  test('a node that is down is asked last, and its leadership forgotten', () => {
    const s = setUp()
    settle(s, 'a')
    s.calls.script = (node) => (node === 3 ? undefined : refused('not-leader', 0))
    s.ranges.learnLeader(5, 2)
    s.calls.down.add(2)
    s.get('a')
    s.clock.advance(400)
    expect(new Set(nodesOf(s.calls.sent))).toEqual(new Set([1, 3]))
    s.calls.last.reply(success(s.calls.last.request))
    expect(s.router.leaderOf(5)).toBe(3)
  })

  test('a request that could not be sent goes to another replica', () => {
    const s = setUp()
    s.calls.refusesToSend.add(1)
    const answers = s.put('a')
    s.clock.advance(20)
    expect(nodesOf(s.calls.sent)).toEqual([2])
    s.calls.last.reply(written(s.calls.last.request))
    expect(answers).toEqual([1])
  })

  test('an overloaded leader is retried after a pause', () => {
    const s = setUp()
    settle(s, 'a')
    s.put('a')
    s.clock.turn()
    s.calls.last.reply(refused('overloaded', 1))
    s.clock.turn()
    expect(s.calls.sent).toHaveLength(1)
    s.clock.advance(10)
    expect(nodesOf(s.calls.sent)).toEqual([1, 1])
  })

  test('full disks fail puts at once for a while, but let deletes through', () => {
    const s = setUp()
    settle(s, 'a')
    const refusedPuts = [s.put('a'), s.put('b')]
    const deleted = s.delete('c')
    s.clock.turn()
    s.calls.last.reply(refused('disk-full', 1))
    expect(refusedPuts.map(codeOf)).toEqual(['DISK_FULL', 'DISK_FULL'])
    expect(deleted).toEqual([])
    s.clock.turn()
    expect(commandsOf(s.calls.last.request)).toMatchObject([{ kind: 'delete', key: 'c' }])
    s.calls.last.reply(written(s.calls.last.request))
    expect(deleted).toHaveLength(1)
    expect(s.calls.sent).toHaveLength(2)
    // This put fails without a request.
    expect(codeOf(s.put('a'))).toBe('DISK_FULL')
    s.clock.advance(300)
    expect(s.calls.sent).toHaveLength(2)
    const again = s.put('a')
    s.clock.turn()
    s.calls.last.reply(written(s.calls.last.request))
    expect(again).toHaveLength(1)
    expect(s.router.stats).toMatchObject({ operationsWaiting: 0, operationBytesWaiting: 0 })
  })

  test('deletes fail at once if the full range refuses them too', () => {
    const s = setUp()
    settle(s, 'a')
    const answers = s.delete('a')
    s.clock.turn()
    s.calls.last.reply(refused('disk-full', 1))
    expect(codeOf(answers)).toBe('DISK_FULL')
    expect(s.router.stats).toMatchObject({ operationsWaiting: 0, operationBytesWaiting: 0 })
  })

  test('a write that may have been proposed never fails with DISK_FULL', () => {
    const s = setUp()
    settle(s, 'a')
    const answers = s.put('a')
    s.clock.turn()
    s.calls.last.reply({ kind: 'unknown' })
    s.clock.advance(20)
    s.calls.last.reply(refused('disk-full', 1))
    s.clock.advance(500)
    expect(answers).toEqual([])
    s.clock.advance(10_000)
    expect(codeOf(answers)).toBe('OUTCOME_UNKNOWN')
  })

  test('a denial fails only the denied writes, and keeps an unknown outcome unknown', () => {
    const s = setUp()
    settle(s, 'a')
    const answers = [s.put('a'), s.put('b')]
    s.clock.turn()
    s.calls.last.reply({ kind: 'refused', reason: 'forbidden', leader: 0, descriptors: [], denied: [1] })
    s.clock.turn()
    expect(commandsOf(s.calls.last.request)).toMatchObject([{ key: 'a' }])
    s.calls.last.reply({ kind: 'unknown' })
    s.clock.advance(20)
    s.calls.last.reply(refused('unauthenticated'))
    expect(answers.map(codeOf)).toEqual(['OUTCOME_UNKNOWN', 'PERMISSION_DENIED'])
    expect(s.router.stats).toMatchObject({ operationsWaiting: 0, operationBytesWaiting: 0 })
  })

  test('a leader hint ends the backoff', () => {
    const s = setUp()
    s.calls.script = (node) => (node === 1 ? refused('not-leader') : undefined)
    s.put('a')
    s.clock.turn()
    s.ranges.learnLeader(5, 3)
    s.clock.turn()
    expect(nodesOf(s.calls.sent)).toEqual([1, 3])
  })

  test('a hint to the node that just refused does not end the backoff', () => {
    const s = setUp()
    s.calls.script = () => refused('not-leader')
    s.put('a')
    s.clock.turn()
    for (let i = 0; i < 100; i++) {
      s.ranges.learnLeader(5, 1)
      s.clock.turn()
    }
    expect(s.calls.sent).toHaveLength(1)
    s.clock.advance(10)
    expect(nodesOf(s.calls.sent)).toEqual([1, 1])
  })

  test('requests to a silent leader are retried on other replicas', () => {
    const s = setUp()
    settle(s, 'a')
    const [write, read] = [s.put('a'), s.get('b')]
    s.clock.turn()
    const [stuckWrite, stuckRead] = s.calls.sent.splice(0)
    s.calls.script = (_node, request) => (isCheck(request) ? refused('not-leader', 2) : success(request))
    s.clock.advance(1200)
    expect(s.router.leaderOf(5)).toBe(2)
    expect([write, read]).toEqual([[1], [{ version: 1, value: Buffer.from('b') }]])
    stuckWrite!.reply(written(stuckWrite!.request, 5))
    stuckRead!.reply(success(stuckRead!.request))
    expect([write.length, read.length]).toEqual([1, 1])
    expect(s.router.leaderOf(5)).toBe(2)
  })

  test('a write is sent only once while the other replicas follow its slow leader', () => {
    const s = setUp()
    settle(s, 'a')
    s.calls.script = (node, request) => {
      if (node !== 1) return refused('not-leader', 1)
      s.clock.after(3_000, () => s.calls.sent.find((sent) => sent.request === request)!.reply(success(request)))
      return undefined
    }
    const write = s.put('a', 'v', s.clock.now() + 20_000)
    s.clock.advance(10_000)
    expect(write).toEqual([1])
    expect(s.router.stats.retries).toBe(0)
  })

  test.each([
    ['shrink while large writes are slow, and grow again', 0, [1, 2, 1]],
    ['do not shrink if distance explains the delay', 250, [1, 1, 1]],
  ])('requests %s', (_what, roundTripMs, requests) => {
    const s = setUp()
    settle(s, 'a')
    s.calls.roundTripMs = () => roundTripMs
    const requestsAfter = (tookMs: number): number => {
      s.put('a', 'v'.repeat(200_000))
      s.clock.advance(tookMs)
      s.calls.last.reply(success(s.calls.last.request))
      s.calls.sent.length = 0
      for (const key of 'bc') s.put(key, 'v'.repeat(100_000))
      s.clock.turn()
      return s.calls.sent.splice(0).map(({ request, reply }) => reply(success(request))).length
    }
    expect([requestsAfter(10), requestsAfter(900), requestsAfter(10)]).toEqual(requests)
  })

  test('a batch gives up its intents once another of its ranges has had no leader for seconds', async () => {
    const s = setUp({}, [range({ rangeId: 5, end: 'm' }), range({ rangeId: 6, start: 'm' })])
    s.calls.script = (_node, request) => (request.rangeId === 5 ? success(request) : refused('not-leader', 0))
    const mutations = [
      { kind: 'delete', key: 'a' },
      { kind: 'delete', key: 'n' },
    ] as const
    const written = s.router.transactions.write(mutations, s.clock.now() + 20_000)
    const hasAborted = () =>
      s.calls.sent.some(({ request }) =>
        commandsOf(request).some((command) => command.kind === 'transaction' && command.step.step === 'abort'),
      )
    await s.clock.run(sleep(s.clock, 2_500))
    expect(hasAborted()).toBe(false)
    await s.clock.run(sleep(s.clock, 1_500))
    expect(hasAborted()).toBe(true)
    await expect(s.clock.run(written)).rejects.toThrow('a range did not answer in time')
  })

  test('a reply to an earlier attempt of a read is ignored', () => {
    const s = setUp()
    settle(s, 'a')
    s.calls.script = (_node, request) => (isCheck(request) ? refused('not-leader', 0) : undefined)
    const [early, late] = [s.get('a', s.clock.now() + 900), s.get('b')]
    s.clock.advance(1100)
    const [first, second] = s.calls.sent.filter(({ request }) => !isCheck(request))
    expect([codeOf(early), keysOf(second!.request)]).toEqual(['UNAVAILABLE', ['b']])
    first!.reply({ kind: 'values', values: [{ version: 1, value: Buffer.from('a') }] })
    expect(late).toEqual([])
    second!.reply(values(second!.request))
    expect(late).toEqual([{ version: 1, value: Buffer.from('b') }])
  })

  test('a slow scan is not retried and does not block later operations', async () => {
    const s = setUp()
    const plan = { start: 'a', end: 'z', reverse: false, limit: 10, bytesMax: 1000, values: true, at: 0 }
    const scan = s.router.scan(plan, s.clock.now() + 5000)
    s.clock.turn()
    const [probe] = s.calls.sent.splice(0)
    const read = s.get('b')
    s.calls.script = (_node, request) => (isCheck(request) ? refused('not-leader', 2) : undefined)
    s.clock.advance(1100)
    expect(nodesOf(s.calls.sent.filter(({ request }) => !isCheck(request)))).toEqual([2])
    s.calls.last.reply(success(s.calls.last.request))
    expect(read).toHaveLength(1)
    probe!.reply({ kind: 'scanned', entries: [{ key: 'c', version: 1, value: Buffer.alloc(0) }], more: false })
    expect((await scan).entries).toHaveLength(1)
  })

  test('a slow leader is not flooded while it is silent', () => {
    const s = setUp({ requestOperationsMax: 1 })
    s.calls.script = (node) => (node === 1 ? undefined : refused('not-leader', 1))
    for (let i = 0; i < 1000; i++) s.put(`${i}`, 'v', s.clock.now() + 20_000)
    s.clock.advance(10_000)
    expect(s.calls.sent.filter(({ node }) => node === 1).length).toBeLessThan(12)
  })
})

/** True for the request of a `SlowLeaderCheck`. */
function isCheck(request: RangeRequest): boolean {
  return request.kind === 'read' && request.keys.length === 0
}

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

describe('ranges that change', () => {
  test('an epoch mismatch reroutes writes in order, with one retry', () => {
    const s = setUp()
    settle(s, 'a')
    const answers = ['a', 'z', 'b', 'y', 'a'].map((key, i) => s.put(key, `${i}`))
    s.clock.turn()
    const children = [range({ rangeId: 5, end: 'm', version: 2 }), range({ rangeId: 6, start: 'm', version: 2 })]
    s.calls.last.reply(refused('epoch-mismatch', 1, children))
    s.clock.turn()
    const [, left, right] = s.calls.sent
    expect([left!.node, left!.request.rangeId, right!.node, right!.request.rangeId]).toEqual([1, 5, 1, 6])
    const textOf = ({ request }: Sent) =>
      commandsOf(request).map((command) => `${command.key}=${command.kind === 'put' ? command.value : ''}`)
    expect(textOf(left!)).toEqual(['a=0', 'b=2', 'a=4'])
    expect(textOf(right!)).toEqual(['z=1', 'y=3'])
    left!.reply(written(left!.request, 2))
    right!.reply(written(right!.request, 3))
    expect(answers).toEqual([[2], [3], [2], [3], [2]])
    expect(s.router.stats).toMatchObject({ operationsWaiting: 0, operationBytesWaiting: 0 })
  })

  test('reads and scans are rerouted too', async () => {
    const s = setUp()
    settle(s, 'a')
    const read = s.get('z')
    const scan = s.router.scan(
      { start: 'a', end: 'z', reverse: false, limit: 10, bytesMax: 1000, values: true, at: 0 },
      s.clock.now() + 1000,
    )
    s.clock.turn()
    const children = [range({ rangeId: 5, end: 'm', version: 2 }), range({ rangeId: 6, start: 'm', version: 2 })]
    for (const sent of s.calls.sent.splice(0)) sent.reply(refused('epoch-mismatch', 1, children))
    s.calls.script = (_node, request) => success(request)
    s.clock.turn()
    expect(read).toHaveLength(1)
    expect(await scan).toEqual({ entries: [], more: false, at: 77 })
    expect(s.calls.sent.map(({ request }) => `${request.kind} ${request.rangeId}`).sort()).toEqual([
      'read 6',
      'scan 5',
      'scan 6',
    ])
  })

  test('an epoch mismatch without newer descriptors backs off, and has the range looked up', () => {
    const s = setUp()
    settle(s, 'a')
    s.calls.script = () => refused('epoch-mismatch', 1, [range({ rangeId: 5, version: 1 })])
    const answers = s.put('a')
    s.clock.advance(2000)
    expect(s.calls.sent.length).toBeLessThan(20)
    expect(s.lost).toContain(5)
    s.clock.advance(3100)
    expect(codeOf(answers)).toBe('UNAVAILABLE')
  })

  const left = range({ rangeId: 5, end: 'm', version: 2 })
  const right = range({ rangeId: 6, start: 'm', version: 2 })
  test.each([
    ['left first', [left, right]],
    ['right first', [right, left]],
  ])('queued operations are rerouted in order and never sent to the old range: %s', (_name, news) => {
    const s = setUp({ requestOperationsMax: 2 })
    s.calls.script = () => refused('not-leader')
    const keys = ['a', 'z', 'b', 'y', 'c', 'x', 'd']
    const answers = [...keys.map((key) => s.put(key)), s.get('z')]
    s.clock.turn()
    s.calls.script = (_node, request) => success(request)
    s.calls.sent.length = 0
    s.router.learn(news)
    s.clock.advance(20)
    expect(answers.map(({ length }) => length)).toEqual(answers.map(() => 1))
    const writes = s.calls.sent.filter(({ request }) => request.kind === 'write')
    const keysIn = (rangeId: number): string[] =>
      writes.filter(({ request }) => request.rangeId === rangeId).flatMap(({ request }) => keysOf(request))
    expect([keysIn(5), keysIn(6)]).toEqual([
      ['a', 'b', 'c', 'd'],
      ['z', 'y', 'x'],
    ])
    expect(new Set(s.calls.sent.map(({ request }) => epochOf(request)))).toEqual(new Set([2]))
  })

  test('after a split, the new range is first tried on the old leader', () => {
    const s = setUp()
    settleOn(s, 2)
    s.router.learn([range({ rangeId: 5, end: 'm', version: 2 }), range({ rangeId: 6, start: 'm', version: 2 })])
    s.put('z')
    s.clock.turn()
    expect(nodesOf(s.calls.sent)).toEqual([2])
  })

  test('descriptors are learned even from a late refusal', () => {
    const s = setUp()
    s.put('a', 'v', s.clock.now() + 100)
    s.clock.advance(200)
    const children = [range({ rangeId: 5, end: 'm', version: 2 }), range({ rangeId: 6, start: 'm', version: 2 })]
    s.calls.last.reply(refused('epoch-mismatch', 1, children))
    expect([...s.router.descriptors()]).toEqual(children)
  })

  test('a merge reroutes the operations queued for the right range', () => {
    const s = setUp({}, halves)
    s.calls.script = () => refused('not-leader')
    const answers = [s.put('a'), s.put('z')]
    s.clock.turn()
    s.calls.script = (_node, request) => success(request)
    s.router.learn([range({ rangeId: 5, version: 2 })])
    s.clock.advance(20)
    expect(answers).toEqual([[1], [1]])
    expect(s.calls.last.request.rangeId).toBe(5)
  })

  test('a membership change reroutes nothing', () => {
    const s = setUp()
    settle(s, 'a')
    s.put('a')
    s.router.learn([range({ rangeId: 5, confVersion: 2 })])
    s.clock.turn()
    expect(s.calls.sent).toHaveLength(1)
    expect(s.router.leaderOf(5)).toBe(1)
  })

  test('a range that has left all its known nodes is reported as lost', async () => {
    const s = setUp()
    s.calls.script = (node, request) => (node === 4 ? success(request) : refused('no-range'))
    const answers = s.put('a')
    await s.clock.run(sleep(s.clock, 1_000))
    expect(new Set(nodesOf(s.calls.sent))).toEqual(new Set([1, 2, 3]))
    expect(s.lost).toContain(5)
    s.router.learn([range({ confVersion: 2, replicas: [{ replicaId: 54, nodeId: 4, type: 'voter' }] })])
    await s.clock.drain()
    expect(answers).toEqual([1])
  })

  test.each(['az', 'za'])('only a key without a known range is reported as missing: %s', (keys) => {
    const s = setUp({}, [])
    for (const key of keys) s.put(key)
    s.clock.turn()
    s.router.learn([range({ rangeId: 5, end: 'm' })])
    s.clock.advance(100)
    expect(s.missing.at(-1)).toBe('z')
    for (let i = 0; i < 10; i++) {
      s.router.learn([range({ rangeId: 5, end: 'm' })])
      s.clock.turn()
    }
    expect(s.missing.length).toBeLessThan(5)
  })

  test('a reverse scan looks up a key in the gap below its end', async () => {
    const s = setUp({}, [range({ rangeId: 5, end: 'c' }), range({ rangeId: 6, start: 'm' })])
    const plan = { start: 'a', end: 'm', reverse: true, limit: 1, bytesMax: 1_000, values: true, at: 0 }
    await expect(s.clock.run(s.router.scan(plan, s.clock.now() + 100))).rejects.toMatchObject({ code: 'UNAVAILABLE' })
    expect(s.missing[0]).toMatch(/^l/)
  })

  test('operations wait while their range is looked up', () => {
    const s = setUp({}, [range({ rangeId: 5, end: 'm' })])
    const early = s.put('z', 'v', s.clock.now() + 100)
    const late = [s.put('zz'), s.get('zz')]
    s.clock.advance(200)
    expect(codeOf(early)).toBe('UNAVAILABLE')
    expect(s.missing.length).toBeGreaterThan(1)
    expect(s.missing.length).toBeLessThan(6)
    s.calls.script = (_node, request) => success(request)
    s.router.learn([range({ rangeId: 6, start: 'm' })])
    s.clock.turn()
    expect(late.map(({ length }) => length)).toEqual([1, 1])
    expect(s.router.stats).toMatchObject({ operationsWaiting: 0, operationBytesWaiting: 0 })
  })
})

describe('scans', () => {
  const plan = { start: 'a', end: 'z', reverse: false, limit: 10, bytesMax: 1000, values: true, at: 0 }

  test('read all ranges at one open snapshot', async () => {
    const s = setUp({}, halves)
    s.calls.script = (_node, request) => success(request)
    const scan = s.router.scan(plan, s.clock.now() + 1000)
    s.clock.advance(10)
    expect(await scan).toEqual({ entries: [], more: false, at: 77 })
    expect(s.calls.sent.map(({ request }) => [request.rangeId, (request as ScanRequest).at])).toEqual([
      [5, 77],
      [6, 77],
    ])
    expect([s.snapshots.opened, s.snapshots.closed]).toEqual([[0], [[77, false]]])
  })

  test('continue at a given snapshot, and keep it while there are more entries', async () => {
    const s = setUp()
    const entries = [{ key: 'c', version: 1, value: Buffer.alloc(0) }]
    s.calls.script = () => ({ kind: 'scanned', entries, more: true })
    const scan = s.router.scan({ ...plan, limit: 1, at: 33 }, s.clock.now() + 1000)
    s.clock.advance(10)
    expect(await scan).toEqual({ entries, more: true, at: 33 })
    expect([s.snapshots.opened, s.snapshots.closed]).toEqual([[33], [[33, true]]])
  })

  test('use one snapshot for all prefixes, and keep it while any has more entries', async () => {
    const s = setUp()
    s.calls.script = (_node, request) => {
      const { start } = request as ScanRequest
      const entries = start.startsWith('q') ? [] : [{ key: `${start}x`, version: 1, value: Buffer.alloc(0) }]
      return { kind: 'scanned', entries, more: start.startsWith('p0') }
    }
    const merged = { ...plan, prefixes: ['p0', 'p1', 'q2'], start: 'b', end: null, limit: 1 }
    const scan = s.router.scanMerged(merged, s.clock.now() + 1000)
    expect(s.router.stats.operationsWaiting).toBe(1)
    s.clock.advance(100)
    expect(await scan).toMatchObject({ entries: [{ key: 'p0bx' }], more: true, at: 77 })
    expect(s.calls.sent.map(({ request }) => (request as ScanRequest).at)).toEqual([77, 77, 77])
    expect([s.snapshots.opened, s.snapshots.closed]).toEqual([[0], [[77, true]]])
    expect([s.router.stats.operationsWaiting, s.router.stats.scans]).toEqual([0, 1])
  })

  test('fail when the snapshot has expired', async () => {
    const s = setUp()
    s.calls.script = () => refused('snapshot-expired', 1)
    const scan = s.router.scan({ ...plan, at: 33 }, s.clock.now() + 1000)
    s.clock.advance(10)
    await expect(scan).rejects.toMatchObject({ code: 'SNAPSHOT_EXPIRED' })
    expect(s.snapshots.closed).toEqual([[33, false]])
    expect(s.router.stats.operationsWaiting).toBe(0)
  })

  test.each([-1, 1.5, Number.NaN])('refuse %d as a snapshot', async (at) => {
    const s = setUp()
    await expect(s.router.scan({ ...plan, at }, 1000)).rejects.toMatchObject({ code: 'BAD_REQUEST' })
  })
})

describe('snapshot reads', () => {
  test('share a request per snapshot, and do not wait for other snapshots', async () => {
    const s = setUp({ requestsInFlightMax: 1 }, halves)
    settle(s, 'a')
    const getAt = (key: string, at: number) => s.router.getAt(key, at, s.clock.now() + 5_000)
    const found = [getAt('a', 7), getAt('b', 7), getAt('a', 8)]
    const newest = s.get('a')
    s.clock.turn()
    const seen = s.calls.sent.map(({ request }) => [
      request.kind === 'read' ? request.at : request.kind,
      keysOf(request),
    ])
    expect(seen).toEqual([
      ['gets', ['a']],
      [7, ['a', 'b']],
      [8, ['a']],
    ])
    for (const { request, reply } of s.calls.sent) reply(values(request))
    expect(newest).toHaveLength(1)
    expect((await Promise.all(found)).map((one) => Buffer.from(one!.value).toString())).toEqual(['a', 'b', 'a'])
  })

  test('keep their snapshot when rerouted, and fail when it expires', async () => {
    const s = setUp({}, halves)
    settle(s, 'a')
    const found = s.router.getAt('b', 7, s.clock.now() + 5_000)
    s.clock.turn()
    s.router.learn([
      range({ rangeId: 5, end: 'b', version: 2 }),
      range({ rangeId: 9, start: 'b', end: 'm', version: 2 }),
    ])
    s.calls.last.reply(refused('epoch-mismatch', 1))
    s.calls.script = () => refused('snapshot-expired', 1)
    s.clock.advance(100)
    expect(s.calls.last.request).toMatchObject({ kind: 'read', rangeId: 9, at: 7, keys: ['b'] })
    await expect(found).rejects.toMatchObject({ code: 'SNAPSHOT_EXPIRED' })
    expect(s.router.stats.operationsWaiting).toBe(0)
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

describe('a flood of large reads', () => {
  const large = { version: 1, value: Buffer.alloc(4 << 20) }

  /** Reads at different snapshots share no request. */
  function flooded() {
    const s = setUp()
    settle(s, 'a')
    for (let at = 1; at <= 100; at++) void s.router.getAt('large', at, Infinity)
    s.clock.turn()
    const inFlight = s.calls.sent.splice(0)
    expect(inFlight).toHaveLength(32)
    return { s, inFlight }
  }

  test('does not hold up writes when the leader refuses a read', () => {
    const { s, inFlight } = flooded()
    inFlight[0]!.reply(refused('overloaded'))
    s.put('small')
    s.clock.turn()
    expect(s.calls.sent.map(({ request }) => request.kind)).toEqual(['write'])
    s.clock.advance(20)
    expect(s.calls.sent.map(({ request }) => request.kind)).toEqual(['write', 'read'])
  })

  test('gets no further slots when the leader refuses a write', () => {
    const { s } = flooded()
    const answers = s.put('small')
    s.clock.turn()
    s.calls.script = (_, request) => (request.kind === 'write' ? written(request) : undefined)
    s.calls.last.reply(refused('overloaded'))
    s.clock.advance(50)
    expect(answers).toEqual([1])
    expect(s.calls.sent).toHaveLength(2)
  })

  test('keeps few requests in flight once their size is known', () => {
    const { s, inFlight } = flooded()
    for (const { reply } of inFlight) reply({ kind: 'values', values: [large] })
    s.clock.turn()
    expect(s.calls.sent).toHaveLength(2)
  })

  test('looks for another leader if scans from before a pause fill the lane', () => {
    const s = setUp({ slowRequestsInFlightMax: 1 })
    settleOn(s, 2)
    const plan = { start: 'a', end: null, reverse: false, limit: 1, bytesMax: 1, values: true, at: 0 }
    for (let i = 0; i < 2; i++) void s.router.scan(plan, Infinity)
    s.clock.turn()
    s.put('small')
    s.clock.turn()
    s.calls.script = (_, request) => (request.kind === 'write' ? written(request) : undefined)
    s.calls.last.reply(refused('overloaded'))
    s.clock.advance(50)
    s.calls.script = (_, request) => (request.kind === 'read' ? refused('not-leader', 3) : undefined)
    s.clock.advance(5_000)
    expect(nodesOf(s.calls.sent.filter(({ request }) => request.kind === 'scan'))).toEqual([2, 3])
  })

  test('lets a get at a snapshot pass scans and the rest of a large read', () => {
    const s = setUp({ slowRequestsInFlightMax: 1 })
    settle(s, 'a')
    for (let i = 0; i < 10; i++) void s.router.getAt('large', 5, Infinity)
    s.clock.turn()
    const plan = { start: 'a', end: null, reverse: false, limit: 1, bytesMax: 1, values: true, at: 0 }
    for (let i = 0; i < 2; i++) void s.router.scan(plan, Infinity)
    s.clock.turn()
    void s.router.getAt('small', 6, Infinity)
    s.calls.sent[0]!.reply({ kind: 'values', values: [large] })
    s.clock.turn()
    expect(s.calls.sent.slice(1).map(({ request }) => request)).toMatchObject([
      { kind: 'scan' },
      { keys: ['small'], at: 6 },
      { keys: Array(9).fill('large'), at: 5 },
    ])
  })

  test.each(['its reply arrives', 'five seconds have passed'])(
    'keeps the slot of a read that has timed out, until %s',
    async (end) => {
      const s = setUp({ slowRequestsInFlightMax: 1 })
      settle(s, 'a')
      s.calls.script = (_, request) => (keysOf(request).length === 0 ? refused('not-leader', 1) : undefined)
      const sentKeys = () => s.calls.sent.flatMap(({ request }) => keysOf(request))
      const early = s.router.getAt('early', 1, s.clock.now() + 100)
      void s.router.getAt('late', 2, Infinity)
      s.clock.advance(200)
      await expect(early).rejects.toMatchObject({ code: 'UNAVAILABLE' })
      s.clock.advance(4_000)
      expect(sentKeys()).toEqual(['early'])
      if (end === 'its reply arrives') s.calls.sent[0]!.reply({ kind: 'values', values: [large] })
      s.clock.advance(end === 'its reply arrives' ? 0 : 1_000)
      expect(sentKeys()).toEqual(['early', 'late'])
      expect(s.router.stats).toMatchObject({ operationsWaiting: 0, operationBytesWaiting: 4 })
    },
  )

  test('shares no request with other gets, for as long as the value is large', () => {
    const s = setUp()
    settle(s, 'a')
    const readBoth = (value: typeof large | undefined) => {
      for (const key of ['large', 'small']) s.get(key)
      s.clock.turn()
      return s.calls.sent.splice(0).map(({ request, reply }) => {
        reply({ kind: 'values', values: keysOf(request).map((key) => (key === 'large' ? value : undefined)) })
        return keysOf(request)
      })
    }
    expect(readBoth(large)).toEqual([['large', 'small']])
    expect(readBoth(large)).toEqual([['small'], ['large']])
    expect(readBoth(undefined)).toEqual([['small'], ['large']])
    expect(readBoth(undefined)).toEqual([['large', 'small']])
  })

  test('is refused before it fills the router', () => {
    const s = setUp()
    settle(s, 'a')
    s.get('large')
    s.clock.turn()
    s.calls.last.reply({ kind: 'values', values: [large] })
    for (let i = 0; i < 3_000; i++) s.get('large')
    s.clock.advance(900)
    expect(s.router.admission.tryAdmit('large', 'read')).toMatchObject({ code: 'OVERLOADED' })
    expect(s.router.admission.tryAdmit('small', 'read')).toBeUndefined()
  })

  test('lets a later get pass', () => {
    const s = setUp({ requestsInFlightMax: 1 })
    settle(s, 'a')
    for (let i = 0; i < 10; i++) s.get('large')
    s.clock.turn()
    s.get('small')
    s.calls.last.reply({ kind: 'values', values: [large] })
    s.clock.turn()
    expect(keysOf(s.calls.sent[1]!.request)).toEqual(['small'])
  })
})
