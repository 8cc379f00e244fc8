import { sleep } from '@cordillera/base'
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
import { isCheck, nodesOf, settle, settleOn } from './testing/settled-leaders.js'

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
