import type { Buffer } from 'node:buffer'
import type { IncomingMessage, ServerResponse } from 'node:http'
import type { Socket } from 'node:net'
import { type HeldBytes, overloaded } from './held-bytes.js'
import { rawProblem } from './problem.js'

/**
 * Passes the bytes of a connection to `node:http` one request at a time.
 *
 * Otherwise `node:http` would start all pipelined requests at once, and a packet of a few KiB can
 * hold hundreds of scans. Here, a pipelined request stays in the socket's buffer until the previous
 * one is answered. This class looks for the ends of requests only to decide how much to pass on.
 * Every byte reaches `node:http` unchanged and in order.
 */
export class PacedConnections {
  readonly #held: HeldBytes
  readonly #bySocket = new WeakMap<Socket, PacedConnection>()

  constructor(held: HeldBytes) {
    this.#held = held
  }

  /** To be called once `node:http` has taken the connection, before any byte arrives. */
  add(socket: Socket): void {
    this.#bySocket.set(socket, new PacedConnection(socket, this.#held))
  }

  /** To be called for every request, before it is handled. */
  onRequest(req: IncomingMessage, res: ServerResponse): void {
    this.#bySocket.get(req.socket)?.onRequest(req, res)
  }

  /**
   * Closes a connection that was inactive for a while, unless a request is still being answered.
   */
  onTimeout(socket: Socket): void {
    if (socket.writableLength > 0 || this.#bySocket.get(socket)?.isAnswered !== false) socket.destroy()
  }
}

const HEAD_END = '\r\n\r\n'

class PacedConnection {
  /** Of the latest request. */
  isAnswered = true
  readonly #socket: Socket & { readonly _paused?: boolean }
  readonly #held: HeldBytes
  readonly #parse: (chunk: Buffer) => void
  #request: IncomingMessage | undefined
  /** Of a body with a declared length. */
  #bodyBytesLeft = 0
  /** The last bytes, in case the end of a head arrives in two pieces. */
  #seam = ''
  #headBytes = 0
  #keptBytes = 0
  #isRefused = false

  constructor(socket: Socket, held: HeldBytes) {
    this.#socket = socket
    this.#held = held
    const listener = socket.listeners('data')[0] as (chunk: Buffer) => void
    this.#parse = listener
    // node:http reads from the socket's handle until it sees another listener for data.
    socket.on('data', this.#onData)
    socket.off('data', listener)
  }

  onRequest(req: IncomingMessage, res: ServerResponse): void {
    this.#request = req
    this.isAnswered = false
    this.#bodyBytesLeft = Number(req.headers['content-length'] ?? 0)
    this.#held.tryResize(this.#socket, this.#headBytes, 0)
    this.#headBytes = 0
    res.once('close', () => {
      if (this.#request === req) this.#onAnswered()
    })
  }

  readonly #onData = (chunk: Buffer): void => {
    this.#held.tryResize(this.#socket, this.#keptBytes, 0)
    this.#keptBytes = 0
    let at = 0
    while (at < chunk.length && this.#socket.writable && !this.#isRefused) {
      if (!this.#mayGoOn()) {
        this.#keep(chunk.subarray(at))
        return
      }
      const piece = chunk.subarray(at, this.#endOfPiece(chunk, at))
      at += piece.length
      this.#pass(piece)
    }
  }

  /** `node:http` sets `_paused` while answers wait for the client. It accepts no bytes then. */
  #mayGoOn(): boolean {
    const isBusy = !this.isAnswered && this.#request?.complete === true
    return !isBusy && !this.#socket._paused && !this.#socket.isPaused()
  }

  #pass(piece: Buffer): void {
    const before = this.#request
    const isBody = this.#bodyBytesLeft > 0 || before?.complete === false
    if (isBody) this.#bodyBytesLeft = Math.max(0, this.#bodyBytesLeft - piece.length)
    this.#parse(piece)
    if (isBody || this.#request !== before) return
    const headBytes = this.#headBytes + piece.length
    if (this.#held.tryResize(this.#socket, this.#headBytes, headBytes)) this.#headBytes = headBytes
    else this.#refuse()
  }

  /** Up to the end of the body, or of the next head. */
  #endOfPiece(chunk: Buffer, at: number): number {
    if (this.#bodyBytesLeft > 0) return Math.min(chunk.length, at + this.#bodyBytesLeft)
    const seam = this.#seam + chunk.toString('latin1', at, at + HEAD_END.length - 1)
    const inSeam = seam.indexOf(HEAD_END)
    const found = inSeam < 0 ? chunk.indexOf(HEAD_END, at, 'latin1') : at + inSeam - this.#seam.length
    const end = found < 0 ? chunk.length : found + HEAD_END.length
    this.#seam = found < 0 ? (this.#seam + chunk.toString('latin1', Math.max(at, end - 3), end)).slice(-3) : ''
    return end
  }

  /** Puts the rest back into the socket's buffer. It arrives again when the socket is resumed. */
  #keep(rest: Buffer): void {
    this.#socket.pause()
    this.#isRefused = !this.#held.tryResize(this.#socket, 0, rest.length)
    if (this.#isRefused) return
    this.#keptBytes = rest.length
    this.#socket.unshift(rest)
  }

  #onAnswered(): void {
    this.isAnswered = true
    if (this.#isRefused) this.#refuse()
    else if (!this.#socket._paused) this.#socket.resume()
  }

  #refuse(): void {
    this.#isRefused = true
    if (this.#socket.writable) {
      this.#socket.end(rawProblem(overloaded()), 'latin1', () => this.#socket.destroySoon())
    }
  }
}
