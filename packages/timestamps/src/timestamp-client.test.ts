import {
  CLIENT_IDS_FROM,
  type NodeId,
  ORACLE_REPORT_INTERVAL_MS,
  SeededRandom,
  SILENT_LEADER_MS,
  SILENT_ORACLE_MS,
  type Version,
} from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { type Descriptor, SafePoint, SYSTEM_SPAN } from '@cordillera/ranges'
import {
  RangeDirectory,
  type RangeReply,
  type RangeRequest,
  type RangeSender,
  type RefusedReply,
} from '@cordillera/rpc'
import { describe, expect, it } from 'vitest'
import { IDLE_MS } from './read-snapshot-tracker.js'
import { BUSY_INTERVAL_MS, BUSY_TURNS_MAX, TimestampClient } from './timestamp-client.js'
import { CLIENT_TIMESTAMPS_MAX } from './timestamp-oracle.js'
import type { TimestampClaim } from './timestamp-source.js'

function systemRange(nodes: number[], version = 1): Descriptor {
  const replicas = nodes.map((nodeId) => ({ nodeId, replicaId: nodeId, type: 'voter' as const }))
  return { rangeId: 1, ...SYSTEM_SPAN, epoch: { version, confVersion: 1 }, replicas }
}

function refused(reason: RefusedReply['reason'], leader = 0, descriptors: Descriptor[] = []): RefusedReply {
  return { kind: 'refused', reason, leader, descriptors }
}

/** A client on node 1 whose requests the test answers. */
function setUp(
  descriptors = [systemRange([1, 2, 3])],
  { self = 1, roundTripMs = 0, arrivals = (): number => 0, issueAlone = (): Version => 0 } = {},
) {
  const clock = new ManualClock()
  const requests: {
    node: NodeId
    request: RangeRequest
    reply: (reply: RangeReply | undefined) => void
    answer: (first: Version, safePoint?: Version) => void
  }[] = []
  const safePoints: Version[] = []
  const silences: number[] = []
  const lookups = new Set<string>()
  const down = new Set<NodeId>()
  const rangeSender: RangeSender = {
    self,
    roundTripMs: () => roundTripMs,
    isUp: (node) => !down.has(node),
    send: (node, request, reply) => {
      if (down.has(node)) return false
      requests.push({
        node,
        request,
        reply,
        answer: (first, safePoint = 0) => reply({ kind: 'timestamps', first, safePoint: SafePoint.of(safePoint) }),
      })
      return true
    },
  }
  const ranges = new RangeDirectory({
    rangeSender,
    clock,
    random: new SeededRandom(1),
    onMissing: () => lookups.add('missing'),
    onLost: () => lookups.add('lost'),
  })
  ranges.learn(descriptors)
  const client = new TimestampClient({
    ranges,
    clock,
    arrivals,
    issueAlone,
    systemReplica: () => ({ replicaId: 1, term: 4 }),
    onSafePoint: (safePoint) => safePoints.push(safePoint.highest),
    onSilent: () => silences.push(clock.now()),
  })
  /** Runs the clock until the request with this index has been sent. */
  const sent = (index: number) => {
    for (let steps = 0; steps < 1000 && requests.length <= index; steps++) clock.step()
    return requests[index]!
  }
  const waiter = (count: number) => {
    const got: Version[] = []
    const seen = { got, asked: 0, released: 0, claim: (): TimestampClaim | undefined => undefined }
    seen.claim = () => {
      seen.asked++
      return {
        count,
        grant: (first) => void got.push(first),
        release: () => {
          seen.released++
        },
      }
    }
    return seen
  }
  const pass = async (ms: number): Promise<void> => {
    let isOver = false
    clock.after(ms, () => {
      isOver = true
    })
    while (!isOver) await clock.next()
  }
  return {
    clock,
    client,
    snapshots: client.snapshots,
    ranges,
    down,
    lookups,
    sent,
    requests,
    safePoints,
    silences,
    waiter,
    pass,
  }
}

describe('the timestamp client', () => {
  it('keeps one request in flight, and batches later waiters into the next', () => {
    const s = setUp()
    const [a, b, c, d] = [s.waiter(2), s.waiter(3), s.waiter(1), s.waiter(4)]
    s.client.request(a)
    s.client.request(b)
    expect([a.asked, b.asked]).toEqual([0, 0])
    expect(s.sent(0).request).toMatchObject({ term: 4, count: 5 })
    s.client.request(c)
    s.client.request(d)
    s.clock.step()
    expect(s.requests).toHaveLength(1)
    s.sent(0).answer(10)
    expect([a.got, b.got, c.got]).toEqual([[10], [12], []])
    expect(s.sent(1).request).toMatchObject({ count: 5 })
    s.sent(1).answer(20)
    expect([c.got, d.got]).toEqual([[20], [21]])
    expect(s.client.newestKnown).toBe(24)
  })

  it('grants nothing to a waiter that arrived after the request was sent', () => {
    const s = setUp()
    const [early, late] = [s.waiter(1), s.waiter(1)]
    s.client.request(early)
    s.sent(0)
    s.client.request(late)
    s.sent(0).answer(10)
    expect([early.got, late.asked, late.got]).toEqual([[10], 0, []])
    s.sent(1).answer(20)
    expect(late.got).toEqual([20])
  })

  it('makes new claims when it gives up on a silent leader, and ignores the late reply', () => {
    const s = setUp()
    const [early, late] = [s.waiter(1), s.waiter(1)]
    s.client.request(early)
    s.sent(0)
    s.client.request(late)
    expect(s.sent(1)).toMatchObject({ node: 2, request: { count: 2 } })
    expect(s.clock.now()).toBeGreaterThanOrEqual(SILENT_LEADER_MS)
    s.sent(0).answer(5)
    s.sent(1).answer(10)
    expect([early.asked, early.released, early.got, late.got]).toEqual([2, 1, [10], [11]])
  })

  it('waits longer after each silence, so that a slow oracle can answer in time', () => {
    const s = setUp()
    const waiter = s.waiter(1)
    s.client.request(waiter)
    const third = s.sent(2)
    s.clock.advance(3 * SILENT_LEADER_MS)
    third.answer(10)
    expect(waiter.got).toEqual([10])
  })

  it.each<[string, RangeReply | undefined, NodeId]>([
    ['a lost connection', undefined, 2],
    ['a reply of the wrong kind', { kind: 'values', values: [] }, 2],
    ['a refusal by an oracle that is not ready', refused('not-ready', 1), 1],
  ])('backs off and retries after %s', (_name, reply, node) => {
    const s = setUp()
    const waiter = s.waiter(1)
    s.client.request(waiter)
    s.sent(0).reply(reply)
    s.sent(1).answer(5)
    expect([s.sent(1).node, waiter.released, waiter.got]).toEqual([node, 1, [5]])
    expect(s.clock.now()).toBeGreaterThan(0)
  })

  it('follows a hint at once and shares what it learns', () => {
    const s = setUp()
    const moved = systemRange([3, 4, 5], 2)
    s.client.request(s.waiter(1))
    s.sent(0).reply(refused('not-leader', 4, [moved]))
    s.sent(1).answer(5)
    expect([s.clock.now(), s.ranges.leaderOf(1), s.ranges.cache.get(1)]).toEqual([0, 4, moved])
  })

  it("does not wait for the router's probe, which may be a write that needs a timestamp", () => {
    const s = setUp()
    const leader = s.ranges.tracker(1)
    leader.onSending(3)
    s.client.request(s.waiter(1))
    expect([s.sent(0)?.node, s.clock.now()]).toEqual([3, 0])
    s.sent(0).answer(5)
    expect(leader.settledNode).toBe(3)
  })

  it('looks for a system range that is unknown, unreachable or gone', async () => {
    const s = setUp([])
    s.client.request(s.waiter(1))
    await s.pass(100)
    s.down.add(2)
    s.ranges.learn([systemRange([2])])
    await s.pass(100)
    expect([...s.lookups]).toEqual(['missing', 'lost'])
    s.lookups.clear()
    s.ranges.learn([systemRange([3], 2)])
    s.sent(0).reply(refused('no-range'))
    expect([s.sent(0).node, ...s.lookups]).toEqual([3, 'lost'])
  })

  it('grants and sends nothing once it is closed', () => {
    const s = setUp()
    const waiter = s.waiter(1)
    s.client.request(waiter)
    s.sent(0)
    s.client.close()
    s.sent(0).answer(5)
    s.client.request(waiter)
    expect([waiter.got, s.clock.step()]).toEqual([[], false])
  })

  it('refreshes the safe point periodically', async () => {
    const s = setUp()
    s.client.start(7)
    s.sent(0).answer(8, 3)
    await s.pass(ORACLE_REPORT_INTERVAL_MS - 1)
    expect(s.requests.length).toBe(1)
    await s.pass(2)
    expect(s.sent(1).request).toMatchObject({
      replicaId: 1,
      term: 4,
      count: 0,
      oldestSnapshot: 8,
      hasSnapshots: false,
    })
    s.sent(1).answer(8, 6)
    expect(s.safePoints).toEqual([3, 6])
    s.client.close()
  })

  it('reports once more at once if a refresh brings a newer time', async () => {
    const s = setUp()
    s.client.start(7)
    s.sent(0).answer(500)
    await s.pass(1)
    expect(s.requests[1]?.request).toMatchObject({ count: 0, oldestSnapshot: 500 })
    s.sent(1).answer(600)
    await s.pass(ORACLE_REPORT_INTERVAL_MS - 2)
    expect(s.requests.length).toBe(2)
    s.client.close()
  })
})

describe('with a distant oracle', () => {
  /** Three waiters have a request in flight each. */
  function withThreeInFlight(roundTripMs = 100) {
    const s = setUp(undefined, { roundTripMs })
    s.client.request(s.waiter(1))
    s.sent(0).answer(1)
    const waiters = [s.waiter(1), s.waiter(2), s.waiter(3)]
    const sentAtMs = waiters.map((waiter, i) => {
      s.client.request(waiter)
      s.sent(i + 1)
      return s.clock.now()
    })
    return { ...s, sentAtMs, waiters, got: () => waiters.map(({ got }) => got) }
  }

  it('requests follow each other at a fixed pace, up to a limit', async () => {
    const s = withThreeInFlight(5)
    expect(s.sentAtMs).toEqual([0, 0, 5])
    for (let i = 0; i < 5; i++) {
      s.client.request(s.waiter(1))
      await s.pass(10)
    }
    expect(s.requests).toHaveLength(5)
  })

  it('each waiter gets the reply to its own request, in order', () => {
    const s = withThreeInFlight()
    s.sent(2).answer(20)
    expect(s.got()).toEqual([[], [], []])
    s.sent(1).answer(30)
    expect(s.got()).toEqual([[30], [20], []])
    s.sent(3).answer(40)
    expect(s.got()).toEqual([[30], [20], [40]])
  })

  it('one failure abandons all requests, and their waiters share the retry', () => {
    const s = withThreeInFlight()
    s.sent(3).answer(30)
    s.sent(2).reply(refused('not-leader', 2))
    s.sent(1).answer(10)
    expect(s.sent(4)).toMatchObject({ node: 2, request: { count: 6 } })
    s.sent(4).answer(50)
    expect(s.got()).toEqual([[50], [51], [53]])
    expect(s.waiters.map(({ released }) => released)).toEqual([1, 1, 1])
  })

  it('the last report waits for all earlier ones', async () => {
    const s = withThreeInFlight()
    void s.client.leave()
    await s.pass(100)
    expect(s.requests).toHaveLength(4)
    for (const i of [1, 2, 3]) s.sent(i).answer(10 * i)
    expect(s.sent(4).request).toMatchObject({ oldestSnapshot: Number.MAX_SAFE_INTEGER })
  })
})

it.each([
  ['an idle node asks in the same turn', 0, 1, 1],
  ['a busy node asks in the first turn without new work', 2, 1, 3],
  ['a node that stays busy asks after a few turns', 100, 1, 1 + BUSY_TURNS_MAX],
  ['a busy node asks at once if its last request is old', 100, BUSY_INTERVAL_MS, 1],
])('%s', async (_, busyTurns, pauseMs, count) => {
  let turns = 0
  const s = setUp(undefined, { arrivals: () => Math.min(turns, busyTurns) })
  s.client.request(s.waiter(1))
  s.sent(0).answer(1)
  await s.pass(pauseMs)
  const turn = (): void => {
    turns++
    s.client.request(s.waiter(1))
    s.clock.defer(turn)
  }
  s.clock.defer(turn)
  s.client.request(s.waiter(0))
  expect(s.sent(1).request).toMatchObject({ count })
  expect(s.clock.now()).toBe(pauseMs)
})

it('a connect() client spreads many snapshots over several requests', () => {
  const s = setUp(undefined, { self: CLIENT_IDS_FROM })
  for (let i = 0; i < CLIENT_TIMESTAMPS_MAX + 5; i++) s.client.request(s.waiter(1))
  expect(s.sent(0).request).toMatchObject({ count: CLIENT_TIMESTAMPS_MAX })
  s.sent(0).answer(1)
  expect(s.sent(1).request).toMatchObject({ count: 5 })
})

it('the first report is above the timestamp that the client started with', () => {
  const s = setUp()
  s.client.start(700)
  expect(s.sent(0).request).toMatchObject({ count: 0, oldestSnapshot: 701 })
  s.client.close()
})

it('a timestamp client reports when the oracle falls silent and when it answers again', async () => {
  const s = setUp()
  s.client.start()
  s.sent(0).answer(10)
  await s.pass(ORACLE_REPORT_INTERVAL_MS)
  s.sent(1)
  await s.pass(SILENT_ORACLE_MS - ORACLE_REPORT_INTERVAL_MS)
  expect([s.client.isSilent, s.silences]).toEqual([false, []])
  await s.pass(2 * ORACLE_REPORT_INTERVAL_MS)
  expect(s.client.isSilent).toBe(true)
  expect(s.silences.length).toBeGreaterThan(0)
  s.sent(s.requests.length).answer(20)
  expect(s.client.isSilent).toBe(false)
  s.client.close()
})

describe('snapshots', () => {
  const open = (s: ReturnType<typeof setUp>, at: Version, deadlineMs = 1_000) => {
    const answers: unknown[] = []
    s.snapshots.open(at, s.clock.now() + deadlineMs, (error, opened) => answers.push(error?.code ?? opened))
    return answers
  }
  const oldest = async (s: ReturnType<typeof setUp>): Promise<Version> => {
    await s.pass(1_000)
    return s.snapshots.report().oldestSnapshot
  }

  it('are fresh timestamps, and reported as long as they are open or may be opened again', async () => {
    const s = setUp()
    const opened = open(s, 0)
    expect(s.sent(0).request).toMatchObject({ count: 1, hasSnapshots: true })
    s.sent(0).answer(50)
    expect(opened).toEqual([50])
    s.client.request(s.waiter(1))
    s.sent(1).answer(90)
    expect(await oldest(s)).toBe(50)
    s.snapshots.close(50, true)
    expect(await oldest(s)).toBe(50)
    expect(s.snapshots.report()).toMatchObject({ hasSnapshots: true })
    await s.pass(IDLE_MS - 10_000)
    expect(open(s, 50)).toEqual([50])
    s.snapshots.close(50, true)
    await s.pass(IDLE_MS - 10_000)
    expect(await oldest(s)).toBe(50)
    await s.pass(10_000)
    expect(await oldest(s)).toBe(91)
    expect(s.snapshots.size).toBe(0)
    expect(s.snapshots.report()).toMatchObject({ hasSnapshots: false })
  })

  it('hold only their spans, which every report covers until they close or have been idle', async () => {
    const s = setUp()
    const [first, second] = [[{ start: 'a', end: 'b' }], [{ start: 'c', end: 'd' }]]
    const held = (): Version[] => {
      const { oldestSnapshot, holds = SafePoint.UNHELD } = s.snapshots.report()
      return ['a', 'b', 'c'].map((key) => Math.min(oldestSnapshot, holds.at(key)))
    }
    s.snapshots.open(0, 1_000, () => {}, first)
    s.sent(0).answer(50)
    expect(held()).toEqual([50, 50, 50])
    await s.pass(1_000)
    expect(held()).toEqual([50, 51, 51])
    s.snapshots.open(30, 2_000, () => {}, second)
    expect(held()).toEqual([50, 51, 30])
    s.snapshots.close(30, true, second)
    s.snapshots.close(50, false, first)
    await s.pass(IDLE_MS - 2_000)
    expect(held()).toEqual([51, 51, 30])
    await s.pass(4_000)
    expect(s.snapshots.report()).toEqual({ oldestSnapshot: 51, holds: undefined, hasSnapshots: false })
  })

  it('are not visited again while they stay open, and each holds its version until it closes', async () => {
    const s = setUp()
    let visits = 0
    const watched = () => ({
      get start() {
        visits++
        return 'a'
      },
      end: 'b',
    })
    const all = Array.from({ length: 3_000 }, () => [watched()])
    for (const [i, spans] of all.entries()) {
      s.snapshots.openShared(s.clock.now() + 1_000, () => {}, spans)
      s.sent(i).answer(100 + i)
    }
    const held = async (): Promise<Version | undefined> => {
      await s.pass(1_000)
      return s.snapshots.report().holds?.at('a')
    }
    expect(await held()).toBe(100)
    visits = 0
    expect([await held(), visits]).toEqual([100, 0])
    for (let i = 0; i < 2_000; i++) s.snapshots.close(100 + i, false, all[i])
    expect(await held()).toBe(2_100)
    for (let i = 2_000; i < all.length; i++) s.snapshots.close(100 + i, false, all[i])
    expect([await held(), s.snapshots.size]).toEqual([undefined, 0])
  })

  it('stay open for a cursor although another scan at that timestamp ends later', async () => {
    const s = setUp()
    open(s, 0)
    s.sent(0).answer(50)
    open(s, 50)
    s.snapshots.close(50, true)
    s.snapshots.close(50, false)
    expect(await oldest(s)).toBe(50)
  })

  const openShared = (s: ReturnType<typeof setUp>, deadlineMs = 1_000) => {
    const answers: unknown[] = []
    s.snapshots.openShared(s.clock.now() + deadlineMs, (error, opened) => answers.push(error?.code ?? opened))
    return answers
  }

  it('share a timestamp only if they ask for that, and keep it until the last one closes', async () => {
    const s = setUp()
    const opened = [openShared(s), open(s, 0), openShared(s), open(s, 0)]
    expect(s.sent(0).request).toMatchObject({ count: 3 })
    s.sent(0).answer(50)
    expect(opened.flat()).toEqual([50, 51, 50, 52])
    s.snapshots.close(50, false)
    expect(await oldest(s)).toBe(50)
    s.snapshots.close(50, false)
    expect(await oldest(s)).toBe(51)
  })

  it('never share the reply to a request that was sent before they began', () => {
    const s = setUp()
    const first = openShared(s)
    s.sent(0)
    const second = openShared(s)
    s.sent(0).reply(undefined)
    s.sent(1)
    const third = openShared(s)
    s.sent(1).answer(50)
    expect([first, second, third]).toEqual([[50], [51], []])
    s.sent(2).answer(60)
    expect(third).toEqual([60])
  })

  it('keep their own deadlines while they share a request', async () => {
    const s = setUp()
    const opened = [openShared(s, 10), openShared(s)]
    await s.pass(20)
    s.sent(0).answer(50)
    expect(opened.flat()).toEqual(['UNAVAILABLE', 50])
    s.snapshots.close(50, false)
    expect(s.snapshots.size).toBe(0)
  })

  it('are reference counted', async () => {
    const s = setUp()
    s.client.request(s.waiter(1))
    s.sent(0).answer(90)
    for (let i = 0; i < 3; i++) expect(open(s, 70)).toEqual([70])
    s.snapshots.close(70, false)
    s.snapshots.close(70, false)
    expect(await oldest(s)).toBe(70)
    s.snapshots.close(70, false)
    expect(await oldest(s)).toBe(91)
  })

  it('from other nodes are accepted unless they are in the future', () => {
    const s = setUp()
    const [known, future] = [open(s, 200), open(s, 202)]
    s.sent(0).answer(201)
    expect(known).toEqual([200])
    expect(future).toEqual(['BAD_REQUEST'])
  })

  it('fail to open if the oracle does not answer in time', async () => {
    const s = setUp()
    const answers = open(s, 0)
    await s.pass(1_100)
    expect(answers).toEqual(['UNAVAILABLE'])
    expect(s.sent(1).request).toMatchObject({ count: 0 })
    s.sent(1).answer(9)
    expect(s.snapshots.size).toBe(0)
    expect(s.snapshots.report()).toMatchObject({ hasSnapshots: false })
  })
})

it('a timestamp of the local oracle never overtakes a request in flight', () => {
  const { client, sent } = setUp([systemRange([1])], { issueAlone: () => 50 })
  client.request({ claim: () => ({ count: 1, grant: () => {}, release: () => {} }) })
  const request = sent(0)
  expect(client.tryIssue(2)).toBe(0)
  request.answer(10)
  expect([client.tryIssue(2), client.newestKnown]).toEqual([50, 51])
})

it('soon reports the timestamps that it has issued without a request, and then falls silent', async () => {
  const { client, clock, requests, sent, pass } = setUp(undefined, { issueAlone: () => 50 })
  client.tryIssue(2)
  expect(sent(0).request).toMatchObject({ count: 0, oldestSnapshot: 52 })
  expect(clock.now()).toBeLessThan(ORACLE_REPORT_INTERVAL_MS / 10)
  sent(0).answer(52)
  await pass(ORACLE_REPORT_INTERVAL_MS)
  expect(requests).toHaveLength(1)
})
