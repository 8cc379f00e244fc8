import { CLIENT_IDS_FROM, FIRST_PROTOCOL, PROTOCOL_REHEARSAL, type Version } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { type DedupSessionId, type Descriptor, type TransactionStep, WriteBlockBuilder } from '@cordillera/ranges'
import { ContentionMeter } from '@cordillera/router'
import { type RangeReply, type RangeRequest, RpcEndpoint, type TimestampsRequest } from '@cordillera/rpc'
import * as v from 'valibot'
import { beforeEach, describe, expect, it } from 'vitest'
import { RANGES } from './client-messages.js'
import { ClientRequestHandler } from './client-request-handler.js'

const CLIENT = CLIENT_IDS_FROM + 1
const NEWEST: Version = 500
const read = { kind: 'read', rangeId: 2, epochVersion: 1, at: 0, byFollower: false, keys: ['a\x00k'] } as const
const timestamps: TimestampsRequest = {
  kind: 'timestamps',
  rangeId: 1,
  nodeId: 1,
  replicaId: 7,
  term: 9,
  count: 3,
  oldestSnapshot: 4,
  hasSnapshots: false,
}
const written: RangeReply = { kind: 'written', outcomes: [1] }

let executed: RangeRequest[]
let held: Version[]
let requests: ClientRequestHandler
beforeEach(() => {
  executed = []
  held = []
  const descriptors = Array.from({ length: 3 }, (_, i): Descriptor => {
    const [start, end] = [['', 'b', 'm'][i]!, ['b', 'm', null][i]!]
    return { rangeId: i + 1, start, end, epoch: { version: 1, confVersion: 1 }, replicas: [] }
  })
  requests = new ClientRequestHandler({
    protocol: FIRST_PROTOCOL,
    clock: new ManualClock(),
    replicas: {
      execute: (request, reply) => {
        executed.push(request)
        reply(written)
      },
    },
    router: {
      contention: new ContentionMeter(new ManualClock(), () => 2),
      descriptors: () => descriptors,
      leaderOf: (rangeId) => (rangeId === 2 ? 3 : 0),
    },
    snapshots: {
      open: (at, _deadlineMs, done) => {
        held.push(at)
        done(undefined, at === 0 ? NEWEST : at)
      },
      close: () => held.pop(),
    },
    rpc: new RpcEndpoint(1, { isUp: () => false, callRpc: () => expect.unreachable() }),
    welcome: () => ({
      clusterId: 'a',
      members: [{ nodeId: 1, incarnation: 1, peerAddress: 'a:1' }],
      nodeId: 1,
      hears: [],
    }),
  })
})

function ask(request: RangeRequest): RangeReply | undefined {
  let answer: RangeReply | undefined
  requests.onRangeRequest(CLIENT, request, (reply) => {
    answer = reply
  })
  return answer
}

function write(session: DedupSessionId, rangeId = 2, count = 1): RangeRequest {
  const block = new WriteBlockBuilder(1, session).put(1, 'a\x00k', Buffer.from('v')).take()
  return { kind: 'write', rangeId, count, block }
}

function deletions(count: number): RangeRequest {
  const builder = new WriteBlockBuilder(1, own)
  for (let i = 0; i < count; i++) builder.delete(i + 1, 'a\x00k')
  return { kind: 'write', rangeId: 2, count, block: builder.take() }
}

function transact(step: TransactionStep): RangeRequest {
  const block = new WriteBlockBuilder(1, own).put(1, 'a\x00k', Buffer.from('v')).transact(2, 'a\x00k', step).take()
  return { kind: 'write', rangeId: 2, count: 2, block }
}

const own = { nodeId: CLIENT, incarnation: 5 }
const transaction = { ...own, sequence: 3 }
const mutations = [{ kind: 'delete', key: 'a\x00k' }] as const
const withSystemKey = [...mutations, { kind: 'delete', key: '\x00oracle' }] as const
const lock = {
  step: 'lock',
  begunAfter: 0,
  transaction,
  primaryKey: 'a\x00k',
  mutations,
  secondaryKeys: ['b\x00k'],
} as const

describe('a client', () => {
  it('can read, and write in a client session', () => {
    const requests = [write(own), deletions(512), read, { ...read, keys: Array(512).fill('a\x00k') }]
    expect(requests.map(ask)).toEqual(Array(4).fill(written))
    expect(executed).toMatchObject(requests)
  })

  it("cannot use another client's session, or look up transactions", () => {
    expect(() => ask(write({ ...own, nodeId: CLIENT + 1 }))).toThrow("another client's session")
    expect(() => ask({ ...read, kind: 'outcome', primaryKey: 'a\x00k', transaction })).toThrow('only nodes')
  })

  it('cannot write a block of a protocol that the node has not reached', () => {
    const block = new WriteBlockBuilder(1, own, 64, PROTOCOL_REHEARSAL).delete(1, 'a\x00k').take()
    expect(ask({ kind: 'write', rangeId: 2, count: 1, block })).toMatchObject({ reason: 'not-ready' })
    expect(executed).toEqual([])
  })

  it('can send every step of its own transactions', () => {
    const ofTransaction = (['stage', 'commit', 'forget'] as const).map((step) => ({ step, transaction }))
    const resolve = { step: 'resolve', transaction, version: 9, keys: ['a\x00k'] } as const
    const abort = { step: 'abort', begunAfter: 3, transaction } as const
    const steps = [lock, abort, ...ofTransaction, resolve, { step: 'group', mutations }, { step: 'recall' }] as const
    for (const step of steps) expect(ask(transact(step))).toEqual(written)
  })

  it('has its reads marked, so that replicas do not trust their snapshots', () => {
    ask({ ...read, at: NEWEST + 1 })
    expect(executed).toEqual([{ ...read, at: NEWEST + 1, isFromClient: true }])
  })

  it('asks the oracle under its own id', () => {
    ask(timestamps)
    expect(executed).toEqual([{ ...timestamps, nodeId: CLIENT }])
  })

  it.each<[string, RangeRequest]>([
    ["a write in a node's session", write({ nodeId: 1, incarnation: 1 })],
    ['a write without a session', write({ nodeId: 0, incarnation: 0 })],
    ['a write with a wrong count', write({ nodeId: CLIENT, incarnation: 1 }, 2, 5)],
    ['a write to the system range', write({ nodeId: CLIENT, incarnation: 1 }, 1)],
    ['an empty write', deletions(0)],
    ['an oversized write', deletions(513)],
    [
      "a step of a node's transaction",
      transact({ step: 'abort', begunAfter: 0, transaction: { ...transaction, nodeId: 1 } }),
    ],
    [
      "a step of another session's transaction",
      transact({ step: 'commit', transaction: { ...transaction, incarnation: 6 } }),
    ],
    ['a primary key in the system range', transact({ ...lock, primaryKey: '\x00oracle' })],
    ['a secondary key in the system range', transact({ ...lock, secondaryKeys: ['b\x00k', '\x00oracle'] })],
    ['a batch with a key in the system range', transact({ step: 'group', mutations: withSystemKey })],
    ['a lock of a key in the system range', transact({ ...lock, mutations: withSystemKey })],
    ['an enlisted key in the system range', transact({ step: 'enlist', transaction, secondaryKeys: ['\x00oracle'] })],
    ['a malformed block', { kind: 'write', rangeId: 2, count: 1, block: Buffer.from('\x01noise') }],
    ['an oversized read', { ...read, keys: Array(513).fill('a\x00k') }],
    ['a read of the system range', { ...read, rangeId: 1 }],
    ['a read index request', { kind: 'index', rangeId: 2, at: 0 }],
    ['too many timestamps', { ...timestamps, count: 2 ** 40 }],
    ['a timestamp request to another range', { ...timestamps, rangeId: 2 }],
  ])('is disconnected for %s', (_what, request) => {
    expect(() => ask(request)).toThrow(expect.objectContaining({ code: 'CORRUPT' }))
    expect(executed).toEqual([])
  })

  it('can fetch ranges, addresses and a timestamp, but cannot make node calls', async () => {
    const ranges = v.parse(RANGES.reply, await requests.onRpc(CLIENT, 'ranges', 'c'))
    expect(ranges.map(({ descriptor, leader }) => [descriptor.rangeId, leader])).toEqual([
      [1, 0],
      [2, 3],
      [3, 0],
    ])
    expect(await requests.onRpc(CLIENT, 'timestamp', null)).toBe(NEWEST)
    expect(await requests.onRpc(CLIENT, 'welcome', null)).toMatchObject({ members: [{ nodeId: 1 }] })
    await expect(requests.onRpc(CLIENT, 'ranges', 7)).rejects.toMatchObject({ code: 'BAD_REQUEST' })
    await expect(requests.onRpc(CLIENT, 'driver', null)).rejects.toMatchObject({ code: 'NOT_FOUND' })
  })
})
