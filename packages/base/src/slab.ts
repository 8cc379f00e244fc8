import { Buffer } from 'node:buffer'
import { assert } from './assert.js'

/**
 * Hands out memory for bytes that outlive the current turn, which must stay out of Node's buffer
 * pool. `Buffer.from`, `concat` and `allocUnsafe` all use that pool. A few bytes there keep a whole
 * pool of dead replies alive, and its size is up to Node.js and the application.
 *
 * Small pieces share a buffer, because one of their own costs more than filling it. So use one slab
 * for bytes that die at about the same time. No part of a buffer is handed out twice.
 */
export class Slab {
  /** Pieces up to this size share a buffer, which leaves at most a quarter of it unused. */
  readonly sharedBytesMax: number
  readonly #bufferBytes: number
  #buffer = Buffer.alloc(0)
  #usedBytes = 0

  constructor(bufferBytes = 8192) {
    this.#bufferBytes = bufferBytes
    this.sharedBytesMax = bufferBytes / 4
  }

  /** The memory is not initialized. */
  allocate(bytes: number): Buffer {
    // All databases of a thread share a slab, so one wrong size must not spoil its position.
    assert(Number.isInteger(bytes) && bytes >= 0, 'a slab allocates a whole number of bytes')
    if (bytes > this.sharedBytesMax) return Buffer.allocUnsafeSlow(bytes)
    if (this.#usedBytes + bytes > this.#buffer.length) {
      this.#buffer = Buffer.allocUnsafeSlow(this.#bufferBytes)
      this.#usedBytes = 0
    }
    this.#usedBytes += bytes
    return this.#buffer.subarray(this.#usedBytes - bytes, this.#usedBytes)
  }

  /** True for a recent piece of this slab. */
  holds(bytes: Uint8Array): boolean {
    return bytes.buffer === this.#buffer.buffer
  }

  copy(bytes: Uint8Array): Buffer {
    const copy = this.allocate(bytes.length)
    copy.set(bytes)
    return copy
  }

  /** Copies a view that fills less than half of its buffer, so that the buffer can be freed. */
  unpin<Bytes extends Uint8Array>(view: Bytes): Bytes | Buffer {
    return 2 * view.length >= view.buffer.byteLength ? view : this.copy(view)
  }
}

/** For log entries, which stay in the entry cache until the log is compacted. */
export const entrySlab = new Slab()
/** For the parts of a request or its answer, which may wait until a deadline. */
export const requestSlab = new Slab()

/** Copies into a buffer that nothing else shares, for bytes with a lifetime of their own. */
export function unpooledCopy(bytes: Uint8Array): Buffer {
  const copy = Buffer.allocUnsafeSlow(bytes.length)
  copy.set(bytes)
  return copy
}

/** Like {@link unpooledCopy}, for several parts. */
export function unpooledConcat(parts: readonly Uint8Array[]): Buffer {
  const whole = Buffer.allocUnsafeSlow(parts.reduce((sum, { length }) => sum + length, 0))
  let at = 0
  for (const part of parts) {
    whole.set(part, at)
    at += part.length
  }
  return whole
}
