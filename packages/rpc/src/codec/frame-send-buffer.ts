import { Buffer } from 'node:buffer'
import { assert, ByteWriter, frameBuffers, Protocol } from '@cordillera/base'
import { SendBacklog, type StreamId, type WaitingRecord } from '../send-backlog.js'
import { SendWindow } from '../send-window.js'
import {
  CHECKSUM_BYTES,
  EMPTY_HEAD,
  FRAME_BYTES_MAX,
  FRAME_FLUSH_BYTES,
  FRAME_HEAD_BYTES,
  PROTOCOL_AT,
  RecordKind,
} from './record.js'

/**
 * A writer that grew beyond this shrinks again, to release its memory. A frame leaves once it has a
 * quarter of this size, so only large records cause that.
 */
const WRITER_BYTES_MAX = 1024 * 1024
const WRITER_BYTES_MIN = 16 * 1024

export interface FrameSendBufferDeps {
  send(frame: Uint8Array): boolean
  /** Read when a frame is complete, so it covers every acknowledgement inside. */
  durableBatch(): number
  now(): number
  /** The link's round trip without queues. */
  roundTripMs(): number
  /** True if the peer's echoes are not read, and its socket has room. That overrides the window. */
  bypassesWindow(): boolean
  readonly writerBytesMax?: number | undefined
}

/**
 * The send buffer for one peer: the open frame, the data that waits for the window, and finished
 * frames that the transport refused. *Control* records go straight into the open frame. So does
 * *data* while the window has room (decision 0012).
 *
 * Records are never dropped, so writers must limit `waitingBytes` themselves.
 */
export class FrameSendBuffer {
  readonly #deps: FrameSendBufferDeps
  readonly #window = new SendWindow()
  readonly backlog = new SendBacklog()
  /** The bytes that small records may still take before the next large fragment. */
  #smallTurnBytes = 0
  #writer = newWriter(Protocol.first)
  #refused: Uint8Array[] = []
  #refusedBytes = 0

  constructor(deps: FrameSendBufferDeps) {
    this.#deps = deps
  }

  /**
   * The open frame. After each record, call {@link endRecord} or {@link endData}, and then read this
   * getter again.
   */
  get out(): ByteWriter {
    return this.#writer
  }

  get isEmpty(): boolean {
    return this.#writer.length === FRAME_HEAD_BYTES
  }

  get isBlocked(): boolean {
    return this.#refused.length > 0
  }

  get hasBacklog(): boolean {
    return !this.backlog.isEmpty
  }

  get awaitsEcho(): boolean {
    return this.#window.awaitsEcho
  }

  get waitingBytes(): number {
    return this.backlog.bytes + this.#refusedBytes + this.#writer.length
  }

  isWaiting(stream: StreamId): boolean {
    return this.backlog.has(stream)
  }

  fitsWindow(bytes: number): boolean {
    return this.backlog.isEmpty && bytes <= this.#window.roomBytes
  }

  /** A frame has one protocol, so a change sends the open frame. */
  useProtocol(protocol: number): void {
    if (protocol === this.#writer.protocol) return
    this.flush()
    this.#writer = newWriter(protocol)
  }

  endRecord(): void {
    if (this.#writer.length >= FRAME_FLUSH_BYTES) this.flush()
  }

  /** Ends a record that begins at offset `start`. Returns it if it has to join the backlog. */
  endData(stream: StreamId, start: number): WaitingRecord | undefined {
    const writer = this.#writer
    const bytes = writer.length - start
    if (this.fitsWindow(bytes)) {
      this.#onData(bytes)
      return undefined
    }
    // A slice of the shared pool would keep all of it in memory.
    const length = FRAME_HEAD_BYTES + bytes
    const frame = length < WRITER_BYTES_MIN ? Buffer.allocUnsafeSlow(length) : frameBuffers.allocate(length)
    frame.set(EMPTY_HEAD)
    writer.view().copy(frame, FRAME_HEAD_BYTES, start)
    frame[PROTOCOL_AT] = writer.protocol
    const record = this.backlog.add(stream, frame)
    this.#truncate(start)
    this.sendBacklog()
    return record
  }

  onEcho(bytes: number): void {
    this.#window.onEcho(bytes, this.#deps.now(), this.#deps.roundTripMs())
    this.sendBacklog()
  }

  tick(): void {
    this.#window.tick()
    // In a smaller window, the unmarked bytes could leave no room for ever.
    if (this.hasBacklog) this.#onData(0)
    this.sendBacklog()
  }

  flush(): void {
    if (this.isEmpty) return
    const frame = this.#takeFrame()
    if (!this.isBlocked && this.#deps.send(frame)) return
    this.#refused.push(frame)
    this.#refusedBytes += frame.length
  }

  /** Sends the backlog too, whatever the window says. */
  flushAll(): void {
    while (this.hasBacklog) this.#sendNext()
    this.flush()
  }

  retry(): void {
    let sent = 0
    while (sent < this.#refused.length && this.#deps.send(this.#refused[sent]!)) {
      this.#refusedBytes -= this.#refused[sent]!.length
      sent++
    }
    if (sent > 0) this.#refused = this.#refused.slice(sent)
  }

  clear(): void {
    this.backlog.clear()
    this.#refused = []
    this.#refusedBytes = 0
    this.#writer = newWriter(this.#writer.protocol)
  }

  /** Call this when `bypassesWindow` may have become true. */
  sendBacklog(): void {
    while (this.hasBacklog && (this.#window.roomBytes > 0 || this.#deps.bypassesWindow())) this.#sendNext()
  }

  /** Small and large records get equal parts, so neither starves. */
  #sendNext(): void {
    const small = this.backlog.peek('small')
    const large = this.backlog.peek('large')
    if (small !== undefined && (large === undefined || this.#smallTurnBytes > 0)) {
      this.#smallTurnBytes -= small.frame.length
      this.backlog.shift('small')
      this.#sendPart(small, small.frame.length)
      return
    }
    const { roomBytes, stepBytes } = this.#window
    const restBytes = large!.frame.length - large!.sentBytes
    const bytes = restBytes <= roomBytes ? restBytes : Math.min(restBytes, stepBytes)
    this.#smallTurnBytes = bytes
    if (bytes === restBytes) this.backlog.shift('large')
    this.#sendPart(large!, bytes)
  }

  #sendPart(record: WaitingRecord, bytes: number): void {
    const { frame, sentBytes } = record
    const { protocol } = this.#writer
    record.sentBytes += bytes
    if (bytes === frame.length) {
      this.useProtocol(frame[PROTOCOL_AT]!)
      this.#writer.raw(frame.subarray(FRAME_HEAD_BYTES))
      this.useProtocol(protocol)
    } else {
      this.#writer.u8(RecordKind.fragment).varint(frame.length - record.sentBytes)
      this.#writer.bytes(frame.subarray(sentBytes, record.sentBytes))
    }
    if (record.sentBytes === frame.length) frameBuffers.release(frame)
    this.#onData(bytes)
  }

  /** A mark ends its frame. Marks that arrived together would make a slow link look fast. */
  #onData(bytes: number): void {
    const window = this.#window
    window.onSent(bytes)
    if (!window.isMarkDue) {
      this.endRecord()
      return
    }
    const markedBytes = window.takeMark(this.#deps.now(), this.#deps.roundTripMs())
    this.#writer.u8(RecordKind.mark).varint(markedBytes)
    this.#writer.u8(this.hasBacklog ? 1 : 0)
    this.flush()
  }

  /** Copies the frame, because the transport takes ownership of it. */
  #takeFrame(): Uint8Array {
    const { length } = this.#writer
    assert(length <= FRAME_BYTES_MAX, 'a frame is within its limit')
    const frame = frameBuffers.allocate(length)
    this.#writer.view().copy(frame)
    frame.writeUIntBE(this.#deps.durableBatch(), CHECKSUM_BYTES, PROTOCOL_AT - CHECKSUM_BYTES)
    frame[PROTOCOL_AT] = this.#writer.protocol
    this.#truncate(FRAME_HEAD_BYTES)
    return frame
  }

  #truncate(length: number): void {
    const writer = this.#writer
    const isLarge = writer.length > (this.#deps.writerBytesMax ?? WRITER_BYTES_MAX)
    writer.truncate(length)
    if (isLarge) writer.resize(Math.max(length, WRITER_BYTES_MIN))
  }
}

function newWriter(protocol: number): ByteWriter {
  return new ByteWriter(WRITER_BYTES_MIN, protocol, frameBuffers).raw(EMPTY_HEAD)
}
