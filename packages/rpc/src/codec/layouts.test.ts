import { CordilleraError, PROTOCOL_REHEARSAL, PROTOCOLS, Protocol } from '@cordillera/base'
import { type Message, sealEntry } from '@cordillera/raft-core'
import { type Descriptor, SafePoint } from '@cordillera/ranges'
import { expect, it } from 'vitest'
import { DEFERRED, type RangeReply, type RangeRequest } from '../range-request.js'
import type { SnapshotMessage } from '../snapshot-message.js'
import { framesOf, RecordingSink, recordsOf } from '../testing/frames.js'
import type { FrameSendBuffer } from './frame-send-buffer.js'
import { writeMessage } from './raft-codec.js'
import { type ReplyShape, writeReply } from './range-reply-codec.js'
import { writeRequest } from './range-request-codec.js'
import { EMPTY_HEAD, RecordKind } from './record.js'
import { encodeBody } from './rpc-body.js'
import { writeRpcError, writeRpcReply, writeRpcRequest } from './rpc-codec.js'
import { writeSnapshotMessage } from './snapshot-codec.js'

// Encodes samples in every protocol, and compares them with the bytes in `layouts/`. A difference
// in a released protocol means that a gate is missing. See "Changing a layout" in the README.

const to = { from: 1, to: 300, term: 70_000 }
const committed = { commitIndex: 6, commitTerm: 7 }
const messages: Message[] = [
  { kind: 'vote-request', ...to, pre: true, lastIndex: 5, lastTerm: 4, ...committed, transfer: false },
  { kind: 'vote-request', ...to, pre: false, lastIndex: 5, lastTerm: 4, ...committed, transfer: true },
  { kind: 'vote-reply', ...to, ...committed, pre: true, granted: false },
  { kind: 'vote-reply', ...to, ...committed, pre: false, granted: true },
  {
    kind: 'append-request',
    ...to,
    prevIndex: 2 ** 33,
    prevTerm: 69_999,
    commitIndex: 3,
    entries: [sealEntry(70_000, 2 ** 33 + 1, 0, Buffer.alloc(20)), sealEntry(70_000, 2 ** 33 + 2, 1, Buffer.alloc(18))],
  },
  { kind: 'append-reply', ...to, accepted: true, index: 8, hintIndex: 9, hintTerm: 10 },
  { kind: 'heartbeat', ...to, commitIndex: 11, quiesce: true },
  { kind: 'heartbeat-reply', ...to },
  { kind: 'timeout-now', ...to },
  { kind: 'snapshot-request', ...to, lastIndex: 9 },
]
const requests: RangeRequest[] = [
  { kind: 'write', rangeId: 7, count: 2, block: Buffer.from('block') },
  {
    kind: 'write',
    rangeId: 7,
    count: 1,
    block: Buffer.from('block'),
    piggyback: { replicaId: 9, term: 70_000, first: 2 ** 41 },
  },
  { kind: 'read', rangeId: 7, epochVersion: 3, at: 2 ** 40, byFollower: true, keys: ['', 'key\xff'] },
  { kind: 'read', rangeId: 7, epochVersion: 3, at: 0, byFollower: true, keys: ['key'], staleMs: 5_000 },
  { kind: 'gets', rangeId: 7, keys: ['key', ''], rangeIds: [7, 300] },
  { kind: 'gets', rangeId: 7, keys: ['key'], rangeIds: [7], senderReplicas: [{ replicaId: 9, term: 70_000 }] },
  {
    kind: 'read',
    rangeId: 7,
    epochVersion: 3,
    at: 0,
    byFollower: false,
    keys: ['key'],
    senderReplica: { replicaId: 300, term: 70_000 },
  },
  {
    kind: 'scan',
    rangeId: 7,
    epochVersion: 3,
    at: 0,
    start: 'a',
    end: 'b',
    limit: 100,
    bytesMax: 1 << 20,
    reverse: true,
    values: false,
    byFollower: false,
    senderReplica: { replicaId: 300, term: 70_000 },
  },
  {
    kind: 'scan',
    rangeId: 7,
    epochVersion: 3,
    at: 0,
    start: 'a',
    end: null,
    limit: 100,
    bytesMax: 1 << 20,
    reverse: false,
    values: true,
    byFollower: true,
    isBackground: true,
  },
  { kind: 'terms', rangeId: 7, rangeIds: [7, 300] },
  { kind: 'index', rangeId: 7, at: 2 ** 41 },
  {
    kind: 'outcome',
    rangeId: 7,
    epochVersion: 3,
    at: 2 ** 41,
    primaryKey: 'key',
    transaction: { nodeId: 3, incarnation: 70_000, sequence: 2 ** 40 },
    senderReplica: { replicaId: 300, term: 70_000 },
  },
  {
    kind: 'timestamps',
    rangeId: 1,
    nodeId: 3,
    replicaId: 9,
    term: 70_000,
    count: 9,
    oldestSnapshot: 2 ** 41,
    holds: SafePoint.UNHELD.holding(2 ** 40, [{ start: 'a', end: 'b' }]),
    hasSnapshots: true,
  },
] as const
const descriptor: Descriptor = {
  rangeId: 7,
  start: 'a',
  end: null,
  epoch: { version: 3, confVersion: 2 },
  replicas: (['voter', 'learner', 'incoming', 'outgoing'] as const).map((type, i) => ({
    replicaId: i + 1,
    nodeId: 2,
    type,
  })),
}
const replies: RangeReply[] = [
  { kind: 'written', outcomes: [5, 6] },
  { kind: 'written', outcomes: [5, -6, 0] },
  { kind: 'values', values: [undefined, { version: 9, value: Buffer.from('v') }] },
  { kind: 'values', values: [DEFERRED, undefined] },
  { kind: 'scanned', entries: [{ key: 'k', version: 9, value: Buffer.from('v') }], more: true },
  ...(
    [
      'not-leader',
      'no-range',
      'epoch-mismatch',
      'overloaded',
      'lost',
      'closing',
      'snapshot-expired',
      'not-ready',
      'disk-full',
      'damaged',
      'unreadable',
    ] as const
  ).map((reason): RangeReply => ({ kind: 'refused', reason, leader: 3, descriptors: [descriptor] })),
  { kind: 'refused', reason: 'forbidden', leader: 0, descriptors: [], denied: [0, 300] },
  { kind: 'refused', reason: 'unauthenticated', leader: 0, descriptors: [] },
  { kind: 'timestamps', first: 2 ** 42, safePoint: SafePoint.of(2 ** 41) },
  {
    kind: 'terms',
    peers: [
      { replicaId: 300, term: 70_000 },
      { replicaId: 0, term: 0 },
    ],
  },
  { kind: 'indexed', index: 2 ** 33 },
  { kind: 'decided', state: 'committed', version: 2 ** 41 },
  { kind: 'decided', state: 'staged', version: 2 ** 41 },
  { kind: 'unknown' },
]

const stream = { streamId: 300 }
const snapshotMessages: SnapshotMessage[] = [
  {
    kind: 'snapshot-offer',
    ...stream,
    rangeId: 7,
    from: 8,
    to: 9,
    span: { start: 'a', end: 'b' },
    bytes: 1 << 30,
    isRepair: true,
  },
  {
    kind: 'snapshot-offer',
    ...stream,
    rangeId: 7,
    from: 8,
    to: 9,
    span: { start: '', end: null },
    bytes: 0,
    isRepair: false,
  },
  { kind: 'snapshot-chunk', ...stream, chunk: Buffer.from('chunk') },
  { kind: 'snapshot-cancelled', ...stream },
  { kind: 'snapshot-credit', ...stream, chunks: 4 },
  { kind: 'snapshot-ended', ...stream, outcome: 'installed' },
  { kind: 'snapshot-ended', ...stream, outcome: 'unwanted' },
  { kind: 'snapshot-ended', ...stream, outcome: 'failed' },
]

type Sample = readonly [name: string, write: (frames: FrameSendBuffer) => unknown, shape?: ReplyShape]

/** The request that each kind of reply answers. */
const ASKED: Record<RangeReply['kind'], RangeRequest['kind']> = {
  written: 'write',
  values: 'read',
  scanned: 'scan',
  refused: 'write',
  timestamps: 'timestamps',
  indexed: 'index',
  terms: 'terms',
  decided: 'outcome',
  unknown: 'write',
}

function replySample(reply: RangeReply): Sample {
  const count = reply.kind === 'written' ? reply.outcomes.length : 2
  const shape = { kind: ASKED[reply.kind], count, values: undefined, entries: undefined }
  return [reply.kind, (frames) => writeReply(frames, 1, reply), shape]
}

const samples: Sample[] = [
  ['ping', ({ out }) => out.u8(RecordKind.ping).varint(1)],
  ['pong', ({ out }) => out.u8(RecordKind.pong).varint(2).varint(40).varint(7)],
  ['mark', ({ out }) => out.u8(RecordKind.mark).varint(8_192).u8(1)],
  ['mark-echo', ({ out }) => out.u8(RecordKind.markEcho).varint(8_192)],
  [
    'fragment',
    ({ out }) =>
      out
        .u8(RecordKind.fragment)
        .varint(0)
        .bytes(Uint8Array.of(...EMPTY_HEAD, RecordKind.ping, 1)),
  ],
  ['paused', ({ out }) => out.u8(RecordKind.paused).varint(0)],
  ['rpc-reply-queued', ({ out }) => out.u8(RecordKind.rpcReplyQueued).varint(1)],
  ['boot', ({ out }) => out.u8(RecordKind.boot).varint(70_000).varint(3).varint(1).text('0.1.0')],
  ['outdated', ({ out }) => out.u8(RecordKind.outdated).varint(0).text('no')],
  ...messages.map((message): Sample => [message.kind, ({ out }) => writeMessage(out, 7, message)]),
  ...requests.map((request): Sample => [request.kind, ({ out }) => writeRequest(out, 1, request)]),
  ...replies.map(replySample),
  ...snapshotMessages.map((message): Sample => [message.kind, ({ out }) => writeSnapshotMessage(out, message)]),
  ['rpc-request', ({ out }) => writeRpcRequest(out, 1, 'report', encodeBody({ a: [1, 'b', null, 1.5] }))],
  ['rpc-reply', ({ out }) => writeRpcReply(out, 1, encodeBody(null))],
  ['rpc-error', ({ out }) => writeRpcError(out, 1, new CordilleraError('CLOSED', { detail: 'no' }))],
]

function frameOf([, write]: Sample, protocol: number): Uint8Array {
  const [frame] = framesOf((frames) => {
    frames.useProtocol(protocol)
    write(frames)
  }, 2 ** 40)
  return frame!
}

it.each(PROTOCOLS)('writes the recorded bytes of protocol %i', async (protocol) => {
  const lines = samples.map((sample) => `${sample[0]} ${Buffer.from(frameOf(sample, protocol)).toString('hex')}\n`)
  await expect(lines.join('')).toMatchFileSnapshot(`../../layouts/${protocol}.txt`)
})

it.each([...PROTOCOLS, PROTOCOL_REHEARSAL])('reads every record of protocol %i to its end', (protocol) => {
  for (const sample of samples) {
    const [name, , shape] = sample
    const sink = new RecordingSink()
    if (shape !== undefined) sink.shapes.set(1, { ...shape })
    expect(recordsOf([frameOf(sample, protocol)], sink).length + sink.marks, name).toBe(1)
  }
})

it('reads a refusal from a later release as not-ready', () => {
  const sample = replySample({ kind: 'refused', reason: 'lost', leader: 3, descriptors: [] })
  const frame = frameOf(sample, Protocol.first)
  frame[frame.length - 3] = 200
  const sink = new RecordingSink()
  sink.shapes.set(1, sample[2]!)
  expect(recordsOf([frame], sink)).toMatchObject([{ reply: { reason: 'not-ready', leader: 3 } }])
})
