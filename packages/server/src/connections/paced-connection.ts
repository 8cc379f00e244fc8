import type { Buffer } from 'node:buffer'
import type { IncomingMessage, Server, ServerResponse } from 'node:http'
import type { Socket } from 'node:net'
import { overloaded } from '../load/memory-budget.js'
import { closeWithProblem } from '../problem.js'
import type { ServerDeps } from '../server-deps.js'

/**
 * Passes the bytes of a connection to `node:http` one request at a time.
 *
 * Otherwise `node:http` would start all pipelined requests at once, and a packet of a few KiB can
 * hold hundreds of scans. Here, a pipelined request stays in the socket's buffer until the previous
 * one is answered. This class looks for the ends of requests only to decide how much to pass on.
 * Every byte reaches `node:http` unchanged and in order.
 */
export class PacedConnections {
  readonly #deps: ServerDeps
  readonly #bySocket = new Map<Socket, PacedConnection>()
  readonly #attachParser: (socket: Socket) => void

  /** From now on, `server` parses only the connections that are passed to {@link accept}. */
  constructor(server: Server, deps: ServerDeps) {
    this.#deps = deps
    const listeners = server.listeners('connection') as ((socket: Socket) => void)[]
    server.removeAllListeners('connection')
    this.#attachParser = (socket) => {
      for (const listener of listeners) listener.call(server, socket)
    }
    for (const event of ['request', 'checkContinue']) {
      server.prependListener(event, (req, res) => this.#bySocket.get(req.socket)?.onRequest(req, res))
    }
    server.on('timeout', (socket: Socket) => {
      // A client that is waiting for us is not inactive.
      if (socket.writableLength > 0 || this.#bySocket.get(socket)?.response === undefined) socket.destroy()
    })
    deps.gate.onClosing(() => {
      for (const { response } of this.#bySocket.values()) if (response !== undefined) response.shouldKeepAlive = false
    })
  }

  accept(socket: Socket): void {
    this.#attachParser(socket)
    this.#bySocket.set(socket, new PacedConnection(socket, this.#deps))
    socket.on('close', () => this.#bySocket.delete(socket))
  }
}

const HEAD_END = '\r\n\r\n'

class PacedConnection {
  /** Set from the start of a request until its answer is sent. */
  response: ServerResponse | undefined
  readonly #socket: Socket & { readonly _paused?: boolean }
  readonly #deps: ServerDeps
  readonly #parse: (chunk: Buffer) => void
  #request: IncomingMessage | undefined
  /** Always 0 for a chunked body. */
  #bodyBytesLeft = 0
  /** The last bytes, in case the end of a head arrives in two pieces. */
  #tail = ''
  #headBytes = 0
  #keptBytes = 0
  #isRefused = false

  constructor(socket: Socket, deps: ServerDeps) {
    this.#socket = socket
    this.#deps = deps
    const listener = socket.listeners('data')[0] as (chunk: Buffer) => void
    this.#parse = listener
    // node:http reads from the socket's handle until it sees another listener for data.
    socket.on('data', this.#onData)
    socket.off('data', listener)
  }

  onRequest(req: IncomingMessage, res: ServerResponse): void {
    this.#request = req
    this.response = res
    if (this.#deps.gate.closing) res.shouldKeepAlive = false
    this.#bodyBytesLeft = Number(req.headers['content-length'] ?? 0)
    this.#deps.budget.tryResize(this.#socket, this.#headBytes, 0)
    this.#headBytes = 0
    res.once('close', () => {
      if (this.#request === req) this.#onAnswered()
    })
  }

  readonly #onData = (chunk: Buffer): void => {
    this.#deps.budget.tryResize(this.#socket, this.#keptBytes, 0)
    this.#keptBytes = 0
    let at = 0
    while (at < chunk.length && this.#socket.writable && !this.#isRefused) {
      if (!this.#canParse()) {
        this.#putBack(chunk.subarray(at))
        return
      }
      const piece = chunk.subarray(at, this.#endOfPiece(chunk, at))
      at += piece.length
      this.#pass(piece)
    }
  }

  /** `node:http` sets `_paused` while answers wait for the client. It accepts no bytes then. */
  #canParse(): boolean {
    const isBusy = this.response !== undefined && this.#request?.complete === true
    return !isBusy && !this.#socket._paused && !this.#socket.isPaused()
  }

  #pass(piece: Buffer): void {
    const before = this.#request
    const isBody = this.#bodyBytesLeft > 0 || before?.complete === false
    if (isBody) this.#bodyBytesLeft = Math.max(0, this.#bodyBytesLeft - piece.length)
    this.#parse(piece)
    if (isBody || this.#request !== before) return
    const headBytes = this.#headBytes + piece.length
    if (this.#deps.budget.tryResize(this.#socket, this.#headBytes, headBytes)) this.#headBytes = headBytes
    else this.#refuse()
  }

  /** A piece ends with the declared body, or at the next empty line. */
  #endOfPiece(chunk: Buffer, at: number): number {
    if (this.#bodyBytesLeft > 0) return Math.min(chunk.length, at + this.#bodyBytesLeft)
    const seam = this.#tail + chunk.toString('latin1', at, at + HEAD_END.length - 1)
    const inSeam = seam.indexOf(HEAD_END)
    const found = inSeam < 0 ? chunk.indexOf(HEAD_END, at, 'latin1') : at + inSeam - this.#tail.length
    const end = found < 0 ? chunk.length : found + HEAD_END.length
    this.#tail = found < 0 ? (this.#tail + chunk.toString('latin1', Math.max(at, end - 3), end)).slice(-3) : ''
    return end
  }

  /** Puts the rest back into the socket's buffer. It arrives again when the socket is resumed. */
  #putBack(rest: Buffer): void {
    this.#socket.pause()
    this.#isRefused = !this.#deps.budget.tryResize(this.#socket, 0, rest.length)
    if (this.#isRefused) return
    this.#keptBytes = rest.length
    this.#socket.unshift(rest)
  }

  #onAnswered(): void {
    this.response = undefined
    if (this.#isRefused) this.#refuse()
    else if (!this.#socket._paused) this.#socket.resume()
  }

  #refuse(): void {
    this.#isRefused = true
    closeWithProblem(this.#socket, overloaded())
  }
}
