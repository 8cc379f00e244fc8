import { assert, assertNever, type ByteReader, type ByteWriter } from '@cordillera/base'
import { readSpan, writeSpan } from '@cordillera/ranges'
import type { SnapshotMessage, SnapshotOutcome } from '../snapshot-message.js'
import { malformed, RECORD_BYTES_MAX, RecordKind, readFlags, readId } from './record.js'

/** Snapshot records: `u8 kind, streamId`, then the message's fields in order. */
const OUTCOMES: readonly SnapshotOutcome[] = ['installed', 'unwanted', 'failed']

export function writeSnapshotMessage(out: ByteWriter, message: SnapshotMessage): void {
  switch (message.kind) {
    case 'snapshot-offer':
      out.u8(RecordKind.snapshotOffer).varint(message.streamId)
      out.varint(message.rangeId).varint(message.from).varint(message.to)
      writeSpan(out, message.span)
      out.varint(message.bytes).u8(message.isRepair ? 1 : 0)
      break
    case 'snapshot-chunk':
      assert(message.chunk.length <= RECORD_BYTES_MAX, 'a chunk fits in a frame')
      out.u8(RecordKind.snapshotChunk).varint(message.streamId).bytes(message.chunk)
      break
    case 'snapshot-cancelled':
      out.u8(RecordKind.snapshotCancelled).varint(message.streamId)
      break
    case 'snapshot-credit':
      out.u8(RecordKind.snapshotCredit).varint(message.streamId).varint(message.chunks)
      break
    case 'snapshot-ended':
      out.u8(RecordKind.snapshotEnded).varint(message.streamId).u8(OUTCOMES.indexOf(message.outcome))
      break
    default:
      assertNever(message)
  }
}

/** The caller has read the kind. A chunk is a view of the frame. */
export function readSnapshotMessage(reader: ByteReader, kind: number): SnapshotMessage {
  const streamId = readId(reader)
  switch (kind) {
    case RecordKind.snapshotOffer: {
      const rangeId = readId(reader)
      const from = readId(reader)
      const to = readId(reader)
      const span = readSpan(reader)
      const bytes = reader.varint()
      return { kind: 'snapshot-offer', streamId, rangeId, from, to, span, bytes, isRepair: readFlags(reader, 1) === 1 }
    }
    case RecordKind.snapshotChunk:
      return { kind: 'snapshot-chunk', streamId, chunk: reader.bytes(RECORD_BYTES_MAX) }
    case RecordKind.snapshotCancelled:
      return { kind: 'snapshot-cancelled', streamId }
    case RecordKind.snapshotCredit:
      return { kind: 'snapshot-credit', streamId, chunks: reader.varint() }
    default: {
      const outcome = OUTCOMES[reader.u8()]
      if (outcome === undefined) throw malformed('unknown snapshot outcome')
      return { kind: 'snapshot-ended', streamId, outcome }
    }
  }
}
