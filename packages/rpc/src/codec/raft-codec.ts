import { assert, assertNever, type ByteReader, type ByteWriter, entrySlab, type RangeId } from '@cordillera/base'
import { type AppendRequest, decodeEntry, ENTRY_HEADER_BYTES, type Entry, type Message } from '@cordillera/raft-core'
import { malformed, RECORD_BYTES_MAX, RecordKind, readFlags, readId } from './record.js'

/**
 * Raft records: `u8 kind, rangeId, from, to, term`, then the message's numbers, then its booleans
 * as one byte of flags. Entries are sent exactly as the log stores them.
 */

const PRE = 1
const TRANSFER = 2
const GRANTED = 2
const ACCEPTED = 1
const QUIESCE = 1

export function writeMessage(out: ByteWriter, rangeId: RangeId, message: Message): void {
  switch (message.kind) {
    case 'append-request':
      begin(out, RecordKind.appendRequest, rangeId, message)
      writeAppend(out, message)
      break
    case 'append-reply':
      begin(out, RecordKind.appendReply, rangeId, message)
      out.varint(message.index).varint(message.hintIndex).varint(message.hintTerm)
      out.u8(message.accepted ? ACCEPTED : 0)
      break
    case 'heartbeat':
      begin(out, RecordKind.heartbeat, rangeId, message)
      out.varint(message.commitIndex)
      out.u8(message.quiesce ? QUIESCE : 0)
      break
    case 'heartbeat-reply':
      begin(out, RecordKind.heartbeatReply, rangeId, message)
      break
    case 'vote-request':
      begin(out, RecordKind.voteRequest, rangeId, message)
      out.varint(message.lastIndex).varint(message.lastTerm)
      out.varint(message.commitIndex).varint(message.commitTerm)
      out.u8((message.pre ? PRE : 0) | (message.transfer ? TRANSFER : 0))
      break
    case 'vote-reply':
      begin(out, RecordKind.voteReply, rangeId, message)
      out.varint(message.commitIndex).varint(message.commitTerm)
      out.u8((message.pre ? PRE : 0) | (message.granted ? GRANTED : 0))
      break
    case 'timeout-now':
      begin(out, RecordKind.timeoutNow, rangeId, message)
      break
    case 'snapshot-request':
      begin(out, RecordKind.snapshotRequest, rangeId, message)
      out.varint(message.lastIndex)
      break
    default:
      assertNever(message)
  }
}

function begin(out: ByteWriter, kind: number, rangeId: RangeId, message: Message): void {
  out.u8(kind).varint(rangeId).varint(message.from).varint(message.to).varint(message.term)
}

function writeAppend(out: ByteWriter, message: AppendRequest): void {
  const { entries } = message
  let bytes = 0
  for (let i = 0; i < entries.length; i++) bytes += entries[i]!.bytes.length
  assert(bytes <= RECORD_BYTES_MAX, 'the entries of an append fit in a frame')
  out.varint(message.prevIndex).varint(message.prevTerm).varint(message.commitIndex)
  out.varint(entries.length).varint(bytes)
  for (let i = 0; i < entries.length; i++) out.raw(entries[i]!.bytes)
}

/** The caller has read the kind and the range id. */
export function readMessage(reader: ByteReader, kind: number): Message {
  const from = readId(reader)
  const to = readId(reader)
  const term = reader.varint()
  switch (kind) {
    case RecordKind.appendRequest:
      return readAppend(reader, from, to, term)
    case RecordKind.appendReply: {
      const index = reader.varint()
      const hintIndex = reader.varint()
      const hintTerm = reader.varint()
      const accepted = readFlags(reader, ACCEPTED) === ACCEPTED
      return { kind: 'append-reply', from, to, term, accepted, index, hintIndex, hintTerm }
    }
    case RecordKind.heartbeat: {
      const commitIndex = reader.varint()
      const quiesce = readFlags(reader, QUIESCE) === QUIESCE
      return { kind: 'heartbeat', from, to, term, commitIndex, quiesce }
    }
    case RecordKind.heartbeatReply:
      return { kind: 'heartbeat-reply', from, to, term }
    case RecordKind.voteRequest: {
      const lastIndex = reader.varint()
      const lastTerm = reader.varint()
      const commitIndex = reader.varint()
      const commitTerm = reader.varint()
      const flags = readFlags(reader, PRE | TRANSFER)
      const options = { pre: (flags & PRE) !== 0, transfer: (flags & TRANSFER) !== 0 }
      return { kind: 'vote-request', from, to, term, lastIndex, lastTerm, commitIndex, commitTerm, ...options }
    }
    case RecordKind.voteReply: {
      const commitIndex = reader.varint()
      const commitTerm = reader.varint()
      const flags = readFlags(reader, PRE | GRANTED)
      const verdict = { pre: (flags & PRE) !== 0, granted: (flags & GRANTED) !== 0 }
      return { kind: 'vote-reply', from, to, term, commitIndex, commitTerm, ...verdict }
    }
    case RecordKind.timeoutNow:
      return { kind: 'timeout-now', from, to, term }
    case RecordKind.snapshotRequest:
      return { kind: 'snapshot-request', from, to, term, lastIndex: reader.varint() }
    default:
      throw malformed('unknown kind')
  }
}

function readAppend(reader: ByteReader, from: number, to: number, term: number): AppendRequest {
  const prevIndex = reader.varint()
  const prevTerm = reader.varint()
  const commitIndex = reader.varint()
  const count = reader.varint()
  const bytes = reader.varint()
  if (count * ENTRY_HEADER_BYTES > bytes) throw malformed('more entries than bytes')
  const region = entrySlab.unpin(reader.raw(bytes))
  const entries: Entry[] = []
  let lastTerm = prevTerm
  let offset = 0
  for (let i = 0; i < count; i++) {
    const entry = decodeEntry(region, offset)
    if (entry.index !== prevIndex + 1 + i) throw malformed('entries are not contiguous')
    if (entry.term < lastTerm || entry.term > term) throw malformed('entry terms are out of order')
    lastTerm = entry.term
    offset += entry.bytes.length
    entries.push(entry)
  }
  if (offset !== bytes) throw malformed('trailing bytes after the entries')
  return { kind: 'append-request', from, to, term, prevIndex, prevTerm, commitIndex, entries }
}
