import { Buffer } from 'node:buffer'
import type { Socket } from 'node:net'
import { frameBuffers } from '@cordillera/base'
import { FRAME_BYTES_MAX } from '@cordillera/rpc'

const LENGTH_BYTES = 4
/** A lone frame may exceed this. */
const QUEUE_BYTES_MAX = 16 << 20

/** Carries frames over a local socket, each after its length. It never keeps the process alive. */
export class FrameSocket {
  readonly socket: Socket
  onFrame: (frame: Buffer) => void = () => {}
  #chunks: Buffer[] = []
  #bytes = 0
  #wantedBytes = LENGTH_BYTES

  constructor(socket: Socket) {
    this.socket = socket.unref()
    // Every error is followed by `close`.
    socket.on('error', () => {})
    socket.on('data', (chunk: Buffer) => this.#onData(chunk))
  }

  /**
   * Sends the frame, and then releases its memory. Returns false, and leaves the frame to the
   * caller, if the socket is closed or its queue is full.
   */
  send(frame: Uint8Array, onSent?: () => void): boolean {
    const { socket } = this
    if (!socket.writable || socket.writableLength > QUEUE_BYTES_MAX) return false
    const length = Buffer.allocUnsafe(LENGTH_BYTES)
    length.writeUInt32BE(frame.length)
    socket.cork()
    socket.write(length)
    socket.write(frame, (error) => {
      if (!error) frameBuffers.release(frame)
      onSent?.()
    })
    socket.uncork()
    return true
  }

  /** No frame is delivered afterwards. */
  close(): void {
    this.socket.destroy()
  }

  #onData(chunk: Buffer): void {
    this.#chunks.push(chunk)
    this.#bytes += chunk.length
    if (this.#bytes < this.#wantedBytes) return
    let rest = this.#chunks.length === 1 ? chunk : Buffer.concat(this.#chunks)
    while (!this.socket.destroyed) {
      const length = rest.length < LENGTH_BYTES ? 0 : rest.readUInt32BE()
      if (length > FRAME_BYTES_MAX) this.close()
      this.#wantedBytes = LENGTH_BYTES + length
      if (rest.length < this.#wantedBytes) break
      this.onFrame(rest.subarray(LENGTH_BYTES, this.#wantedBytes))
      rest = rest.subarray(this.#wantedBytes)
    }
    this.#chunks = rest.length === 0 ? [] : [rest]
    this.#bytes = rest.length
  }
}
