import { assert, assertNever, type ByteReader, type ByteWriter, type NodeId } from '@cordillera/base'
import {
  type Descriptor,
  PREFIXED_KEY_BYTES_MAX,
  readDescriptor,
  SafePoint,
  type ScanEntry,
  VALUE_BYTES_MAX,
  type VersionedValue,
  withExpiry,
  writeDescriptor,
} from '@cordillera/ranges'
import {
  DEFERRED,
  type RangeReply,
  type RangeRequest,
  REFUSAL_REASONS,
  type RefusedReply,
  type ReplicaTerm,
  type ScannedReply,
} from '../range-request.js'
import { Stream, type StreamId } from '../send-backlog.js'
import type { FrameSendBuffer } from './frame-send-buffer.js'
import { writeKey } from './range-request-codec.js'
import { malformed, RecordKind, readFlags } from './record.js'

/**
 * Reply records: `u8 kind, callId, u8 last, u32 bodyLength`, then the body.
 *
 * - written: `u8 1, count, first` if the outcomes are consecutive, or else `u8 0, count, count ×
 *   (u8 sign, magnitude)`
 * - values: `count, count × (version, bytes value, expiresAt)`, or `0, u8 isDeferred` for no value
 * - scanned: `u8 flags, [counted], count, count × (key, version, bytes value, expiresAt)`; 0 means
 *   no expiry
 * - issued: `first, safePoint`; indexed: `index`; decided: `state, version`
 * - refused: `u8 reason, leader, count, count × descriptor`, and `count, count × position` if the
 *   reason is `forbidden`
 * - termsReply: `replicaId, term` for each range of the request
 * - unknown: empty
 *
 * A reply that does not match its request is `CORRUPT`. Decoded values are views of the frame.
 */

/** Large replies are split into records of about this size, so they can span frames. */
export const PART_BYTES = 256 * 1024

export const LAST = 1
const MORE = 1
const COUNTED = 2
const EACH = 0
const CONSECUTIVE = 1
const NEGATIVE = 1
const STATES = ['absent', 'pending', 'committed', 'aborted', 'staged'] as const
const DESCRIPTOR_BYTES_MIN = 7

/** An estimate, for enforcing limits. */
export function replyBytes(reply: RangeReply): number {
  let bytes = 32
  if (reply.kind === 'values') for (const value of reply.values) bytes += 10 + (value?.value.length ?? 0)
  if (reply.kind === 'scanned') for (const { key, value } of reply.entries) bytes += 16 + key.length + value.length
  return bytes
}

export function writeReply(
  target: FrameSendBuffer,
  callId: number,
  reply: RangeReply,
  bytes = replyBytes(reply),
): void {
  switch (reply.kind) {
    case 'written':
      writeWritten(target, callId, reply.outcomes)
      break
    case 'values':
      writeValues(target, Stream.replies(bytes), callId, reply.values)
      break
    case 'scanned':
      writeScanned(target, Stream.replies(bytes), callId, reply)
      break
    case 'timestamps': {
      const bodyAt = beginRecord(target.out, RecordKind.issued, callId, true)
      endRecord(target, reply.safePoint.write(target.out.varint(reply.first)), bodyAt)
      break
    }
    case 'indexed':
      writeNumbers(target, callId, RecordKind.indexed, reply.index)
      break
    case 'decided':
      writeNumbers(target, callId, RecordKind.decided, STATES.indexOf(reply.state), reply.version)
      break
    case 'terms': {
      const { out } = target
      const bodyAt = beginRecord(out, RecordKind.termsReply, callId, true)
      for (const { replicaId, term } of reply.peers) out.varint(replicaId).varint(term)
      endRecord(target, out, bodyAt)
      break
    }
    case 'refused':
      writeRefused(target, callId, reply)
      break
    case 'unknown':
      writeNumbers(target, callId, RecordKind.unknown)
      break
    default:
      assertNever(reply)
  }
}

/** Returns the offset of the body. */
function beginRecord(out: ByteWriter, kind: number, callId: number, last: boolean): number {
  out.u8(kind).varint(callId)
  out.u8(last ? LAST : 0).u32(0)
  return out.length
}

function endRecord(target: FrameSendBuffer, out: ByteWriter, bodyAt: number): void {
  out.patchU32(bodyAt - 4, out.length - bodyAt)
  target.endRecord()
}

/** Like {@link endRecord}, for a part that may have to wait for the link's window. */
function endPart(target: FrameSendBuffer, stream: StreamId, start: number, bodyAt: number): void {
  target.out.patchU32(bodyAt - 4, target.out.length - bodyAt)
  target.endData(stream, start)
}

function writeWritten(target: FrameSendBuffer, callId: number, outcomes: readonly number[]): void {
  const { out } = target
  const bodyAt = beginRecord(out, RecordKind.written, callId, true)
  const first = outcomes[0] ?? 1
  let consecutive = first > 0
  for (let i = 1; i < outcomes.length && consecutive; i++) consecutive = outcomes[i] === first + i
  out.u8(consecutive ? CONSECUTIVE : EACH).varint(outcomes.length)
  if (consecutive) out.varint(first)
  else for (let i = 0; i < outcomes.length; i++) out.u8(outcomes[i]! < 0 ? NEGATIVE : 0).varint(Math.abs(outcomes[i]!))
  endRecord(target, out, bodyAt)
}

function writeNumbers(target: FrameSendBuffer, callId: number, kind: number, ...numbers: readonly number[]): void {
  const { out } = target
  const bodyAt = beginRecord(out, kind, callId, true)
  for (const number of numbers) out.varint(number)
  endRecord(target, out, bodyAt)
}

function hasLimit(reason: RefusedReply['reason']): boolean {
  return reason === 'memory-full' || reason === 'value-too-large'
}

function writeRefused(target: FrameSendBuffer, callId: number, reply: RefusedReply): void {
  const { out } = target
  const bodyAt = beginRecord(out, RecordKind.refused, callId, true)
  out.u8(REFUSAL_REASONS.indexOf(reply.reason)).varint(reply.leader).varint(reply.descriptors.length)
  for (const descriptor of reply.descriptors) writeDescriptor(out, descriptor)
  if (reply.reason === 'disk-full') {
    const { shortage } = reply
    out.u8(shortage === undefined ? 0 : 1)
    if (shortage !== undefined) {
      out.varint(shortage.freeBytes).varint(shortage.neededBytes).varint(shortage.reserveBytes)
      out.u8(shortage.isEmbedded ? 1 : 0)
    }
  }
  if (hasLimit(reply.reason)) out.varint(reply.limitBytes ?? 0)
  if (reply.reason === 'forbidden' || hasLimit(reply.reason)) {
    const { denied = [] } = reply
    out.varint(denied.length)
    for (const position of denied) out.varint(position)
  }
  endRecord(target, out, bodyAt)
}

function writeValues(
  target: FrameSendBuffer,
  stream: StreamId,
  callId: number,
  values: readonly (VersionedValue | undefined)[],
): void {
  let from = 0
  do {
    let to = from
    for (let bytes = 0; to < values.length && bytes < PART_BYTES; to++) bytes += 16 + (values[to]?.value.length ?? 0)
    const { out } = target
    const start = out.length
    const bodyAt = beginRecord(out, RecordKind.values, callId, to === values.length)
    out.varint(to - from)
    for (let i = from; i < to; i++) writeValue(out, values[i])
    endPart(target, stream, start, bodyAt)
    from = to
  } while (from < values.length)
}

function writeScanned(
  target: FrameSendBuffer,
  stream: StreamId,
  callId: number,
  { entries, more, count }: ScannedReply,
): void {
  let from = 0
  do {
    let to = from
    for (let bytes = 0; to < entries.length && bytes < PART_BYTES; to++) {
      bytes += 16 + entries[to]!.key.length + entries[to]!.value.length
    }
    const { out } = target
    const start = out.length
    const bodyAt = beginRecord(out, RecordKind.scanned, callId, to === entries.length)
    out.u8((more ? MORE : 0) | (count === undefined ? 0 : COUNTED))
    if (count !== undefined) out.varint(count)
    out.varint(to - from)
    for (let i = from; i < to; i++) {
      const entry = entries[i]!
      assert(entry.value.length <= VALUE_BYTES_MAX, 'a value is within its limit')
      writeKey(out, entry.key, PREFIXED_KEY_BYTES_MAX)
      out
        .varint(entry.version)
        .bytes(entry.value)
        .varint(entry.expiresAt ?? 0)
    }
    endPart(target, stream, start, bodyAt)
    from = to
  } while (from < entries.length)
}

function writeValue(out: ByteWriter, value: VersionedValue | undefined): void {
  if (value === undefined || value === DEFERRED) {
    out.varint(0).u8(value === DEFERRED ? 1 : 0)
    return
  }
  assert(value.version > 0 && value.value.length <= VALUE_BYTES_MAX, 'a value has a version and is within its limit')
  out
    .varint(value.version)
    .bytes(value.value)
    .varint(value.expiresAt ?? 0)
}

/** The reply that a request expects, and the parts of it received so far. */
export interface ReplyShape {
  readonly kind: RangeRequest['kind']
  /** The number of results: exact for a write or terms, the maximum for a read or scan. */
  readonly count: number
  values: (VersionedValue | undefined)[] | undefined
  entries: ScanEntry[] | undefined
}

export function replyShape(request: RangeRequest): ReplyShape {
  return { kind: request.kind, count: resultsOf(request), values: undefined, entries: undefined }
}

function resultsOf(request: RangeRequest): number {
  if ('keys' in request) return request.keys.length
  if (request.kind === 'terms') return request.rangeIds.length
  if (request.kind === 'index' || request.kind === 'outcome') return 1
  return request.kind === 'scan' ? request.limit : request.count
}

/** Returns undefined if the reply continues in another record. */
export function readReply(reader: ByteReader, kind: number, last: boolean, shape: ReplyShape): RangeReply | undefined {
  switch (kind) {
    case RecordKind.written:
      return { kind: 'written', outcomes: readOutcomes(reader, shape) }
    case RecordKind.values:
      return readValues(reader, last, shape)
    case RecordKind.scanned:
      return readScanned(reader, last, shape)
    case RecordKind.issued:
      if (shape.kind !== 'timestamps') throw malformed('reply does not match request')
      return { kind: 'timestamps', first: reader.varint(), safePoint: SafePoint.read(reader) }
    case RecordKind.indexed:
      if (shape.kind !== 'index') throw malformed('reply does not match request')
      return { kind: 'indexed', index: reader.varint() }
    case RecordKind.decided: {
      const state = STATES[reader.varint()]
      if (shape.kind !== 'outcome' || state === undefined) throw malformed('reply does not match request')
      return { kind: 'decided', state, version: reader.varint() }
    }
    case RecordKind.termsReply: {
      if (shape.kind !== 'terms') throw malformed('reply does not match request')
      const peers: ReplicaTerm[] = []
      while (peers.length < shape.count) peers.push({ replicaId: reader.varint(), term: reader.varint() })
      return { kind: 'terms', peers }
    }
    case RecordKind.refused:
      return readRefused(reader)
    case RecordKind.unknown:
      return { kind: 'unknown' }
    default:
      throw malformed('unknown reply kind')
  }
}

function readOutcomes(reader: ByteReader, shape: ReplyShape): number[] {
  const mode = reader.u8()
  const count = reader.varint()
  if (shape.kind !== 'write' || count !== shape.count) throw malformed('reply does not match request')
  const outcomes: number[] = []
  if (mode === CONSECUTIVE) {
    const first = reader.varint()
    if (first < 1 || first - 1 > Number.MAX_SAFE_INTEGER - count) throw malformed('invalid versions')
    for (let i = 0; i < count; i++) outcomes.push(first + i)
  } else if (mode === EACH) {
    for (let i = 0; i < count; i++) {
      const isNegative = readFlags(reader, NEGATIVE) === NEGATIVE
      const magnitude = reader.varint()
      outcomes.push(isNegative && magnitude !== 0 ? -magnitude : magnitude)
    }
  } else throw malformed('unknown outcome encoding')
  return outcomes
}

function readValues(reader: ByteReader, last: boolean, shape: ReplyShape): RangeReply | undefined {
  shape.values ??= []
  const { values } = shape
  const count = reader.varint()
  const isRead = shape.kind === 'read' || shape.kind === 'gets'
  if (!isRead || count > shape.count - values.length) throw malformed('reply does not match request')
  for (let i = 0; i < count; i++) {
    const version = reader.varint()
    if (version === 0) values.push(readFlags(reader, 1) === 1 ? DEFERRED : undefined)
    else values.push(withExpiry({ version, value: reader.bytes(VALUE_BYTES_MAX) }, reader.varint() || undefined))
  }
  if (!last) return undefined
  if (values.length === 0 && shape.count > 0) throw malformed('read reply has no values')
  return { kind: 'values', values }
}

function readScanned(reader: ByteReader, last: boolean, shape: ReplyShape): RangeReply | undefined {
  shape.entries ??= []
  const { entries } = shape
  const flags = readFlags(reader, MORE | COUNTED)
  const more = (flags & MORE) !== 0
  const counted = (flags & COUNTED) === 0 ? undefined : reader.varint()
  const count = reader.varint()
  if (shape.kind !== 'scan' || count > shape.count - entries.length) throw malformed('reply does not match request')
  for (let i = 0; i < count; i++) {
    const key = reader.key(PREFIXED_KEY_BYTES_MAX)
    const version = reader.varint()
    entries.push(withExpiry({ key, version, value: reader.bytes(VALUE_BYTES_MAX) }, reader.varint() || undefined))
  }
  if (!last) return undefined
  return counted === undefined ? { kind: 'scanned', entries, more } : { kind: 'scanned', entries, more, count: counted }
}

function readRefused(reader: ByteReader): RefusedReply {
  // A later release may have more reasons. Every refusal means that nothing was done.
  const reason = REFUSAL_REASONS[reader.u8()] ?? 'not-ready'
  const leader: NodeId = reader.varint()
  const count = reader.varint()
  if (count * DESCRIPTOR_BYTES_MIN > reader.remaining) throw malformed('more descriptors than bytes')
  const descriptors: Descriptor[] = []
  for (let i = 0; i < count; i++) descriptors.push(readDescriptor(reader))
  if (reason === 'disk-full' && reader.u8() !== 0) {
    const sizes = { freeBytes: reader.varint(), neededBytes: reader.varint(), reserveBytes: reader.varint() }
    return { kind: 'refused', reason, leader, descriptors, shortage: { ...sizes, isEmbedded: reader.u8() !== 0 } }
  }
  const limit = hasLimit(reason) ? { limitBytes: reader.varint() } : undefined
  if (reason !== 'forbidden' && limit === undefined) return { kind: 'refused', reason, leader, descriptors }
  const denied: number[] = []
  for (let left = reader.varint(); left > 0; left--) denied.push(reader.varint())
  return { kind: 'refused', reason, leader, descriptors, denied, ...limit }
}
