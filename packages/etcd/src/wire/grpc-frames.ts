import { Buffer } from 'node:buffer'
import { CordilleraError, requestSlab } from '@cordillera/base'
import { EtcdError, Status } from '../errors.js'
import { type MessageType, malformed } from './message-type.js'
import { encode } from './protobuf.js'

/**
 * A flag for compression and a length precede each message.
 * Source: https://github.com/grpc/grpc/blob/master/doc/PROTOCOL-HTTP2.md
 */
const PREFIX_BYTES = 5
const NO_MESSAGE = Buffer.alloc(0)
/** A buffer is at most this many times what has arrived, so a prefix alone causes no garbage. */
const GROWTH = 16

/** The message may go on with `restBytes` of further fields, which the caller sends next. */
export function encodeFrame(type: MessageType, message: object, restBytes = 0): Buffer {
  const frame = encode(type, message, PREFIX_BYTES)
  frame[0] = 0
  frame.writeUInt32BE(frame.length - PREFIX_BYTES + restBytes, 1)
  return frame
}

export interface FrameListener {
  /** Comes before the message takes any memory, and may throw to refuse it. */
  onLength?(bytes: number): void
  onMessage(message: Buffer): void
}

/** Splits a gRPC stream into messages. It copies them, because a view would pin a whole read. */
export class GrpcFrameReader {
  readonly #bytesMax: number
  readonly #listener: FrameListener
  #prefixBytes = 0
  #length = 0
  #receivedBytes = 0
  #message: Buffer = NO_MESSAGE

  constructor(bytesMax: number, listener: FrameListener) {
    this.#bytesMax = bytesMax
    this.#listener = listener
  }

  get isInMessage(): boolean {
    return this.#prefixBytes > 0
  }

  /** Throws an `EtcdError`, or the listener's error. The reader is useless after that. */
  push(chunk: Buffer): void {
    for (let at = 0; at < chunk.length;) {
      if (this.#prefixBytes < PREFIX_BYTES) this.#readPrefix(chunk[at++]!)
      if (this.#prefixBytes < PREFIX_BYTES) continue
      const end = Math.min(this.#length, this.#receivedBytes + chunk.length - at)
      if (end > this.#message.length) {
        const grown = requestSlab.allocate(Math.min(this.#length, GROWTH * end))
        this.#message.copy(grown, 0, 0, this.#receivedBytes)
        this.#message = grown
      }
      const message = this.#message
      at += chunk.copy(message, this.#receivedBytes, at)
      this.#receivedBytes = end
      if (end < this.#length) return
      this.#message = NO_MESSAGE
      this.#prefixBytes = 0
      this.#length = 0
      this.#receivedBytes = 0
      this.#listener.onMessage(message)
    }
  }

  #readPrefix(byte: number): void {
    if (this.#prefixBytes === 0 && byte !== 0) throw malformed('it is marked as compressed')
    const length = this.#length * 256 + byte
    this.#length = length
    if (++this.#prefixBytes < PREFIX_BYTES) return
    if (length > this.#bytesMax) {
      // The same text as in etcd.
      const text = `grpc: received message larger than max (${length} vs. ${this.#bytesMax})`
      throw new EtcdError(Status.RESOURCE_EXHAUSTED, text, new CordilleraError('VALUE_TOO_LARGE'))
    }
    this.#listener.onLength?.(length)
  }
}
