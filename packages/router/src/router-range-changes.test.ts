import { sleep } from '@cordillera/base'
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
  written,
} from './testing/recorded-calls.js'
import { halves, nodesOf, settle, settleOn } from './testing/settled-leaders.js'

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
