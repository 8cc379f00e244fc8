import { ByteReader, type RangeId } from '@cordillera/base'
import type { Message } from '@cordillera/raft-core'
import { readAnswer, readAsk, readAskFailed } from './ask-codec.js'
import { malformed, readId, readMessage } from './raft-codec.js'
import type { RangeReply, RangeRequest } from './range-call.js'
import { type ReplyShape, readReply, readReplyHead } from './range-reply-codec.js'
import { readRequest } from './range-request-codec.js'
import { FRAME_BYTES_MAX, FRAME_HEAD_BYTES, FRAME_ROOM_BYTES, RecordKind } from './record.js'
import { readSnapshotMessage } from './snapshot-codec.js'
import type { SnapshotMessage } from './snapshot-message.js'

/** Receives the records of a frame. Its methods may throw only `CORRUPT`. */
export interface RecordSink {
  /** If true, the remaining records are skipped. */
  readonly isDeaf: boolean
  /** Called first for each frame, with the last durable batch of the sender's log. */
  onDurable(batch: number): void
  onLife(recoveredBatch: number, nonce: number): void
  onOutdated(detail: string): void
  onPing(sequence: number): void
  onPong(sequence: number): void
  onRaft(rangeId: RangeId, message: Message): void
  onRequest(callId: number, request: RangeRequest): void
  /** Returns undefined if the call is not outstanding, in which case its reply is skipped. */
  shapeOf(callId: number): ReplyShape | undefined
  onReply(callId: number, reply: RangeReply): void
  onAsk(callId: number, method: string, body: Uint8Array): void
  onAnswer(callId: number, body: Uint8Array): void
  onAskFailed(callId: number, error: Error): void
  onSnapshot(message: SnapshotMessage): void
}

/** Delivers each record before decoding the next. Throws `CORRUPT` at the first malformed one. */
export function readFrame(frame: Uint8Array, sink: RecordSink): void {
  if (frame.length < FRAME_HEAD_BYTES || frame.length > FRAME_BYTES_MAX) throw malformed('a frame of this length')
  const reader = new ByteReader(frame, FRAME_HEAD_BYTES)
  if (!sink.isDeaf) sink.onDurable(durableBatchOf(frame))
  while (reader.remaining > 0 && !sink.isDeaf) {
    const kind = reader.u8()
    if (kind >= RecordKind.voteRequest && kind <= RecordKind.snapshotRequest) {
      const rangeId = readId(reader)
      const message = readMessage(reader, kind)
      if (message === undefined) throw malformed('a record of an unknown kind')
      sink.onRaft(rangeId, message)
    } else if (kind >= RecordKind.write && kind <= RecordKind.outcome) {
      const callId = readId(reader)
      sink.onRequest(callId, readRequest(reader, kind))
    } else if (kind >= RecordKind.written && kind <= RecordKind.decided) {
      readReplyRecord(reader, kind, sink)
    } else if (kind >= RecordKind.snapshotOffer && kind <= RecordKind.snapshotEnded) {
      sink.onSnapshot(readSnapshotMessage(reader, kind))
    } else {
      readOther(reader, kind, sink)
    }
  }
}

function durableBatchOf(frame: Uint8Array): number {
  let batch = 0
  for (let i = FRAME_ROOM_BYTES; i < FRAME_HEAD_BYTES; i++) batch = batch * 256 + frame[i]!
  return batch
}

function readReplyRecord(reader: ByteReader, kind: number, sink: RecordSink): void {
  const head = readReplyHead(reader)
  const shape = sink.shapeOf(head.callId)
  if (shape === undefined) {
    reader.raw(head.bodyLength)
    return
  }
  const reply = readReply(reader, kind, head, shape)
  if (reply !== undefined) sink.onReply(head.callId, reply)
}

function readOther(reader: ByteReader, kind: number, sink: RecordSink): void {
  const id = reader.varint()
  switch (kind) {
    case RecordKind.ping:
      sink.onPing(id)
      break
    case RecordKind.pong:
      sink.onPong(id)
      break
    case RecordKind.life:
      sink.onLife(id, reader.varint())
      break
    case RecordKind.outdated:
      sink.onOutdated(reader.text(OUTDATED_DETAIL_BYTES_MAX))
      break
    case RecordKind.ask: {
      const { method, body } = readAsk(reader)
      sink.onAsk(id, method, body)
      break
    }
    case RecordKind.answer:
      sink.onAnswer(id, readAnswer(reader))
      break
    case RecordKind.askFailed:
      sink.onAskFailed(id, readAskFailed(reader))
      break
    default:
      throw malformed('a record of an unknown kind')
  }
}

const OUTDATED_DETAIL_BYTES_MAX = 1024
