import type { RangeId } from '@cordillera/base'
import type { Message } from '@cordillera/raft-core'
import { FragmentReassembler } from '../codec/fragment-reassembler.js'
import { FrameSendBuffer } from '../codec/frame-send-buffer.js'
import type { ReplyShape } from '../codec/range-reply-codec.js'
import { type RecordSink, readFrame } from '../codec/read-frame.js'
import { FRAME_BYTES_MAX } from '../codec/record.js'
import type { RangeReply, RangeRequest } from '../range-request.js'
import type { SnapshotMessage } from '../snapshot-message.js'

/** Collects all records as plain data. */
export class RecordingSink implements RecordSink {
  ignoresInput = false
  readonly records: unknown[] = []
  readonly shapes = new Map<number, ReplyShape>()

  readonly #fragments = new FragmentReassembler(FRAME_BYTES_MAX)
  durableBatch = 0
  marks = 0

  onDurable(batch: number): void {
    this.durableBatch = batch
  }
  onBoot(recoveredBatch: number, nonce: number): void {
    this.records.push({ recoveredBatch, nonce })
  }
  onOutdated(detail: string): void {
    this.records.push({ outdated: detail })
  }
  onPing(sequence: number): void {
    this.records.push({ ping: sequence })
  }
  onPong(sequence: number): void {
    this.records.push({ pong: sequence })
  }
  onMark(): void {
    this.marks++
  }
  onMarkEcho(bytes: number): void {
    this.records.push({ markEcho: bytes })
  }
  onFragment(fragment: Buffer, restBytes: number): Uint8Array | undefined {
    return this.#fragments.add(fragment, restBytes)
  }
  onPaused(): void {
    this.records.push('paused')
  }
  onRpcReplyQueued(callId: number): void {
    this.records.push({ answering: callId })
  }
  onRaft(rangeId: RangeId, message: Message): void {
    this.records.push({ rangeId, message })
  }
  onRequest(callId: number, request: RangeRequest): void {
    this.records.push({ callId, request })
  }
  shapeOf(callId: number): ReplyShape | undefined {
    return this.shapes.get(callId)
  }
  onReply(callId: number, reply: RangeReply): void {
    this.records.push({ callId, reply })
  }
  onRpc(callId: number, method: string, body: Uint8Array): void {
    this.records.push({ callId, method, body: Buffer.from(body) })
  }
  onRpcReply(callId: number, body: Uint8Array): void {
    this.records.push({ callId, body: Buffer.from(body) })
  }
  onRpcError(callId: number, error: Error): void {
    this.records.push({ callId, error })
  }
  onSnapshot(message: SnapshotMessage): void {
    this.records.push(message.kind === 'snapshot-chunk' ? { ...message, chunk: Buffer.from(message.chunk) } : message)
  }
}

export function framesOf(write: (frames: FrameSendBuffer) => void, durableBatch = 0): Uint8Array[] {
  const sent: Uint8Array[] = []
  const frames = new FrameSendBuffer({
    send: (frame) => sent.push(frame) > 0,
    durableBatch: () => durableBatch,
    now: () => 0,
    roundTripMs: () => 0,
    bypassesWindow: () => false,
  })
  write(frames)
  frames.flushAll()
  return sent
}

export function recordsOf(frames: readonly Uint8Array[], sink = new RecordingSink()): unknown[] {
  for (const frame of frames) readFrame(frame, sink)
  return sink.records
}
