import { EntryType, type Message, sealEntry } from '@cordillera/raft-core'
import { type Descriptor, SafePoint } from '@cordillera/ranges'
import * as fc from 'fast-check'
import { type RangeReply, type RangeRequest, REFUSAL_REASONS } from '../range-request.js'
import type { SnapshotMessage } from '../snapshot-message.js'

/** Generators of well-formed messages. */
const id = fc.oneof(fc.integer({ min: 1, max: 300 }), fc.integer({ min: 1, max: Number.MAX_SAFE_INTEGER }))
const number = fc.oneof(fc.nat(300), fc.maxSafeNat())
const term = fc.oneof(fc.nat(300), fc.nat(2 ** 47))
const key = fc.uint8Array({ maxLength: 40 }).map((bytes) => Buffer.from(bytes).toString('latin1'))
const value = fc.uint8Array({ maxLength: 200 }).map((bytes) => Buffer.from(bytes))
const safePoint = fc
  .tuple(number, number, key)
  .map(([base, at, start]) => SafePoint.of(base).holding(at, [{ start, end: 'm' }]))
const addressed = { from: id, to: id, term: number }
const versioned = fc.record({ version: id, value })

function ofKind<const Kind extends string, T>(kind: Kind, fields: { [K in keyof T]: fc.Arbitrary<T[K]> }) {
  return fc.record<T>(fields).map((record) => ({ kind, ...record }))
}

const appendRequest = fc
  .record({
    from: id,
    to: id,
    prevIndex: fc.nat(2 ** 40),
    prevTerm: term,
    commitIndex: number,
    payloads: fc.array(fc.tuple(value, fc.nat(3), fc.constantFrom(...Object.values(EntryType))), { maxLength: 8 }),
    above: fc.nat(5),
  })
  .map(({ payloads, above, ...rest }): Message => {
    let last = rest.prevTerm
    const entries = payloads.map(([payload, step, type], i) => {
      last += step
      return sealEntry(last, rest.prevIndex + 1 + i, type, Buffer.concat([Buffer.alloc(18), payload]))
    })
    return { kind: 'append-request', ...rest, term: last + above, entries }
  })

export const messages: fc.Arbitrary<Message> = fc.oneof(
  appendRequest,
  ofKind('append-reply', { ...addressed, accepted: fc.boolean(), index: number, hintIndex: number, hintTerm: number }),
  ofKind('heartbeat', { ...addressed, commitIndex: number, quiesce: fc.boolean() }),
  ofKind('heartbeat-reply', addressed),
  ofKind('vote-request', {
    ...addressed,
    pre: fc.boolean(),
    lastIndex: number,
    lastTerm: number,
    commitIndex: number,
    commitTerm: number,
    transfer: fc.boolean(),
  }),
  ofKind('vote-reply', {
    ...addressed,
    pre: fc.boolean(),
    granted: fc.boolean(),
    commitIndex: number,
    commitTerm: number,
  }),
  fc.record({ kind: fc.constant('timeout-now'), ...addressed }),
  fc.record({ kind: fc.constant('snapshot-request'), ...addressed, lastIndex: number }),
)

function withOptionalSender<T extends object>(request: T): fc.Arbitrary<T> {
  const sender = fc.record({ replicaId: id, term }, { noNullPrototype: true })
  return fc.oneof(
    fc.constant(request),
    sender.map((senderReplica) => ({ senderReplica, ...request })),
  )
}

const piggyback = fc.record({ replicaId: id, term, first: number })
export const requests: fc.Arbitrary<RangeRequest> = fc.oneof(
  ofKind('write', { rangeId: id, block: value })
    .chain((write) => fc.nat(write.block.length >> 1).map((count) => ({ ...write, count })))
    .chain((write) =>
      fc.option(piggyback, { nil: undefined }).map((one) => (one === undefined ? write : { ...write, piggyback: one })),
    ),
  ofKind('read', {
    rangeId: id,
    epochVersion: number,
    at: number,
    byFollower: fc.boolean(),
    keys: fc.array(key, { maxLength: 10 }),
  }).chain(withOptionalSender),
  fc.nat(10).chain((count) => {
    const each = { minLength: count, maxLength: count }
    const senderReplicas = fc.array(fc.record({ replicaId: number, term }, { noNullPrototype: true }), each)
    return ofKind('gets', {
      rangeId: id,
      keys: fc.array(key, each),
      rangeIds: fc.array(id, each),
      senderReplicas: fc.option(senderReplicas, { nil: undefined }),
    })
  }),
  ofKind('outcome', {
    rangeId: id,
    epochVersion: number,
    at: number,
    primaryKey: key,
    transaction: fc.record({ nodeId: id, incarnation: number, sequence: number }),
  }).chain(withOptionalSender),
  ofKind('scan', {
    rangeId: id,
    epochVersion: number,
    at: number,
    byFollower: fc.boolean(),
    start: key,
    end: fc.option(key),
    reverse: fc.boolean(),
    limit: fc.nat(10_000),
    bytesMax: number,
    values: fc.boolean(),
  }).chain(withOptionalSender),
  ofKind('timestamps', {
    rangeId: id,
    nodeId: id,
    replicaId: number,
    term,
    count: number,
    oldestSnapshot: number,
    holds: fc.option(safePoint, { nil: undefined }),
    hasSnapshots: fc.boolean(),
  }),
  ofKind('terms', { rangeId: id, rangeIds: fc.array(id, { maxLength: 10 }) }),
  ofKind('index', { rangeId: id, at: number }),
)

const span = fc.record({ start: key, end: fc.option(key) })
export const snapshotMessages: fc.Arbitrary<SnapshotMessage> = fc.oneof(
  ofKind('snapshot-offer', { streamId: id, rangeId: id, from: id, to: id, span, bytes: id, isRepair: fc.boolean() }),
  ofKind('snapshot-chunk', { streamId: id, chunk: value }),
  ofKind('snapshot-cancelled', { streamId: id }),
  ofKind('snapshot-credit', { streamId: id, chunks: number }),
  ofKind('snapshot-ended', { streamId: id, outcome: fc.constantFrom('installed', 'unwanted', 'failed') }),
)

const descriptors: fc.Arbitrary<Descriptor> = fc.record({
  rangeId: id,
  start: key,
  end: fc.constant(null),
  epoch: fc.record({ version: number, confVersion: number }),
  replicas: fc
    .uniqueArray(fc.nat(500), { maxLength: 5 })
    .map((ids) => ids.map((n) => ({ replicaId: n + 1, nodeId: n + 2, type: REPLICA_TYPES[n % 4]! }))),
})

const REPLICA_TYPES = ['voter', 'learner', 'incoming', 'outgoing'] as const

const refused = ofKind('refused', {
  reason: fc.constantFrom(...REFUSAL_REASONS),
  leader: number,
  descriptors: fc.array(descriptors, { maxLength: 3 }),
  denied: fc.array(number, { maxLength: 3 }),
  limitBytes: number,
  shortage: fc.option(
    fc.record(
      { freeBytes: number, neededBytes: number, reserveBytes: number, isEmbedded: fc.boolean() },
      { noNullPrototype: true },
    ),
  ),
}).map(({ denied, limitBytes, shortage, ...reply }) => {
  if (reply.reason === 'disk-full' && shortage !== null) return { shortage, ...reply }
  if (reply.reason === 'memory-full' || reply.reason === 'value-too-large') return { denied, limitBytes, ...reply }
  return reply.reason === 'forbidden' ? { denied, ...reply } : reply
})

function successesOf(request: RangeRequest): fc.Arbitrary<RangeReply> {
  switch (request.kind) {
    case 'write': {
      const { count } = request
      const outcome = fc.oneof(
        id,
        id.map((version) => -version),
        fc.constant(0),
      )
      const each = fc.array(outcome, { minLength: count, maxLength: count })
      const rising = fc.nat(2 ** 52).map((first) => Array.from({ length: count }, (_, i) => first + 1 + i))
      return ofKind('written', { outcomes: fc.oneof(each, rising) })
    }
    case 'gets':
    case 'read': {
      const { length } = request.keys
      const values = fc.array(fc.option(versioned, { nil: undefined }), { minLength: length, maxLength: length })
      return ofKind('values', { values })
    }
    case 'scan': {
      const entry = fc.record({ key, version: id, value })
      const entries = fc.array(entry, { maxLength: Math.min(request.limit, 10) })
      return ofKind('scanned', { entries, more: fc.boolean() })
    }
    case 'terms':
      return ofKind('terms', { peers: fc.tuple(...request.rangeIds.map(() => fc.record({ replicaId: number, term }))) })
    case 'index':
      return ofKind('indexed', { index: number })
    case 'outcome': {
      const state = fc.constantFrom('absent', 'pending', 'committed', 'aborted')
      return ofKind('decided', { state, version: number })
    }
    case 'timestamps':
      return ofKind('timestamps', { first: id, safePoint })
  }
}

const failures = fc.oneof(refused, ofKind('unknown', {}))
const repliesTo = (request: RangeRequest): fc.Arbitrary<RangeReply> => fc.oneof(successesOf(request), failures)

export const calls = requests.chain((request) => repliesTo(request).map((reply) => ({ request, reply })))
