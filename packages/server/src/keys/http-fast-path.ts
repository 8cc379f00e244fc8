import type { Buffer } from 'node:buffer'
import type { Socket } from 'node:net'
import {
  asBuffer,
  CordilleraError,
  httpDate,
  type Key,
  type MemoryReservation,
  NO_BYTES,
  requestSlab,
  SMALL_CALL_BYTES,
  type Timer,
  unpooledConcat,
  type Version,
  WRITE_BYTES_MAX,
} from '@cordillera/base'
import { expiryMs, type VersionedValue, withoutValueHeader } from '@cordillera/ranges'
import type { Caller } from '../access/login-cache.js'
import type { SerialHttpConnections } from '../connections/serial-http-connection.js'
import { SocketMemoryAccount } from '../connections/socket-memory-account.js'
import { PIPELINE_DEPTH_MAX, PIPELINED_OPERATIONS_MAX, RETRY_AFTER_MS } from '../limits.js'
import { resumeUnlessLeft } from '../load/accept-starvation-guard.js'
import { etagOf } from '../messages/entity-tags.js'
import { clientError, closeWithProblem, problemOf, type RawAnswer, rawProblem } from '../messages/problem.js'
import { ignore, incompleteRequest } from '../messages/request-body.js'
import { NO_STORE } from '../messages/response.js'
import type { ReadDone, WriteDone } from '../served-node.js'
import type { ServerDeps } from '../server-deps.js'
import { admitRead } from './kv-handler.js'
import { type PlainRequest, readPlainRequest } from './plain-request.js'

/** A request that stays incomplete for longer goes to `node:http`, which has the timeouts. */
const INCOMPLETE_MS = 250
/** The memory of an exchange, besides its request and its value. */
const EXCHANGE_BYTES = 512
const NOT_FOUND = rawProblem(problemOf(new CordilleraError('KEY_NOT_FOUND')))

/**
 * Serves plain requests directly on the socket, with the same answers as `KvHandler`. Every
 * connection starts here, and moves to `node:http` at its first request that is not plain. Skipping
 * `node:http` saves CPU time on each request.
 */
export class HttpFastPath {
  readonly connections = new Set<FastPathConnection>()
  /** Connections that have not sent a request yet, oldest first. */
  readonly unused = new Set<FastPathConnection>()
  readonly fallback: SerialHttpConnections
  readonly #deps: ServerDeps
  #lastRefusal: { readonly error: CordilleraError; readonly answer: RawAnswer } | undefined
  #date = ''
  #dateExpiresMs = Number.NEGATIVE_INFINITY

  constructor(deps: ServerDeps, fallback: SerialHttpConnections) {
    this.#deps = deps
    this.fallback = fallback
    deps.requestGate.onClosing(() => {
      for (const connection of this.connections) connection.endWhenIdle()
    })
  }

  get size(): number {
    return this.connections.size
  }

  accept(socket: Socket): void {
    const connection = new FastPathConnection(this.#deps, this, socket)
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

  /** In an overload, thousands of requests in a row fail with the same error. */
  answerTo(error: CordilleraError): RawAnswer {
    if (this.#lastRefusal?.error !== error) this.#lastRefusal = { error, answer: rawProblem(problemOf(error)) }
    return this.#lastRefusal.answer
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

type Answer = RawAnswer<string | Buffer>

/** A request from its start until its answer is written. */
interface Exchange {
  readonly request: PlainRequest
  readonly startMs: number
  /** `postponed` is a GET whose value was dropped. It runs again when the client can take it. */
  state: 'running' | 'postponed' | Answer
  heldBytes: number
  /** The written part of a large value. */
  sentBytes: number
}

/**
 * Runs pipelined requests together, and answers them in order. Requests for one key keep their
 * order, but writes of different keys can take effect in any order.
 */
class FastPathConnection implements Caller {
  readonly socket: Socket
  /** All exchanges have the same login. */
  headers: Caller['headers'] = {}
  readonly #deps: ServerDeps
  readonly #owner: HttpFastPath
  readonly #keepAliveHeaders: string
  /** Oldest first. */
  readonly #exchanges: Exchange[] = []
  /** The limit on exchanges. Each small answer raises it, and a large one or a 429 resets it. */
  #depth = 1
  /** Holds the bytes of all exchanges and `#unsentBytes`. A lone small request needs none. */
  #memory: MemoryReservation | undefined
  /** The part of `#memory` for answers that the client has not read yet. */
  #unsentBytes = 0
  /** Bytes of requests that have not started. They are in the socket's buffer, or in `#partial`. */
  readonly #early: SocketMemoryAccount
  /** The beginning of a request. Set only while there is no exchange. */
  #partial: Buffer | undefined
  #partialTimer: Timer | undefined
  #isEnding = false
  #isStarting = false
  #isFlushDue = false
  #refusedAtMs = Number.NEGATIVE_INFINITY
  /** Set while the oldest answer is a 429 that is held back. */
  #refusalTimer: Timer | undefined
  #known: PlainRequest | undefined

  constructor(deps: ServerDeps, owner: HttpFastPath, socket: Socket) {
    this.#deps = deps
    this.#owner = owner
    this.socket = socket
    this.#early = new SocketMemoryAccount(deps, socket)
    this.#keepAliveHeaders = `Connection: keep-alive\r\nKeep-Alive: timeout=${Math.floor(deps.limits.keepAliveMs / 1000)}\r\n\r\n`
    socket.setTimeout(deps.limits.headTimeoutMs)
    socket.on('data', this.#onData).on('end', this.#onEnd).on('timeout', this.#onTimeout)
    socket.on('drain', this.#onDrain).on('error', ignore).on('close', this.#unregister)
  }

  get isIdle(): boolean {
    const { destroyed, readableLength, writableLength } = this.socket
    return this.#exchanges.length + readableLength + writableLength === 0 && !destroyed
  }

  /** The answer says that the connection closes, so the client sends no further request. */
  endAfterNextAnswer(): void {
    this.#isEnding = true
  }

  endWhenIdle(): void {
    this.#isEnding = true
    if (this.#exchanges.length > 0) this.#flush()
    else if (this.#partial === undefined && this.socket.readableLength === 0) this.socket.end()
  }

  // --- requests ---

  resume(): void {
    if (this.socket.writableNeedDrain || !this.#owner.connections.has(this)) return
    if (this.#exchanges.length > 0) this.socket.resume()
    else resumeUnlessLeft(this.socket)
  }

  readonly #onData = (received: Buffer): void => {
    if (this.socket.writableEnded) return
    const mayWait = this.#partial === undefined && received.length <= SMALL_CALL_BYTES
    if (mayWait && this.#deps.acceptGuard.tryHold(this)) {
      this.socket.pause().unshift(received)
      return
    }
    const chunk = this.#partial === undefined ? received : unpooledConcat([this.#partial, received])
    this.#partial = undefined
    this.#early.release()
    this.#isStarting = true
    let previous: Exchange | undefined
    for (let at = 0; at < chunk.length; at = previous.request.end) {
      previous = this.#tryStart(chunk, at, previous)
      if (previous === undefined) break
    }
    this.#isStarting = false
  }

  /** Starts the request at `at`, or keeps the rest of the chunk. `previous` is of the same chunk. */
  #tryStart(chunk: Buffer, at: number, previous: Exchange | undefined): Exchange | undefined {
    const { hosts, clock, limits } = this.#deps
    const isAlone = this.#exchanges.length === 0
    const request = readPlainRequest(chunk, at, this.#known, hosts)
    if (typeof request !== 'object') {
      if (!isAlone) this.#putBack(chunk.subarray(at))
      else if (request === 'incomplete' && this.#early.tryResize(chunk.length)) this.#awaitRest(chunk)
      else this.#handOver(chunk)
      return undefined
    }
    const exchange: Exchange = { request, startMs: clock.now(), state: 'running', heldBytes: 0, sentBytes: 0 }
    const isChained = previous?.state === 'running' && arePutsOfOneKey(previous.request, request)
    if (
      !isAlone &&
      !(this.#mayJoin(request, isChained) && this.#tryHold(exchange, request.end - at + EXCHANGE_BYTES))
    ) {
      this.#putBack(chunk.subarray(at))
      return undefined
    }
    if (this.#known === undefined) {
      this.socket.setTimeout(limits.keepAliveMs)
      this.#owner.unused.delete(this)
    }
    this.#partialTimer?.cancel()
    this.#partialTimer = undefined
    // This request may have another login.
    if (isAlone && this.#unsentBytes === 0) this.#memory = undefined
    this.#known = request
    this.headers = request.headers
    this.#exchanges.push(exchange)
    this.#run(exchange, exchange.startMs, bodyOf(request, chunk), isChained)
    return exchange
  }

  #mayJoin({ method, key, headers }: PlainRequest, isChained: boolean): boolean {
    if (this.#isEnding || this.#exchanges.length >= this.#depth) return false
    if (headers.authorization !== this.headers.authorization) return false
    if (this.#deps.requestGate.operationsWaiting >= PIPELINED_OPERATIONS_MAX) return false
    return (
      isChained ||
      !this.#exchanges.some(({ request }) => request.key === key && (method !== 'GET' || request.method !== 'GET'))
    )
  }

  #run(exchange: Exchange, nowMs: number, body: Uint8Array = NO_BYTES, isChained = false): void {
    const { requestGate, logins } = this.#deps
    const { method, key } = exchange.request
    const { options, guard } = exchange.request.query
    const deadlineMs = nowMs + options.timeoutMs
    try {
      logins?.authorize(this, 'user')
      if (method === 'GET') {
        const router = admitRead(requestGate, this, key, options)
        const done: ReadDone = (error, found) => {
          try {
            this.#onRead(exchange, nowMs, error, found)
          } catch (bug) {
            this.#refuse(exchange, bug)
          }
        }
        if (options.staleMs === 0) router.get(key, deadlineMs, done)
        else router.getStale(key, options.staleMs, deadlineMs, done)
      } else {
        const router = requestGate.admit(this, key, 'write', options.timeoutMs)
        const done: WriteDone = (error, version) => this.#onWritten(exchange, error, version)
        if (method === 'PUT') router.put(key, body, deadlineMs, done, { guard, isChained })
        else router.delete(key, deadlineMs, done, { guard })
      }
    } catch (error) {
      this.#refuse(exchange, error)
    }
  }

  /** If the budget has no room for the bytes, the connection closes after the running requests. */
  #putBack(early: Buffer): void {
    this.socket.pause()
    if (this.#early.tryResize(early.length)) this.socket.unshift(early)
    else this.#isEnding = true
  }

  #awaitRest(partial: Buffer): void {
    this.#partial = partial
    this.#partialTimer ??= this.#deps.clock.after(INCOMPLETE_MS, () => this.#handOver(this.#partial!))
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

  // --- answers ---

  #onRead(
    exchange: Exchange,
    startMs: number,
    error: CordilleraError | undefined,
    found: VersionedValue | undefined,
  ): void {
    if (error !== undefined) this.#refuse(exchange, error)
    else if (found === undefined) this.#settle(exchange, NOT_FOUND)
    else {
      const { key } = exchange.request
      const bytes = found.value.length
      const isSmall = bytes <= SMALL_CALL_BYTES
      if (!isSmall) this.#depth = 1
      if (exchange !== this.#exchanges[0] || this.socket.writableNeedDrain) {
        this.#settle(exchange, isSmall && this.#tryHold(exchange, bytes) ? answerOf(key, found) : 'postponed')
      } else if (isSmall || this.#tryHold(exchange, bytes - exchange.heldBytes))
        this.#settle(exchange, answerOf(key, found))
      else this.#readAgain(exchange, startMs, bytes - exchange.heldBytes)
    }
  }

  /** Waits for memory without keeping the value. */
  #readAgain(exchange: Exchange, startMs: number, more: number): void {
    this.#memory?.hold(more, startMs + exchange.request.query.options.timeoutMs).then(
      () => {
        exchange.heldBytes += more
        this.#run(exchange, startMs)
      },
      (error) => this.#refuse(exchange, error),
    )
  }

  #onWritten(exchange: Exchange, error: CordilleraError | undefined, version: Version): void {
    if (error !== undefined) this.#refuse(exchange, error)
    else this.#settle(exchange, { status: 204, head: `${WRITTEN_HEAD}${etagOf(version)}\r\n`, body: '' })
  }

  #refuse(exchange: Exchange, cause: unknown): void {
    const error = clientError(cause, this.#deps.logger)
    if (error.code === 'UNAUTHENTICATED') this.#isEnding = true
    if (error.code === 'OVERLOADED') this.#depth = 1
    this.#settle(exchange, this.#owner.answerTo(error))
  }

  #settle(exchange: Exchange, state: Answer | 'postponed'): void {
    const { meter, clock } = this.#deps
    exchange.state = state
    if (state !== 'postponed') meter.recordKey(exchange.request.method, state.status, clock.now() - exchange.startMs)
    if (this.#isFlushDue) return
    if (this.#exchanges.length === 1 && !this.#isStarting) this.#flush()
    else {
      // The answers of a turn share one write, and other connections get their turn.
      this.#isFlushDue = true
      clock.defer(this.#flush)
    }
  }

  /** Writes the answers that are next in order. */
  readonly #flush = (): void => {
    const { socket } = this
    const exchanges = this.#exchanges
    this.#isFlushDue = false
    if (!socket.writable || exchanges.length === 0) return
    if (this.#deps.requestGate.endsConnections) this.#isEnding = true
    let text = ''
    while (exchanges.length > 0) {
      const exchange = exchanges[0]!
      const { state, startMs, heldBytes, sentBytes } = exchange
      if (typeof state === 'string' || (state.status === 429 && this.#holdsBackRefusal())) break
      const isLast = this.#isEnding && exchanges.length === 1
      if (sentBytes === 0)
        text += `${state.head}Date: ${this.#owner.dateAt(startMs)}\r\n${isLast ? 'Connection: close\r\n\r\n' : this.#keepAliveHeaders}`
      if (typeof state.body === 'string') {
        text += state.body
        if (state.status !== 429 && this.#depth < PIPELINE_DEPTH_MAX) this.#depth++
      } else {
        exchange.sentBytes += WRITE_BYTES_MAX
        socket.cork()
        socket.write(text, 'latin1')
        socket.write(state.body.subarray(sentBytes, exchange.sentBytes))
        socket.uncork()
        text = ''
        if (exchange.sentBytes < state.body.length) break
      }
      exchanges.shift()
      this.#unsentBytes += heldBytes
    }
    if (text !== '') socket.write(text, 'latin1')
    // A paused socket would not notice that the client has closed its side.
    if (this.#isEnding && exchanges.length === 0) socket.end(() => socket.resume())
    else if (socket.writableNeedDrain) socket.pause().setTimeout(this.#deps.limits.stalledMs)
    else this.#proceed()
  }

  /** Allows one 429 per `Retry-After` period. Instant retries would starve other clients. */
  #holdsBackRefusal(): boolean {
    const { clock } = this.#deps
    const nowMs = clock.now()
    const waitMs = this.#refusedAtMs + RETRY_AFTER_MS - nowMs
    // Only a request that began after the last refusal can be a retry.
    if (waitMs <= 0 || this.#isEnding || this.#exchanges[0]!.startMs < this.#refusedAtMs) {
      this.#refusalTimer?.cancel()
      this.#refusalTimer = undefined
      this.#refusedAtMs = nowMs
      return false
    }
    this.#refusalTimer ??= clock.after(Math.ceil(waitMs), () => {
      this.#refusedAtMs = Number.NEGATIVE_INFINITY
      this.#flush()
    })
    return true
  }

  /** Continues once the client has taken the written answers. */
  #proceed(): void {
    const { socket } = this
    this.#memory?.release(this.#unsentBytes)
    this.#unsentBytes = 0
    const oldest = this.#exchanges[0]
    if (oldest !== undefined && oldest.sentBytes > 0) this.#flush()
    else if (oldest?.state === 'postponed') {
      oldest.state = 'running'
      this.#run(oldest, this.#deps.clock.now())
    } else if (socket.isPaused()) {
      // Only the puts of one chunk can be chained, and `read` joins the waiting chunks. But it also
      // asks for more bytes, so the buffer would grow for ever without this limit.
      if (socket.readableLength <= SMALL_CALL_BYTES) socket.read()
      socket.resume()
    }
  }

  // --- memory and the socket's events ---

  #tryHold(exchange: Exchange, bytes: number): boolean {
    if (this.socket.destroyed) return false
    this.#memory ??= this.#deps.memoryOf(this.socket)
    if (!this.#memory.tryHold(bytes)) return false
    exchange.heldBytes += bytes
    return true
  }

  readonly #onDrain = (): void => {
    this.socket.setTimeout(this.#deps.limits.keepAliveMs)
    this.#proceed()
  }

  readonly #onEnd = (): void => {
    this.#partialTimer?.cancel()
    if (this.#partial === undefined) this.endWhenIdle()
    else closeWithProblem(this.socket, incompleteRequest())
  }

  readonly #onTimeout = (): void => {
    // A client that is waiting for us is not inactive.
    if (this.#exchanges.length === 0 || this.socket.writableNeedDrain) this.socket.destroy()
  }

  readonly #unregister = (): void => {
    this.#partialTimer?.cancel()
    this.#refusalTimer?.cancel()
    this.#memory?.close()
    this.#early.release()
    // The budget forgets a closed connection, but a running request still refers to it.
    this.#exchanges.length = 0
    this.#owner.connections.delete(this)
    this.#owner.unused.delete(this)
  }
}

const WRITTEN_HEAD = `HTTP/1.1 204 No Content\r\nCache-Control: ${NO_STORE}\r\nETag: `
const VALUE_HEAD = `HTTP/1.1 200 OK\r\nCache-Control: ${NO_STORE}\r\nContent-Type: application/octet-stream\r\nX-Content-Type-Options: nosniff\r\nContent-Length: `

function arePutsOfOneKey(a: PlainRequest, b: PlainRequest): boolean {
  return a.method === 'PUT' && b.method === 'PUT' && a.key === b.key
}

/** Copies a body that would keep a much larger chunk in memory. */
function bodyOf({ bodyAt, end }: PlainRequest, chunk: Buffer): Uint8Array {
  if (end === bodyAt) return NO_BYTES
  const body = chunk.subarray(bodyAt, end)
  return chunk.buffer.byteLength - body.length > EXCHANGE_BYTES ? requestSlab.copy(body) : body
}

function answerOf(key: Key, { value: stored, version, expiresAt }: VersionedValue): Answer {
  const value = withoutValueHeader(key, stored)
  const expiry = expiresAt === undefined ? '' : `Expires-At: ${expiryMs(expiresAt)}\r\n`
  const bytes = asBuffer(value)
  const body = bytes.length <= SMALL_CALL_BYTES ? bytes.toString('latin1') : bytes
  return { status: 200, head: `${VALUE_HEAD}${value.length}\r\nETag: ${etagOf(version)}\r\n${expiry}`, body }
}
