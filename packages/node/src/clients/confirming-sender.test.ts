import type { NodeId, RangeId } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { type ReplicaDescriptor, SYSTEM_RANGE_ID } from '@cordillera/ranges'
import {
  CLIENT_KEYS_MAX,
  DEFERRED,
  type RangeReply,
  type RangeRequest,
  REQUEST_GAP_MS,
  type ReplicaTerm,
} from '@cordillera/rpc'
import { beforeEach, describe, expect, it } from 'vitest'
import { CONFIRMED_RANGES_MAX, ConfirmingSender, PROBE_PAUSE_MS } from './confirming-sender.js'

const [LEADER, NEAR, FAR] = [1, 2, 3]
const TERM = 7
const TRIP_MS = 2
/** A replica's id differs from its node's, so that a test notices if the two are confused. */
const termAt = (node: NodeId, term = TERM): ReplicaTerm => ({ replicaId: 10 + node, term })

const reading = { rangeId: 2, epochVersion: 1, at: 0, byFollower: false }
const read = { kind: 'read', keys: ['k'], ...reading } as const
const scan = {
  kind: 'scan',
  start: '',
  end: null,
  reverse: false,
  limit: 1,
  bytesMax: 1,
  values: true,
  ...reading,
} as const
const report = { nodeId: 9, replicaId: 0, term: 0, count: 1, oldestSnapshot: 0, hasSnapshots: false }
const timestamps = { kind: 'timestamps', rangeId: SYSTEM_RANGE_ID, ...report } as const
const gets = (...rangeIds: RangeId[]) =>
  ({ kind: 'gets', rangeId: rangeIds[0]!, rangeIds, keys: rangeIds.map(String) }) as const
const found = { version: 1, value: Buffer.from('v') }
const VALUES: RangeReply = { kind: 'values', values: [found] }
const REFUSED: RangeReply = { kind: 'refused', reason: 'overloaded', leader: 0, descriptors: [] }

interface Sent {
  readonly node: NodeId
  readonly request: RangeRequest
  readonly reply: (reply: RangeReply | undefined) => void
}

let clock: ManualClock
let sender: ConfirmingSender
let sent: Sent[]
let replies: (RangeReply | undefined)[]
let moved: RangeId[]
let down: NodeId[]
let lagMs: number
let tripsMs: Record<NodeId, number>
let types: ReplicaDescriptor['type'][]

beforeEach(() => {
  clock = new ManualClock()
  sent = []
  replies = []
  moved = []
  down = []
  lagMs = 0
  tripsMs = { [NEAR]: 1 }
  types = ['voter', 'voter', 'voter']
  const replicas: Record<RangeId, ReplicaDescriptor[]> = {}
  const isUp = (node: NodeId) => !down.includes(node)
  sender = new ConfirmingSender({
    clock,
    links: { isUp, roundTripMs: (node) => tripsMs[node] ?? TRIP_MS, lagMsOf: () => lagMs },
    send: (node, request, reply) => isUp(node) && sent.push({ node, request, reply }) > 0,
    descriptorOf: (rangeId) => {
      replicas[rangeId] ??= types.map((type, i) => ({ type, nodeId: i + 1, replicaId: termAt(i + 1).replicaId }))
      return { rangeId, start: '', end: null, epoch: { version: 1, confVersion: 1 }, replicas: replicas[rangeId] }
    },
    onMoved: (rangeId) => moved.push(rangeId),
  })
})

/** Removes the oldest request to the node from `sent`. */
function take(node: NodeId): Sent {
  const index = sent.findIndex((one) => one.node === node)
  expect(index, `node ${node} has a request`).not.toBe(-1)
  return sent.splice(index, 1)[0]!
}

/** Returns what the leader receives. */
function send(request: RangeRequest = read, leader = LEADER): Sent {
  sender.send(leader, request, (reply) => replies.push(reply))
  clock.turn()
  return take(leader)
}

function answer(node: NodeId, peer = termAt(node)): void {
  const { request, reply } = take(node)
  if (request.kind !== 'terms') throw new Error(`a follower got a ${request.kind}`)
  reply({ kind: 'terms', peers: request.rangeIds.map(() => peer) })
}

/** A first request names no term, and teaches the sender what to expect. */
function learnTerms(request: RangeRequest = read): void {
  expect(send(request).request).toBe(request)
  while (sent.length > 0) answer(sent[0]!.node)
}

function expectSentAgain(): void {
  const again = take(LEADER)
  expect([replies, again.request]).toEqual([[], read])
  again.reply({ kind: 'values', values: [undefined] })
  expect(replies.splice(0)).toEqual([{ kind: 'values', values: [undefined] }])
}

describe("a leader's reply", () => {
  it.each([
    [read, { senderReplica: termAt(NEAR) }],
    [scan, { senderReplica: termAt(NEAR) }],
    [gets(2, 3, 2), { senderReplicas: Array(3).fill(termAt(NEAR)) }],
    [timestamps, termAt(NEAR)],
  ])("to $kind waits for the follower's answer", (request, named) => {
    learnTerms(request)
    const atLeader = send(request)
    expect(atLeader.request).toMatchObject({ ...request, ...named })
    atLeader.reply(VALUES)
    expect(replies).toEqual([])
    answer(NEAR)
    expect([replies, sent, clock.pendingTimers]).toEqual([[VALUES], [], 0])
  })

  it('is passed on at once if the follower has answered first', () => {
    learnTerms()
    const atLeader = send()
    answer(NEAR)
    atLeader.reply(VALUES)
    expect(replies).toEqual([VALUES])
  })

  it.each([REFUSED, undefined])('needs no confirmation if it has no data (%#)', (reply) => {
    learnTerms()
    send().reply(reply)
    expect(replies).toEqual([reply])
  })

  it.each([
    ['a later term', termAt(NEAR, TERM + 1)],
    ['an earlier term', termAt(NEAR, TERM - 1)],
    ['another replica id', { replicaId: 99, term: TERM }],
  ])('is dropped if the follower has %s', (_, peer) => {
    learnTerms()
    send().reply(VALUES)
    answer(NEAR, peer)
    expectSentAgain()
  })

  it('is checked against the term that its own request named', () => {
    learnTerms()
    send()
    send().reply(VALUES)
    answer(NEAR, termAt(NEAR, TERM + 1))
    answer(NEAR, termAt(NEAR, TERM + 1))
    expectSentAgain()
    expect(send().request).toMatchObject({ senderReplica: termAt(NEAR, TERM + 1) })
  })

  it('is not confirmed by a question that left before its read began', () => {
    learnTerms()
    send()
    send().reply(VALUES)
    answer(NEAR)
    expect(replies).toEqual([])
    answer(NEAR)
    expect(replies).toEqual([VALUES])
  })

  it.each([2, 3])('to gets loses the values of range %i if only the other is confirmed', (refuted) => {
    const request = gets(2, 3, 2)
    learnTerms(request)
    send(request).reply({ kind: 'values', values: [found, found, found] })
    take(NEAR).reply({ kind: 'terms', peers: [2, 3].map((id) => termAt(NEAR, id === refuted ? TERM + 1 : TERM)) })
    const values = request.rangeIds.map((id) => (id === refuted ? DEFERRED : found))
    expect([replies, sent]).toEqual([[{ kind: 'values', values }], []])
  })

  it('counts as lost if the request cannot be sent again', () => {
    learnTerms()
    send().reply(VALUES)
    down = [LEADER]
    answer(NEAR, termAt(NEAR, TERM + 1))
    expect(replies).toEqual([undefined])
  })
})

describe('a follower', () => {
  function waitInVain(): void {
    clock.advance(TRIP_MS + REQUEST_GAP_MS)
    answer(NEAR)
  }

  it.each([
    ['is slow', waitInVain, []],
    ['dies', () => take(NEAR).reply(undefined), []],
    ['refuses', () => take(NEAR).reply(REFUSED), []],
    ['was removed', () => answer(NEAR, { replicaId: 0, term: 0 }), [2]],
  ])('that %s delays one read, and then the other is asked', (_, fail, lookedUp) => {
    learnTerms()
    const atLeader = send()
    // The leader's own work must not prolong the wait for the follower.
    clock.advance(100)
    atLeader.reply(VALUES)
    fail()
    expectSentAgain()
    send().reply(VALUES)
    answer(FAR)
    expect([replies, sent, moved]).toEqual([[VALUES], [], lookedUp])
  })

  it.each<[string, string, RangeReply, NodeId]>([
    ['refuses', 'is not', REFUSED, FAR],
    ['lacks one replica', 'is still', { kind: 'terms', peers: [{ replicaId: 0, term: 0 }] }, NEAR],
  ])('whose node %s %s asked about other ranges', (_fault, _verb, reply, asked) => {
    learnTerms(gets(2, 3))
    send()
    take(NEAR).reply(reply)
    expect(send({ ...read, rangeId: 3 }).request).toMatchObject({ senderReplica: termAt(asked) })
  })

  it('is avoided until it answers a probe in time', () => {
    learnTerms()
    send().reply(VALUES)
    waitInVain()
    expectSentAgain()
    for (const probeMs of [100, 1]) {
      clock.advance(PROBE_PAUSE_MS)
      for (let i = 0; i < 2; i++) expect(send().request).toMatchObject({ senderReplica: termAt(FAR) })
      expect(sent.filter(({ node }) => node === NEAR)).toHaveLength(1)
      clock.advance(probeMs)
      answer(NEAR)
    }
    expect(send().request).toMatchObject({ senderReplica: termAt(NEAR) })
  })

  it('is not blamed if a busy client reads its answer just after the timer', () => {
    learnTerms()
    send().reply(VALUES)
    clock.step()
    answer(NEAR)
    clock.turn()
    expect([replies, sent]).toEqual([[VALUES], []])
  })

  it('is asked instead of a nearer learner', () => {
    types = ['voter', 'learner', 'voter', 'voter']
    learnTerms()
    expect(send().request).toMatchObject({ senderReplica: termAt(FAR) })
  })

  it("gets a turn's questions in as few requests as its node accepts", () => {
    learnTerms()
    for (let i = 0; i <= CLIENT_KEYS_MAX; i++) {
      sender.send(LEADER, read, (reply) => replies.push(reply))
      take(LEADER).reply(VALUES)
    }
    clock.turn()
    expect(sent.map(({ request }) => request.kind === 'terms' && request.rangeIds.length)).toEqual([CLIENT_KEYS_MAX, 1])
    answer(NEAR)
    answer(NEAR)
    expect(replies).toHaveLength(CLIENT_KEYS_MAX + 1)
  })
})

it('a client that has cached a joint configuration still asks a follower', () => {
  types.splice(2, 1, 'outgoing', 'incoming')
  learnTerms()
  send()
  expect(take(NEAR).request).toMatchObject({ kind: 'terms' })
})

describe('the leader runs its own round', () => {
  it('if a request covers many ranges', () => {
    const rangeIds = Array.from({ length: CONFIRMED_RANGES_MAX + 1 }, (_, i) => 2 + i)
    send(gets(...rangeIds))
    expect(sent).toEqual([])
    send(gets(...rangeIds.slice(1), ...rangeIds.slice(1)))
    expect(take(NEAR).request).toMatchObject({ kind: 'terms', rangeIds: rangeIds.slice(1) })
  })

  it.each<[string, () => unknown]>([
    ['it has five voters', () => types.push('voter', 'voter')],
    ['it is getting a fourth voter', () => types.push('incoming')],
    [
      'it is busy',
      () => {
        lagMs = REQUEST_GAP_MS
      },
    ],
    ['the client has no link to a follower', () => down.push(NEAR, FAR)],
    ['its followers are far from the client', () => Object.assign(tripsMs, { [NEAR]: 50, [FAR]: 50 })],
  ])('if %s', (_, arrange) => {
    arrange()
    learnTerms()
    const atLeader = send()
    atLeader.reply(VALUES)
    expect([atLeader.request, replies, sent]).toEqual([read, [VALUES], []])
  })

  it('if it is new, or the term of one range is unknown', () => {
    learnTerms()
    expect(send(gets(2, 3)).request).toEqual(gets(2, 3))
    sent = []
    expect(send(read, FAR).request).toBe(read)
  })
})

it.each<[string, RangeRequest]>([
  ['a write', { kind: 'write', rangeId: 2, count: 1, block: Buffer.from('block') }],
  ['a read that a follower may serve', { ...read, byFollower: true }],
  ['a background scan', { ...scan, isBackground: true }],
])('%s is sent as it is', (_, request) => {
  learnTerms()
  expect([send(request).request, sent]).toEqual([request, []])
})
