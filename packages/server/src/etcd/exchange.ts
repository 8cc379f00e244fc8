import type { Buffer } from 'node:buffer'
import type { Socket } from 'node:net'
import { type Call, EtcdError, etcdError, type Method, malformed, Status, sizeOf, toEtcdError } from '@cordillera/etcd'
import type { Audience } from '../access/logins.js'
import { SMALL_BYTES } from '../limits.js'
import { type MemoryBudget, overloaded, type Share } from '../load/memory-budget.js'
import type { ServerDeps } from '../server-deps.js'
import type { CallMeter } from './call-meter.js'

/** The default of gRPC. etcd allows 1.5 MiB. */
export const REQUEST_BYTES_MAX = 4 << 20
/** For a call without a deadline, as in etcd. */
export const CALL_TIMEOUT_MS = 7_000
const CALL_TIMEOUT_MS_MAX = 60_000
/** Estimates of the memory that a call and a queued message take, besides their bytes. */
const CALL_BYTES = 8 * 1024
export const MESSAGE_BYTES = 1024
/** While memory is scarce, a client may stall for only this long. */
const IMPATIENT_MS = 5_000
const UNITS_MS: Readonly<Record<string, number>> = { H: 3_600_000, M: 60_000, S: 1_000, m: 1, u: 1e-3, n: 1e-6 }
const NEVER = Number.POSITIVE_INFINITY

/** A method with its handler. */
export type Route = Method & { readonly name: string; readonly audience: Audience } & (
    | { readonly isStream: false; answer(request: unknown, exchange: Exchange): Promise<object> }
    | { readonly isStream: true; open(exchange: Exchange): StreamHandler }
  )

export interface StreamHandler {
  /** Settles when the request is no longer in memory. A rejection ends the call. */
  receive(request: unknown): Promise<void>
  onHalfClose?(): void
  /** Everything was sent. */
  onDrain?(): void
  close?(): void
}

/** The state that all calls of the etcd port share. */
export interface EtcdDeps extends ServerDeps {
  readonly calls: CallMeter
  /** Open streams and their watches. They may last for ever, so they must not fill `budget`. */
  readonly streamBudget: MemoryBudget
  readonly exchanges: Set<Exchange>
  /** The connections whose one small call outside the budget is running. */
  readonly exempt: Set<Socket>
  /** Throws UNIMPLEMENTED. */
  findRoute(path: string): Route
}

export interface CallHead {
  readonly socket: Socket
  readonly token: string | undefined
  readonly timeoutMs: number | undefined
  readonly requiresLeader: boolean
}

/**
 * One call, in gRPC or in JSON: its login, its deadline and its memory.
 *
 * Every byte is charged from its arrival until the transport has closed the call and its handlers
 * have finished. So a client gains nothing by cancelling. Small messages of streams, and one small
 * call per connection, work even when the budget is used up.
 */
export abstract class Exchange implements Call {
  readonly route: Route
  readonly socket: Socket
  readonly login: Call['login']
  readonly share: Share
  readonly deadlineMs: number
  readonly requiresLeader: boolean
  /** No further message is received or sent. */
  isEnded = false
  /** The peak memory for encoding a response, as a multiple of its size in protobuf. */
  protected abstract readonly expansion: number
  readonly #deps: EtcdDeps
  readonly #startMs: number
  readonly #exemptBytes: number
  readonly #stream: StreamHandler | undefined
  #bytes = 0
  #unsentBytes = 0
  /** The transport and each running handler. */
  #holders = 1
  /** Since when we have waited for the client to send, and to read. */
  #receivingSinceMs: number
  #sendingSinceMs = NEVER

  /** Throws if the call is refused. Otherwise the transport must call {@link onClosed} once. */
  constructor(deps: EtcdDeps, route: Route, { socket, token, timeoutMs = CALL_TIMEOUT_MS, requiresLeader }: CallHead) {
    this.#deps = deps
    this.route = route
    this.socket = socket
    this.requiresLeader = requiresLeader
    this.login = logIn(deps, route, socket, token)
    this.share = deps.budget.shareOf(socket)
    this.#startMs = deps.clock.now()
    this.#receivingSinceMs = this.#startMs
    this.deadlineMs = this.#startMs + Math.min(timeoutMs, CALL_TIMEOUT_MS_MAX)
    this.#exemptBytes = route.isStream || !deps.exempt.has(socket) ? SMALL_BYTES : 0
    this.hold(CALL_BYTES)
    if (route.isStream) this.#stream = route.open(this)
    else deps.exempt.add(socket)
    deps.exchanges.add(this)
  }

  /** `size` is that of the response in protobuf. */
  protected abstract encode(response: object, size: number): Buffer
  protected abstract write(bytes: Buffer, onSent: () => void): void
  protected abstract finish(error: EtcdError | undefined): void

  reserve(bytes: number): void {
    // This stops a cancelled list after its current page.
    if (this.isEnded) throw etcdError('timeout')
    this.hold(bytes * this.expansion)
  }

  /** Sends a message of a stream. Returns false if the next one should wait for `onDrain`. */
  send(response: object): boolean {
    if (this.isEnded) return false
    const size = sizeOf(this.route.response, response)
    if (this.#hasRoom(size + MESSAGE_BYTES)) this.#send(response, size)
    else this.end(new EtcdError(Status.UNAVAILABLE, `cordillera: ${overloaded().message}`))
    return this.#unsentBytes < SMALL_BYTES
  }

  /** Ends the call, with success unless there is a `failure`. Idempotent. */
  end(failure?: unknown): void {
    if (this.isEnded) return
    const error = failure === undefined ? undefined : clientErrorOf(failure, this.#deps)
    this.#stop(error?.code ?? 'OK')
    this.finish(error)
  }

  /** Ends the call if its client has neither finished a message nor read one for too long. */
  endIfStalled(nowMs: number): void {
    const { budget, limits } = this.#deps
    const isScarce = budget.bytes > budget.bytesMax / 2 || this.route.audience === 'anybody'
    const sinceMs = nowMs - (isScarce ? IMPATIENT_MS : limits.requestTimeoutMs)
    // Bytes that wait in the socket are freed only with the connection.
    if (this.#sendingSinceMs <= sinceMs) this.socket.destroy()
    else if (this.#receivingSinceMs <= sinceMs) {
      this.end(new EtcdError(Status.DEADLINE_EXCEEDED, 'cordillera: the request did not arrive in time'))
    }
  }

  /** Charges further bytes, or releases some. Throws OVERLOADED. */
  protected hold(bytes: number): void {
    if (!this.#hasRoom(bytes)) throw overloaded()
    this.#charge(bytes)
  }

  /** Restarts or stops the wait for the rest of a request. */
  protected setReceiving(isReceiving: boolean): void {
    this.#receivingSinceMs = isReceiving ? this.#deps.clock.now() : NEVER
  }

  /** Runs the requests that `decode` finds in `length` bytes. Never rejects. */
  protected async receive(length: number, decode: (memory: Pick<Call, 'reserve'>) => unknown[]): Promise<void> {
    if (this.isEnded) return
    this.#holders++
    let held = 0
    const reserve = (bytes: number): void => {
      this.hold(bytes)
      held += bytes
    }
    try {
      reserve(length)
      const requests = decode({ reserve })
      reserve(requests.length * MESSAGE_BYTES)
      if (this.route.isStream) {
        await Promise.all(requests.map((request) => this.#stream!.receive(request)))
        this.#charge(-held)
      } else this.#answer(await this.route.answer(requests[0], this))
    } catch (error) {
      this.end(error)
    }
    this.#release()
  }

  protected onHalfClose(): void {
    this.#stream?.onHalfClose?.()
  }

  /** The client or the transport has ended the call. */
  protected onCancelled(): void {
    if (!this.isEnded) this.#stop('CANCELLED')
  }

  protected onClosed(): void {
    this.onCancelled()
    this.#deps.exchanges.delete(this)
    this.#release()
  }

  /** A write may have taken effect, so this cannot refuse. The handler has reserved the memory. */
  #answer(response: object): void {
    if (this.isEnded) return
    const reserved = this.#bytes - CALL_BYTES
    this.#send(response, sizeOf(this.route.response, response))
    this.#charge(-reserved)
    this.end()
  }

  #send(response: object, size: number): void {
    const { clock } = this.#deps
    const encoded = this.encode(response, size)
    const bytes = encoded.length + MESSAGE_BYTES
    if (this.#unsentBytes === 0) this.#sendingSinceMs = clock.now()
    this.#unsentBytes += bytes
    this.#charge(bytes)
    this.write(encoded, () => {
      this.#unsentBytes -= bytes
      this.#charge(-bytes)
      if (this.isEnded) return
      this.#sendingSinceMs = this.#unsentBytes > 0 ? clock.now() : NEVER
      if (this.#unsentBytes === 0) this.#stream?.onDrain?.()
    })
  }

  #stop(outcome: Status | 'OK' | 'CANCELLED'): void {
    const nowMs = this.#deps.clock.now()
    this.isEnded = true
    this.#sendingSinceMs = Math.min(this.#sendingSinceMs, nowMs)
    this.#stream?.close?.()
    this.#deps.calls.record(this.route.name, outcome, this.route.isStream ? undefined : nowMs - this.#startMs)
  }

  #release(): void {
    if (this.#holders === 1) this.#charge(-this.#bytes)
    if (--this.#holders === 0 && !this.route.isStream && this.#exemptBytes > 0) this.#deps.exempt.delete(this.socket)
  }

  #hasRoom(more: number): boolean {
    return more <= 0 || this.#deps.budget.hasRoom(this.#counted(more), this.share)
  }

  #charge(more: number): void {
    // Parallel reads of a failed call, and the callbacks of writes, can outlive it.
    if (this.#holders === 0) return
    this.#deps.budget.add(this.#counted(more), this.share)
    this.#bytes += more
  }

  #counted(more: number): number {
    return Math.max(this.#bytes + more, this.#exemptBytes) - Math.max(this.#bytes, this.#exemptBytes)
  }
}

/** Converts the header `grpc-timeout` to milliseconds. Throws INVALID_ARGUMENT. */
export function parseTimeout(header: string | undefined): number | undefined {
  if (header === undefined) return undefined
  if (!/^\d{1,8}[HMSmun]$/.test(header)) throw malformed('grpc-timeout is not valid')
  return Number.parseInt(header, 10) * UNITS_MS[header.at(-1)!]!
}

/** Counts and translates the failure of a call that got no {@link Exchange}. */
export function refusalOf(failure: unknown, route: Route | undefined, deps: EtcdDeps): EtcdError {
  const error = clientErrorOf(failure, deps)
  deps.calls.record(route?.name ?? 'other', error.code, undefined)
  return error
}

function clientErrorOf(failure: unknown, { logger }: ServerDeps): EtcdError {
  const error = toEtcdError(failure)
  if (error.code === Status.INTERNAL) logger.error('request-failed', { error: error.cause })
  return error
}

function logIn({ logins }: ServerDeps, { audience, name }: Route, socket: Socket, token: string | undefined) {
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
