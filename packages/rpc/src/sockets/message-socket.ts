import type { Buffer } from 'node:buffer'
import type { Socket } from 'node:net'
import { type CertificateName, certificateError, certificateName, frameBuffers } from '@cordillera/base'
import type { WebSocket } from 'ws'
import { writeFrameChecksum } from './frame-checksum.js'

interface SocketEvents {
  onMessage(message: Buffer): void
  /** Called once, after the last message. */
  onClose(error: Error | undefined): void
}

/**
 * A WebSocket for binary messages. Received buffers are never reused, so views of them stay valid.
 * It counts raw TCP bytes, so an unauthenticated peer cannot make `ws` buffer a large message.
 */
export class MessageSocket {
  /** The name in the other side's verified certificate. */
  readonly certificateName: CertificateName | undefined
  readonly #ws: WebSocket
  readonly #tcp: Socket
  #events: SocketEvents | undefined
  #error: Error | undefined
  #allowedBytes: number

  constructor(ws: WebSocket, tcp: Socket, bytesMax: number) {
    this.certificateName = certificateName(tcp)
    this.#ws = ws
    this.#tcp = tcp
    this.#allowedBytes = bytesMax
    const onData = (chunk: Buffer): void => {
      this.#allowedBytes -= chunk.length
      if (this.#allowedBytes < 0) this.#fail('the peer exceeded its byte limit')
      else if (this.#allowedBytes === Number.POSITIVE_INFINITY) tcp.off('data', onData)
    }
    tcp.on('data', onData)
    ws.on('message', (data, isBinary) => {
      if (isBinary) this.#events?.onMessage(data as Buffer)
      else this.#fail('unexpected text message')
    })
    ws.on('error', (error) => {
      this.#error ??= error
      ws.terminate()
    })
    ws.on('close', (code, reason) => {
      const events = this.#events
      this.#events = undefined
      if (code === POLICY_VIOLATION) this.#error ??= new Error(`refused: ${reason}`)
      events?.onClose(this.#error)
    })
  }

  get remoteHost(): string {
    return this.#tcp.remoteAddress ?? 'unknown'
  }

  get remote(): string {
    return `${this.remoteHost}:${this.#tcp.remotePort ?? 0}`
  }

  get bytesRead(): number {
    return this.#tcp.bytesRead
  }

  get certificateError(): string | undefined {
    return certificateError(this.#tcp)
  }

  /** Replaces the listener. */
  listen(events: SocketEvents | undefined): void {
    this.#events = events
  }

  /** Sets how many more bytes the peer may send. `Infinity` removes the limit for good. */
  allow(bytes: number): void {
    this.#allowedBytes = bytes
  }

  /** Reports received bytes before the messages that they complete. */
  meter(onBytes: (bytes: number) => void): void {
    this.#tcp.prependListener('data', (chunk: Buffer) => onBytes(chunk.length + CHUNK_BYTES))
  }

  setPaused(isPaused: boolean): void {
    if (isPaused) this.#ws.pause()
    else this.#ws.resume()
  }

  get #isOpen(): boolean {
    return this.#ws.readyState === this.#ws.OPEN
  }

  /** Takes ownership of `message`. Does nothing unless the socket is open. */
  send(message: Uint8Array): void {
    if (this.#isOpen) this.#ws.send(message, SEND_OPTIONS)
  }

  /**
   * Adds the checksum, sends the frame, and then releases its memory. Returns false, and leaves the
   * frame to the caller, if the socket is closed or its queue is full.
   */
  sendFrame(frame: Uint8Array, queueBytesMax: number, onSent?: () => void): boolean {
    const queuedBytes = this.#ws.bufferedAmount
    if (!this.#isOpen || (queuedBytes > 0 && queuedBytes + frame.length > queueBytesMax)) return false
    writeFrameChecksum(frame)
    this.#ws.send(frame, SEND_OPTIONS, (error) => {
      if (!error) frameBuffers.release(frame)
      onSent?.()
    })
    return true
  }

  /** Sends the queued messages, then closes. */
  close(): void {
    this.#ws.close(1000)
  }

  /** Stops listening, and closes with the reason in the close frame. */
  refuse(reason: string): void {
    this.#events = undefined
    this.#ws.close(POLICY_VIOLATION, reason.slice(0, REASON_CHARS_MAX))
    // The budget no longer covers the socket, so it must not keep or receive much.
    if (this.#ws.bufferedAmount > REFUSED_BYTES_MAX) this.#ws.terminate()
    let bytesLeft = REFUSED_BYTES_MAX
    this.meter((bytes) => {
      bytesLeft -= bytes
      if (bytesLeft < 0) this.#ws.terminate()
    })
  }

  terminate(): void {
    this.#ws.terminate()
  }

  #fail(what: string): void {
    this.#error ??= new Error(what)
    this.#ws.terminate()
  }
}

/** The objects of one received chunk, however short it is. */
const CHUNK_BYTES = 256
/** Lets a few messages in flight pass, so that a refused client can still read the reason. */
const REFUSED_BYTES_MAX = 256 * 1024
/** RFC 6455, section 7.4.1. */
const POLICY_VIOLATION = 1008
/** A close reason holds 123 bytes, and a character takes up to three. */
const REASON_CHARS_MAX = 41

const SEND_OPTIONS = { binary: true, compress: false, fin: true } as const
