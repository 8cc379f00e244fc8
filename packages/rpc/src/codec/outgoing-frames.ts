import { Buffer } from 'node:buffer'
import { assert, ByteWriter, Protocol } from '@cordillera/base'
import {
  CHECKSUM_BYTES,
  EMPTY_HEAD,
  FRAME_BYTES_MAX,
  FRAME_FLUSH_BYTES,
  FRAME_HEAD_BYTES,
  PROTOCOL_AT,
} from './record.js'

/** A writer that grew beyond this is replaced, to release its memory. */
const WRITER_BYTES_MAX = 1024 * 1024

/**
 * The send buffer for one peer: the open frame, and finished frames that the transport refused.
 * Records keep their order and are never dropped, so writers must limit `waitingBytes` themselves.
 */
export class OutgoingFrames {
  readonly #send: (frame: Uint8Array) => boolean
  readonly #durableBatch: () => number
  readonly #writerBytesMax: number
  #writer = newWriter(Protocol.first)
  #waiting: Uint8Array[] = []
  #waitingBytes = 0

  /** `durableBatch` is read when a frame is complete, so it covers every acknowledgement inside. */
  constructor(send: (frame: Uint8Array) => boolean, durableBatch: () => number, writerBytesMax = WRITER_BYTES_MAX) {
    this.#writerBytesMax = writerBytesMax
    this.#send = send
    this.#durableBatch = durableBatch
  }

  /** The open frame. Call {@link endRecord} after each record, then read this getter again. */
  get out(): ByteWriter {
    return this.#writer
  }

  get isEmpty(): boolean {
    return this.#writer.length === FRAME_HEAD_BYTES
  }

  get isBlocked(): boolean {
    return this.#waiting.length > 0
  }

  get waitingBytes(): number {
    return this.#waitingBytes + this.#writer.length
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

  flush(): void {
    if (this.isEmpty) return
    const frame = this.#takeFrame()
    if (!this.isBlocked && this.#send(frame)) return
    this.#waiting.push(frame)
    this.#waitingBytes += frame.length
  }

  retry(): void {
    let sent = 0
    while (sent < this.#waiting.length && this.#send(this.#waiting[sent]!)) {
      this.#waitingBytes -= this.#waiting[sent]!.length
      sent++
    }
    if (sent > 0) this.#waiting = this.#waiting.slice(sent)
  }

  clear(): void {
    this.#waiting = []
    this.#waitingBytes = 0
    this.#writer = newWriter(this.#writer.protocol)
  }

  /** Copies the frame, because the transport takes ownership of it. */
  #takeFrame(): Uint8Array {
    const { length } = this.#writer
    assert(length <= FRAME_BYTES_MAX, 'a frame is within its limit')
    const frame = Buffer.allocUnsafe(length)
    this.#writer.view().copy(frame)
    frame.writeUIntBE(this.#durableBatch(), CHECKSUM_BYTES, PROTOCOL_AT - CHECKSUM_BYTES)
    frame[PROTOCOL_AT] = this.#writer.protocol
    if (length > this.#writerBytesMax) this.#writer = newWriter(this.#writer.protocol)
    else {
      this.#writer.clear()
      this.#writer.raw(EMPTY_HEAD)
    }
    return frame
  }
}

function newWriter(protocol: number): ByteWriter {
  return new ByteWriter(16 * 1024, protocol).raw(EMPTY_HEAD)
}
