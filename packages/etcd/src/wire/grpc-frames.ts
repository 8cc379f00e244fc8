import { Buffer } from 'node:buffer'
import { EtcdError, Status } from '../errors.js'
import { type MessageType, malformed } from './message-type.js'
import { encode } from './protobuf.js'

/**
 * A flag for compression and a length precede each message.
 * Source: https://github.com/grpc/grpc/blob/master/doc/PROTOCOL-HTTP2.md
 */
const PREFIX_BYTES = 5

export function encodeFrame(type: MessageType, message: object): Buffer {
  const frame = encode(type, message, PREFIX_BYTES)
  frame[0] = 0
  frame.writeUInt32BE(frame.length - PREFIX_BYTES, 1)
  return frame
}

export interface FrameListener {
  /** Comes before the message takes any memory, and may throw to refuse it. */
  onLength?(bytes: number): void
  onMessage(message: Buffer): void
}

/** Splits a gRPC stream into messages. It copies them, because a view would pin a whole read. */
export class FrameReader {
  readonly #bytesMax: number
  readonly #listener: FrameListener
  #prefixBytes = 0
  #missingBytes = 0
  #message: Buffer | undefined

  constructor(bytesMax: number, listener: FrameListener) {
    this.#bytesMax = bytesMax
    this.#listener = listener
  }

  get isInMessage(): boolean {
    return this.#prefixBytes > 0
  }

  /** Throws an `EtcdError`, or the listener's error. The reader is useless after that. */
  push(chunk: Buffer): void {
    for (let at = 0; at < chunk.length; ) {
      if (this.#message === undefined) this.#readPrefix(chunk[at++]!)
      const message = this.#message
      if (message === undefined) continue
      const copied = chunk.copy(message, message.length - this.#missingBytes, at)
      at += copied
      this.#missingBytes -= copied
      if (this.#missingBytes > 0) return
      this.#message = undefined
      this.#prefixBytes = 0
      this.#listener.onMessage(message)
    }
  }

  #readPrefix(byte: number): void {
    if (this.#prefixBytes === 0 && byte !== 0) throw malformed('it is marked as compressed')
    const length = this.#missingBytes * 256 + byte
    this.#missingBytes = length
    if (++this.#prefixBytes < PREFIX_BYTES) return
    if (length > this.#bytesMax) {
      // The same text as in etcd.
      const text = `grpc: received message larger than max (${length} vs. ${this.#bytesMax})`
      throw new EtcdError(Status.RESOURCE_EXHAUSTED, text)
    }
    this.#listener.onLength?.(length)
    this.#message = Buffer.allocUnsafe(length)
  }
}
