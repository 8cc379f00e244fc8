import type { Buffer } from 'node:buffer'
import type { Socket } from 'node:net'
import { asBuffer, CordilleraError, httpDate, type Version } from '@cordillera/base'
import { expiryMs, type VersionedValue } from '@cordillera/ranges'
import type { Caller } from '../access/logins.js'
import { etagOf } from '../keys/entity-tags.js'
import { keyOfPath } from '../keys/kv-handler.js'
import { DEFAULT_TIMEOUT_MS, RETRY_AFTER_MS, SMALL_BYTES } from '../limits.js'
import { overloaded } from '../load/memory-budget.js'
import { clientError, problemOf, rawProblem } from '../problem.js'
import type { ServerDeps } from '../server-deps.js'
import type { PacedConnections } from './paced-connection.js'
import { authorizationOf, type PlainRequest, readPlainRequest } from './plain-request.js'

/**
 * Serves plain GETs and PUTs directly on the socket, with the same answers as `KvHandler`. Every
 * connection starts here, and moves to `node:http` at its first request that is not plain.
 */
export class FastPath {
  readonly connections = new Set<FastConnection>()
  /** Connections that have not sent a request yet, oldest first. */
  readonly unused = new Set<FastConnection>()
  readonly fallback: PacedConnections
  readonly #deps: ServerDeps
  #date = ''
  #dateExpiresMs = Number.NEGATIVE_INFINITY

  constructor(deps: ServerDeps, fallback: PacedConnections) {
    this.#deps = deps
    this.fallback = fallback
    deps.gate.onClosing(() => {
      for (const connection of this.connections) connection.endWhenIdle()
    })
  }

  get size(): number {
    return this.connections.size
  }

  accept(socket: Socket): void {
    const connection = new FastConnection(this.#deps, this, socket)
    this.connections.add(connection)
    this.unused.add(connection)
  }

  /** Formats the `Date` header at most once per second. */
  dateAt(nowMs: number): string {
    if (nowMs >= this.#dateExpiresMs) {
      this.#date = httpDate(this.#deps.clock.wallMs())
      this.#dateExpiresMs = nowMs + 1_000
    }
    return this.#date
  }

  /** Closes an idle connection, preferably one that never sent a request. */
  dropIdle(among?: ReadonlySet<Socket>): boolean {
    for (const connections of [this.unused, this.connections]) {
      for (const { socket, isIdle } of connections) {
        if (!isIdle || among?.has(socket) === false) continue
        socket.destroy()
        return true
      }
    }
    return false
  }

  endAfterNextAnswer(socket: Socket): void {
    for (const connection of this.connections) if (connection.socket === socket) connection.endAfterNextAnswer()
  }

  destroy(): void {
    for (const { socket } of this.connections) socket.destroy()
  }
}

class FastConnection implements Caller {
  readonly socket: Socket
  /** The current request's headers. Kept up to date only if clients must log in. */
  headers: Caller['headers'] = {}
  readonly #deps: ServerDeps
  readonly #owner: FastPath
  readonly #keepAliveHeaders: string
  #method: PlainRequest['method'] = 'GET'
  #startMs = 0
  #isBusy = false
  #isEnding = false
  #isThrottled = false
  /** Bytes that arrived before the previous answer. They wait in the socket's buffer. */
  #earlyBytes = 0
  /** Size of a large value that the client has not read yet. */
  #unsentBytes = 0
  #known: PlainRequest | undefined

  constructor(deps: ServerDeps, owner: FastPath, socket: Socket) {
    this.#deps = deps
    this.#owner = owner
    this.socket = socket
    this.#keepAliveHeaders = `Connection: keep-alive\r\nKeep-Alive: timeout=${Math.floor(deps.limits.keepAliveMs / 1000)}\r\n\r\n`
    socket.setTimeout(deps.limits.headTimeoutMs)
    socket.on('data', this.#onData).on('end', this.#onEnd).on('timeout', this.#onTimeout)
    socket.on('drain', this.#onDrain).on('error', ignore).on('close', this.#unregister)
  }

  get isIdle(): boolean {
    const { destroyed, readableLength, writableLength } = this.socket
    return !this.#isBusy && !this.#isThrottled && readableLength + writableLength === 0 && !destroyed
  }

  /** The answer says that the connection closes, so the client sends no further request. */
  endAfterNextAnswer(): void {
    this.#isEnding = true
  }

  endWhenIdle(): void {
    this.#isEnding = true
    // First answer a request that arrived while the connection was throttled.
    if (this.#isThrottled && this.socket.readableLength > 0) this.#unthrottle()
    else if (!this.#isBusy) this.socket.end()
  }

  readonly #onData = (chunk: Buffer): void => {
    if (this.#isEnding && this.socket.writableEnded) return
    if (this.#isBusy) {
      this.#putBack(chunk)
      return
    }
    if (this.#earlyBytes > 0) {
      this.#deps.budget.tryResize(this.socket, this.#earlyBytes, 0)
      this.#earlyBytes = 0
    }
    const request = readPlainRequest(chunk, this.#known, this.#deps.hosts)
    if (request === undefined) this.#handOver(chunk)
    else this.#serve(request, chunk)
  }

  /** If the budget has no room for the bytes, the connection closes after the current answer. */
  #putBack(early: Buffer): void {
    this.socket.pause()
    if (this.#deps.budget.tryResize(this.socket, 0, early.length)) {
      this.#earlyBytes = early.length
      this.socket.unshift(early)
    } else {
      this.#isEnding = true
    }
  }

  /** Hands the connection to `node:http` for good. */
  #handOver(unread: Buffer): void {
    const { socket } = this
    this.#unregister()
    socket.setTimeout(0)
    socket.off('data', this.#onData).off('end', this.#onEnd).off('timeout', this.#onTimeout)
    socket.off('drain', this.#onDrain).off('error', ignore).off('close', this.#unregister)
    this.#owner.fallback.accept(socket)
    if (this.#isEnding) this.#owner.fallback.endAfterNextAnswer(socket)
    socket.unshift(unread)
  }

  #serve(request: PlainRequest, chunk: Buffer): void {
    const { gate, clock, limits, logins } = this.#deps
    if (this.#known === undefined) {
      this.socket.setTimeout(limits.keepAliveMs)
      this.#owner.unused.delete(this)
    }
    if (logins !== undefined && request.headers !== this.#known?.headers) {
      this.headers = { authorization: authorizationOf(request) }
    }
    this.#known = request
    this.#isBusy = true
    this.#method = request.method
    this.#startMs = clock.now()
    try {
      logins?.authorize(this, 'user')
      const router = gate.admit(this.#startMs, this)
      const key = keyOfPath(request.rawKey)
      const deadlineMs = this.#startMs + DEFAULT_TIMEOUT_MS
      if (request.method === 'GET') router.get(key, deadlineMs, this.#onRead)
      else router.put(key, chunk.subarray(request.bodyAt), deadlineMs, this.#onWritten)
    } catch (error) {
      this.#refuse(error)
    }
  }

  readonly #onRead = (error: CordilleraError | undefined, found?: VersionedValue): void => {
    if (error !== undefined) this.#refuse(error)
    else if (found === undefined) this.#refuse(new CordilleraError('KEY_NOT_FOUND'))
    else this.#answerValue(found)
  }

  readonly #onWritten = (error: CordilleraError | undefined, version: Version): void => {
    if (error !== undefined) this.#refuse(error)
    else this.#answer(204, `HTTP/1.1 204 No Content\r\nETag: ${etagOf(version)}\r\n${this.#headEnd()}`)
  }

  #answerValue({ value, version, expiresAt }: VersionedValue): void {
    const type = `HTTP/1.1 200 OK\r\nContent-Type: application/octet-stream\r\nX-Content-Type-Options: nosniff\r\nContent-Length: ${value.length}\r\n`
    const expiry = expiresAt === undefined ? '' : `Expires-At: ${expiryMs(expiresAt)}\r\n`
    const head = `${type}ETag: ${etagOf(version)}\r\n${expiry}${this.#headEnd()}`
    const bytes = asBuffer(value)
    if (bytes.length <= SMALL_BYTES) this.#answer(200, head + bytes.toString('latin1'))
    else if (this.#deps.budget.tryResize(this.socket, 0, bytes.length)) this.#answer(200, head, bytes)
    else this.#refuse(overloaded())
  }

  #refuse(cause: unknown): void {
    const error = clientError(cause, this.#deps.logger)
    const problem = problemOf(error)
    if (error.code === 'UNAUTHENTICATED') this.#isEnding = true
    // One overloaded range is no reason to hold back requests for other ranges.
    this.#isThrottled = error.code === 'OVERLOADED' && error.details?.rangeId === undefined
    this.#answer(problem.status, rawProblem(problem, this.#headEnd()))
  }

  /** Stops reading for the `Retry-After` period. Instant retries would starve other clients. */
  #throttle(): void {
    this.socket.pause()
    this.#deps.clock.after(RETRY_AFTER_MS, () => this.#unthrottle())
  }

  #unthrottle(): void {
    if (!this.#isThrottled) return
    this.#isThrottled = false
    if (!this.socket.destroyed && !this.socket.writableNeedDrain) this.socket.resume()
  }

  #headEnd(): string {
    if (this.#deps.gate.endsConnections) this.#isEnding = true
    return `Date: ${this.#owner.dateAt(this.#startMs)}\r\n${this.#isEnding ? 'Connection: close\r\n\r\n' : this.#keepAliveHeaders}`
  }

  /** `text` is written as latin1. */
  #answer(status: number, text: string, largeBody?: Buffer): void {
    const { socket } = this
    const { meter, clock } = this.#deps
    this.#isBusy = false
    meter.record('key', this.#method, status, clock.now() - this.#startMs)
    if (socket.destroyed) return
    if (largeBody !== undefined) socket.cork()
    let hasRoom = socket.write(text, 'latin1')
    if (largeBody !== undefined) {
      hasRoom = socket.write(largeBody)
      socket.uncork()
      // The socket emits 'drain' only if its buffer was full.
      if (hasRoom) this.#deps.budget.tryResize(socket, largeBody.length, 0)
      else this.#unsentBytes = largeBody.length
    }
    if (this.#isEnding) socket.end()
    else if (this.#isThrottled) this.#throttle()
    else if (!hasRoom) this.#awaitReader()
    else if (this.#earlyBytes > 0) socket.resume()
  }

  #awaitReader(): void {
    this.socket.pause()
    this.socket.setTimeout(this.#deps.limits.sendTimeoutMs)
  }

  readonly #onDrain = (): void => {
    this.#deps.budget.tryResize(this.socket, this.#unsentBytes, 0)
    this.#unsentBytes = 0
    if (this.#isBusy || this.#isThrottled) return
    this.socket.setTimeout(this.#deps.limits.keepAliveMs)
    this.socket.resume()
  }

  readonly #onEnd = (): void => this.endWhenIdle()

  readonly #onTimeout = (): void => {
    if (!this.#isBusy) this.socket.destroy()
  }

  readonly #unregister = (): void => {
    this.#owner.connections.delete(this)
    this.#owner.unused.delete(this)
  }
}

function ignore(): void {}
