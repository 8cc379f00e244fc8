import type { Buffer } from 'node:buffer'
import type { Socket } from 'node:net'
import {
  badRequest,
  hasCode,
  type MemoryReservation,
  outOfMemory,
  requestSlab,
  SMALL_CALL_BYTES,
  type Timer,
} from '@cordillera/base'
import {
  type Call,
  type CountBytes,
  type EtcdBudget,
  EtcdError,
  etcdError,
  type ListResponse,
  type Method,
  malformed,
  Status,
  toEtcdError,
} from '@cordillera/etcd'
import type { Audience, ServerDeps } from '@cordillera/server'
import type { EtcdCallMeter } from './etcd-call-meter.js'
import { type EtcdConnection, type ResponseOutput, ResponseWriter } from './etcd-connection.js'

/** The default of gRPC. etcd allows 1.5 MiB. */
export const REQUEST_BYTES_MAX = 4 << 20
/** For a call without a deadline, as in etcd. */
export const CALL_TIMEOUT_MS = 7_000
/** The limit of the HTTP API too. A distant deadline must not hold memory through an outage. */
const CALL_TIMEOUT_MS_MAX = 60_000
/** An unread list keeps old revisions, and other calls can keep its connection alive for ever. */
const PAGE_UNREAD_MS_MAX = 600_000
/** Estimates of the memory that a call and a queued message take, besides their bytes. */
const CALL_BYTES = 8 * 1024
const MESSAGE_BYTES = 1024
const UNITS_MS: Readonly<Record<string, number>> = { H: 3_600_000, M: 60_000, S: 1_000, m: 1, u: 1e-3, n: 1e-6 }
const TIMER_MS_MAX = 2 ** 31 - 1

/** A method with its handler. */
export type EtcdRoute = Method & { readonly name: string; readonly audience: Audience } & (
    | { readonly isStream: false; answer(request: unknown, call: EtcdServerCall): Promise<object> }
    | { readonly isStream: true; open(call: EtcdServerCall): StreamHandler }
  )

export interface StreamHandler {
  /** Settles when the request is no longer in memory. A rejection ends the call. */
  receive(request: unknown): Promise<void>
  onHalfClose?(): void
  /** Everything was sent. */
  onDrain(): void
  close(): void
}

/** The state that all calls of the etcd port share. */
export interface EtcdDeps extends ServerDeps {
  readonly calls: EtcdCallMeter
  readonly etcdBudget: EtcdBudget
  readonly connections: Map<Socket, EtcdConnection>
  /** Throws UNIMPLEMENTED, or PERMISSION_DENIED if another user of the machine owns the connection. */
  findRoute(path: string, socket: Socket): EtcdRoute
}

export interface CallHead {
  readonly socket: Socket
  readonly token: string | undefined
  readonly timeoutMs: number | undefined
  readonly requiresLeader: boolean
  /** The size of the headers, unless their connection counts them. */
  readonly bytes?: number
}

/** The framing of one call, in gRPC or in JSON. */
export interface CallFraming extends ResponseOutput {
  /** The peak memory for encoding a response, as a multiple of its size in protobuf. */
  readonly expansion: number
  encode(response: object): Buffer
  /** Encodes a part of a large list. The first comes with `head`, the rest of the response. */
  encodePage(kvs: object[], restBytes: number, head: object | undefined): Buffer
}

/**
 * One call, apart from its framing: its login, its deadline and its memory.
 *
 * Every byte is charged from its arrival until the transport has closed the call and its handlers
 * have finished. So a client gains nothing by cancelling. Small messages of streams, and one small
 * call per connection, work even when the budget is used up.
 */
export class EtcdServerCall implements Call {
  readonly route: EtcdRoute
  readonly head: CallHead
  readonly login: Call['login']
  readonly requests: MemoryReservation
  readonly listBytesMax: number
  /** No further message is received or sent. */
  isEnded = false
  /** Renewed once the request has arrived, so that a slow upload does not use up the default. */
  deadlineMs: number
  readonly #deps: EtcdDeps
  readonly #framing: CallFraming
  readonly #connection: EtcdConnection
  readonly #writer: ResponseWriter
  readonly #startMs: number
  readonly #timer: Timer | undefined
  readonly #stream: StreamHandler | undefined
  readonly #answers: MemoryReservation
  readonly #lasting: MemoryReservation | undefined
  /** The transport and each running handler. */
  #holders = 1
  /** Ends the wait for the client. Defined once a large list has begun to leave. */
  #onPageSent: (() => void) | undefined

  /** Throws if the call is refused. Otherwise the transport must call {@link onClosed} once. */
  constructor(deps: EtcdDeps, route: EtcdRoute, head: CallHead, framing: CallFraming) {
    const { clock, memoryOf } = deps
    const connection = deps.connections.get(head.socket)!
    this.#deps = deps
    this.route = route
    this.head = head
    this.#framing = framing
    this.#connection = connection
    this.#writer = new ResponseWriter(framing, connection)
    this.#startMs = clock.now()
    this.deadlineMs = this.#deadlineFrom(this.#startMs)
    this.login = logIn(deps, route, head)
    // `CALL_BYTES` includes a tiny answer.
    const exemptBytes = route.isStream || connection.exempt === undefined ? SMALL_CALL_BYTES : MESSAGE_BYTES
    const part = route.name === 'LeaseKeepAlive' ? 'etcd-renewals' : 'etcd-requests'
    this.requests = memoryOf(head.socket, part, exemptBytes)
    this.#answers = memoryOf(head.socket, 'etcd-answers', exemptBytes)
    this.listBytesMax = this.#answers.pool.callBytesMax / 16
    this.reserve(CALL_BYTES + (head.bytes ?? 0))
    if (route.isStream) {
      this.#lasting = memoryOf(head.socket, 'etcd-streams', 0)
      // With UNAVAILABLE, the client tries another node.
      if (!this.#lasting.tryHold(SMALL_CALL_BYTES))
        throw new EtcdError(Status.UNAVAILABLE, 'cordillera: this node has too many streams; ask another node')
      this.#stream = route.open(this)
    } else connection.exempt ??= this
    connection.calls.add(this)
    if (head.timeoutMs === undefined || head.timeoutMs > TIMER_MS_MAX) return
    this.#timer = clock.after(head.timeoutMs, () => this.end(deadlineExceeded()))
  }

  /** Holds memory for a request. Its bytes are already on their way, so this cannot wait. */
  reserve(bytes: number): void {
    if (this.requests.tryHold(bytes)) return
    // It may pass the JSON bodies that wait.
    if (!this.requests.fits(bytes)) {
      this.requests.pool.stats.refused++
      throw outOfMemory()
    }
    this.requests.charge(bytes)
  }

  pageDeadlineMs(): number {
    if (this.isEnded) throw etcdError('timeout')
    return this.#deadlineFrom(this.#deps.clock.now())
  }

  withMemory<Result>(read: (count: CountBytes) => Promise<Result>): Promise<Result> {
    return this.#answers.holdGrowing(this.deadlineMs, (count) => {
      // A cancelled call reads nothing after its wait, or after its current page.
      if (this.isEnded) throw etcdError('timeout')
      return read((bytes) => {
        if (this.isEnded) throw etcdError('timeout')
        count(bytes * this.#framing.expansion)
      })
    })
  }

  /**
   * Never refuses, because a write may have taken effect. Returns false if the next message of a
   * stream must wait for `onDrain`.
   */
  send(response: object): boolean {
    if (this.isEnded) return false
    const encoded = requestSlab.unpin(this.#framing.encode(response))
    const bytes = encoded.length + (this.route.isStream ? MESSAGE_BYTES : 0)
    this.#answers.charge(bytes)
    this.#writer.send(encoded, () => {
      this.#answers.release(bytes)
      if (this.#answers.bytes === 0) this.#stream?.onDrain()
    })
    return this.#answers.bytes < SMALL_CALL_BYTES
  }

  /** Ends the call, with success unless there is a `failure`. Idempotent. */
  end(failure?: unknown): void {
    if (this.isEnded) return
    const error = failure === undefined ? undefined : clientErrorOf(failure, this.#deps)
    if (error && (this.#onPageSent || hasCode(error.cause, 'BATCH_TOO_LARGE'))) this.#logFailure(error)
    this.#stop(error)
    this.#writer.end(error)
  }

  /** Reports that bytes have arrived, and whether the call needs further ones. */
  onReceived(isIncomplete: boolean): void {
    this.#connection.receiving.timer.onProgress()
    this.#connection.receiving.set(this, isIncomplete && !this.isEnded)
  }

  /** Runs the requests that `decode` finds, and takes over their reserved bytes. Never rejects. */
  async receive(reserved: number, decode: (count: CountBytes) => unknown[]): Promise<void> {
    if (this.isEnded) return
    this.#holders++
    const count = (bytes: number): void => {
      this.reserve(bytes)
      reserved += bytes
    }
    try {
      const requests = decode(count)
      count(requests.length * MESSAGE_BYTES)
      if (this.route.isStream) await Promise.all(requests.map((request) => this.#stream!.receive(request)))
      else {
        this.deadlineMs = this.#deadlineFrom(this.#deps.clock.now())
        const response = await this.route.answer(requests[0], this)
        const readBytes = this.#answers.bytes
        const { sendPages } = response as ListResponse
        if (sendPages === undefined) this.send(response)
        else await sendPages((kvs, restBytes) => this.#sendPage(kvs, restBytes, response))
        this.#answers.release(readBytes)
        this.end()
      }
    } catch (error) {
      this.end(error)
    }
    this.requests.release(reserved)
    this.#release()
  }

  onHalfClose(): void {
    this.#connection.receiving.set(this, false)
    this.#stream?.onHalfClose?.()
  }

  onClosed(): void {
    // A client's own deadline usually arrives as a cancellation.
    if (!this.isEnded) this.#stop(deadlineExceeded())
    this.#writer.close()
    this.#connection.calls.delete(this)
    this.#release()
  }

  /** The list has reserved the memory for one page. */
  async #sendPage(kvs: object[], restBytes: number, response: object): Promise<void> {
    if (this.isEnded) throw etcdError('timeout')
    const page = this.#framing.encodePage(kvs, restBytes, this.#onPageSent ? undefined : response)
    const timer = this.#deps.clock.after(PAGE_UNREAD_MS_MAX, () =>
      this.end(
        new EtcdError(
          Status.DEADLINE_EXCEEDED,
          'cordillera: the client stopped reading the list',
          badRequest('unread list'),
        ),
      ),
    )
    await new Promise<void>((resolve) => {
      this.#onPageSent = resolve
      this.#writer.send(page, resolve)
    })
    timer.cancel()
    // An unsent page must stay charged until the transport closes.
    if (this.isEnded) throw etcdError('timeout')
  }

  /** At most once a second, so that no client floods the log. */
  #logFailure(error: EtcdError): void {
    const { calls, clock, logger } = this.#deps
    if (clock.now() - calls.loggedAtMs < 1_000) return
    calls.loggedAtMs = clock.now()
    logger.warn('etcd-large-call-failed', { method: this.route.name, reason: error.message })
  }

  #deadlineFrom(nowMs: number): number {
    const { timeoutMs } = this.head
    if (timeoutMs === undefined) return nowMs + CALL_TIMEOUT_MS
    return Math.min(this.#startMs + timeoutMs, nowMs + CALL_TIMEOUT_MS_MAX)
  }

  #stop(error: EtcdError | undefined): void {
    const { calls, clock } = this.#deps
    this.isEnded = true
    this.#timer?.cancel()
    this.#answers.cancelWaits()
    this.#onPageSent?.()
    this.#connection.receiving.set(this, false)
    this.#stream?.close()
    calls.record(this.route.name, error, clock.now() - this.#startMs)
  }

  #release(): void {
    if (--this.#holders > 0) return
    this.requests.close()
    this.#answers.close()
    this.#lasting?.close()
    if (this.#connection.exempt === this) this.#connection.exempt = undefined
  }
}

function deadlineExceeded(): EtcdError {
  return new EtcdError(Status.DEADLINE_EXCEEDED, 'context deadline exceeded')
}

/** Converts the header `grpc-timeout` to milliseconds. Throws INVALID_ARGUMENT. */
export function parseTimeout(header: string | undefined): number | undefined {
  if (header === undefined) return undefined
  if (!/^\d{1,8}[HMSmun]$/.test(header)) throw malformed('grpc-timeout is not valid')
  return Number.parseInt(header, 10) * UNITS_MS[header.at(-1)!]!
}

/** Counts and translates the failure of a call that got no {@link EtcdServerCall}. */
export function refusalOf(failure: unknown, route: EtcdRoute | undefined, deps: EtcdDeps): EtcdError {
  const error = clientErrorOf(failure, deps)
  if (route !== undefined) deps.calls.record(route.name, error, 0)
  return error
}

function clientErrorOf(failure: unknown, { logger }: ServerDeps): EtcdError {
  const error = toEtcdError(failure)
  if (error.code === Status.INTERNAL) logger.error('request-failed', { error: error.cause })
  return error
}

function logIn({ logins }: ServerDeps, { audience, name }: EtcdRoute, { socket, token }: CallHead) {
  if (logins === undefined) return undefined
  const authorization = token ? (token.includes(' ') ? token : `Bearer ${token}`) : undefined
  const caller = { socket, headers: { authorization } }
  const login = logins.of(caller)
  try {
    logins.authorize(caller, audience, name)
  } catch (error) {
    // This error makes clients call Authenticate.
    throw login.hasToken || login.isValid ? error : etcdError('userEmpty')
  }
  return login
}
