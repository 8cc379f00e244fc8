import type { ScanRequest } from '@cordillera/rpc'
import { describe, expect, test } from 'vitest'
import { keysOf, range, refused, setUp, success, values, written } from './testing/recorded-calls.js'
import { halves, nodesOf, settle, settleOn } from './testing/settled-leaders.js'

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
