import type { Buffer } from 'node:buffer'
import type { IncomingMessage, Server, ServerResponse } from 'node:http'
import type { Socket } from 'node:net'
import { badRequest, outOfMemory, SMALL_CALL_BYTES } from '@cordillera/base'
import { resumeUnlessLeft } from '../load/accept-starvation-guard.js'
import { closeWithProblem } from '../messages/problem.js'
import type { ServerDeps } from '../server-deps.js'
import { lateRequest } from './request-head.js'
import { SocketMemoryAccount } from './socket-memory-account.js'

/**
 * Passes the bytes of a connection to `node:http` one request at a time.
 *
 * Otherwise `node:http` would start all pipelined requests at once, and a packet of a few KiB can
 * hold hundreds of scans. Here, a pipelined request stays in the socket's buffer until the previous
 * one is answered. This class looks for the ends of requests only to decide how much to pass on.
 * Every byte reaches `node:http` unchanged and in order.
 */
export class SerialHttpConnections {
  readonly #deps: ServerDeps
  readonly #bySocket = new Map<Socket, SerialHttpConnection>()
  readonly #attachParser: (socket: Socket) => void

  /** From now on, `server` parses only the connections that are passed to {@link accept}. */
  constructor(server: Server, deps: ServerDeps) {
    this.#deps = deps
    const listeners = server.listeners('connection') as ((socket: Socket) => void)[]
    server.removeAllListeners('connection')
    this.#attachParser = (socket) => {
      for (const listener of listeners) listener.call(server, socket)
    }
    for (const event of ['request', 'checkContinue', 'checkExpectation']) {
      server.prependListener(event, (req, res) => this.#bySocket.get(req.socket)?.onRequest(req, res))
    }
    server.on('timeout', (socket: Socket) => {
      const response = this.#bySocket.get(socket)?.response
      if (socket.writableLength > 0 || response === undefined) socket.destroy()
      // A client that is waiting for us has not stalled.
      else if (!response.req.complete && !response.req.isPaused()) closeWithProblem(socket, lateRequest())
    })
    deps.requestGate.onClosing(() => {
      for (const { response } of this.#bySocket.values()) if (response !== undefined) response.shouldKeepAlive = false
    })
  }

  accept(socket: Socket): void {
    this.#attachParser(socket)
    this.#bySocket.set(socket, new SerialHttpConnection(socket, this.#deps))
    socket.on('close', () => this.#bySocket.delete(socket))
  }

  get size(): number {
    return this.#bySocket.size
  }

  endAfterNextAnswer(socket: Socket): void {
    const connection = this.#bySocket.get(socket)
    if (connection !== undefined) connection.isEnding = true
  }

  /** Closes the oldest connection without a running request, even if it has sent part of a head. */
  dropIdle(among?: ReadonlySet<Socket>): boolean {
    for (const [socket, { response }] of this.#bySocket) {
      if (response !== undefined || socket.destroyed || among?.has(socket) === false) continue
      socket.destroy()
      return true
    }
    return false
  }
}

const HEAD_END = '\r\n\r\n'

class SerialHttpConnection {
  /** Set from the start of a request until its answer is sent. */
  response: ServerResponse | undefined
  isEnding = false
  readonly #socket: Socket & { readonly _paused?: boolean }
  readonly #deps: ServerDeps
  readonly #parse: (chunk: Buffer) => void
  #request: IncomingMessage | undefined
  /** Always 0 for a chunked body. */
  #bodyBytesLeft = 0
  /** The last bytes, in case the end of a head arrives in two chunks. */
  #tail = ''
  #headBytes = 0
  /** Counts a head until its request is answered. */
  readonly #head: SocketMemoryAccount
  readonly #kept: SocketMemoryAccount
  #isRefused = false
  #isYielding = false

  constructor(socket: Socket, deps: ServerDeps) {
    this.#socket = socket
    this.#deps = deps
    this.#head = new SocketMemoryAccount(deps, socket)
    this.#kept = new SocketMemoryAccount(deps, socket)
    socket.once('close', () => {
      this.#head.release()
      this.#kept.release()
    })
    const listener = socket.listeners('data')[0] as (chunk: Buffer) => void
    this.#parse = listener
    // node:http reads from the socket's handle until it sees another listener for data.
    socket.on('data', this.#onData)
    socket.off('data', listener)
  }

  onRequest(req: IncomingMessage, res: ServerResponse): void {
    this.#request = req
    this.response = res
    if (this.isEnding || this.#deps.requestGate.endsConnections) res.shouldKeepAlive = false
    this.#bodyBytesLeft = Number(req.headers['content-length'] ?? 0)
    this.#headBytes = 0
    res.once('close', () => {
      this.#head.release()
      if (this.#request === req) this.#onAnswered()
    })
  }

  /** Ends the wait for the `AcceptStarvationGuard`. */
  resume(): void {
    if (!this.#socket._paused) resumeUnlessLeft(this.#socket)
  }

  readonly #onData = (chunk: Buffer): void => {
    this.#kept.release()
    const isBetweenRequests = this.response === undefined && this.#request?.complete !== false && this.#headBytes === 0
    if (isBetweenRequests && chunk.length <= SMALL_CALL_BYTES && this.#deps.acceptGuard.tryHold(this)) {
      this.#putBack(chunk)
      return
    }
    let at = 0
    while (at < chunk.length && this.#socket.writable && !this.#isRefused) {
      if (!this.#canParse()) {
        this.#putBack(chunk.subarray(at))
        return
      }
      const fragment = chunk.subarray(at, this.#endOfFragment(chunk, at))
      at += fragment.length
      const isHead = this.#bodyBytesLeft === 0 && this.#request?.complete !== false
      if (isHead && !this.#tryGrowHead(fragment.length)) return
      const isChunked = !isHead && this.#bodyBytesLeft === 0
      this.#bodyBytesLeft = Math.max(0, this.#bodyBytesLeft - fragment.length)
      this.#parse(fragment)
      // Tiny chunks and empty lines take far longer to parse than their size suggests.
      const isCostly = chunk.length > SMALL_CALL_BYTES && (isChunked || this.#headBytes > 0)
      if (isCostly && this.#deps.slicer.isOver()) void this.#yield()
    }
  }

  async #yield(): Promise<void> {
    this.#isYielding = true
    await this.#deps.slicer.next()
    this.#isYielding = false
    if (!this.#socket._paused) this.#socket.resume()
  }

  /** `node:http` sets `_paused` while answers wait for the client. It accepts no bytes then. */
  #canParse(): boolean {
    const isBusy = this.response !== undefined && this.#request?.complete === true
    return !isBusy && !this.#isYielding && !this.#socket._paused && !this.#socket.isPaused()
  }

  #tryGrowHead(bytes: number): boolean {
    const { limits } = this.#deps
    // The limit of node:http usually applies first, but it does not count empty lines or padding.
    if (this.#headBytes > 2 * limits.headBytesMax) this.#refuse(badRequest('the request head is too long'))
    else if (this.#head.tryResize(this.#headBytes + bytes)) this.#headBytes += bytes
    else this.#refuse()
    return !this.#isRefused
  }

  /** A fragment ends with the declared body, or at the next empty line. */
  #endOfFragment(chunk: Buffer, at: number): number {
    if (this.#bodyBytesLeft > 0) return Math.min(chunk.length, at + this.#bodyBytesLeft)
    const seam = this.#tail + chunk.toString('latin1', at, at + HEAD_END.length - 1)
    const inSeam = seam.indexOf(HEAD_END)
    const found = inSeam < 0 ? chunk.indexOf(HEAD_END, at, 'latin1') : at + inSeam - this.#tail.length
    // A match that starts in the previous chunk has a negative position.
    const isFound = inSeam >= 0 || found >= 0
    this.#tail = isFound ? '' : (this.#tail + chunk.toString('latin1', Math.max(at, chunk.length - 3))).slice(-3)
    return isFound ? found + HEAD_END.length : chunk.length
  }

  /** Puts the rest back into the socket's buffer. It arrives again when the socket is resumed. */
  #putBack(rest: Buffer): void {
    this.#socket.pause()
    if (this.#kept.tryResize(rest.length)) {
      this.#socket.unshift(rest)
    } else if (this.response?.req.complete || this.response?.headersSent) {
      // The error follows the current answer.
      this.#isRefused = true
    } else {
      this.#refuse()
    }
  }

  #onAnswered(): void {
    this.response = undefined
    if (this.#request?.complete) this.#request = undefined
    if (this.#isRefused) this.#refuse()
    else if (!this.#socket._paused) this.#socket.resume()
  }

  #refuse(error = outOfMemory()): void {
    this.#isRefused = true
    closeWithProblem(this.#socket, error)
  }
}
