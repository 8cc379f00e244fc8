import { Buffer } from 'node:buffer'
import type { Socket } from 'node:net'
import { type Clock, CordilleraError, httpDate, type Logger, type Version } from '@cordillera/base'
import type { VersionedValue } from '@cordillera/ranges'
import type { OwnHosts } from './cross-site.js'
import { etagOf } from './entity-tags.js'
import type { Gate } from './gate.js'
import { type HeldBytes, overloaded, SMALL_BYTES } from './held-bytes.js'
import { plainKey } from './kv-handler.js'
import { type PlainRequest, readPlainRequest } from './plain-request.js'
import { clientError, problemAnswer } from './problem.js'
import type { RequestMeter } from './request-meter.js'

/**
 * The short way for what load consists of: whole, plain GETs and PUTs of keys, one after the other on a connection that is kept.
 *
 * They are answered as `KvHandler` would, for less than half of what `node:http` takes. Whatever is anything else, in the
 * smallest detail (`plain-request.ts`), goes to `node:http` with the bytes as they came, and its connection stays there: nothing
 * of HTTP is interpreted twice, and what is unusual is interpreted by `node:http` alone.
 */
export interface KvLaneParts {
  readonly gate: Gate
  readonly hosts: OwnHosts
  readonly clock: Clock
  readonly meter: RequestMeter
  readonly logger: Logger
  readonly held: HeldBytes
  /** For the first request of a connection. */
  readonly headTimeoutMs: number
  /** For the next one. */
  readonly keepAliveMs: number
  /** For clients that do not read their answers. */
  readonly sendTimeoutMs: number
  readonly timeoutMs: number
  /** Takes a connection over as if it had just been accepted. */
  readonly toHttp: (socket: Socket) => void
}

export class KvLane {
  readonly #parts: KvLaneParts
  readonly #connections = new Set<LaneConnection>()
  /** Connections that have not sent a request yet, oldest first. */
  readonly #unused = new Set<LaneConnection>()
  readonly #dates: Dates

  constructor(parts: KvLaneParts) {
    this.#parts = parts
    this.#dates = new Dates(parts.clock)
    parts.gate.onClosing(() => {
      for (const connection of this.#connections) connection.endWhenIdle()
    })
  }

  accept(socket: Socket): void {
    const connection = new LaneConnection(this.#parts, this.#dates, socket, {
      onUsed: () => void this.#unused.delete(connection),
      onLeft: () => {
        this.#connections.delete(connection)
        this.#unused.delete(connection)
      },
    })
    this.#connections.add(connection)
    this.#unused.add(connection)
  }

  /**
   * Closes an idle connection, if there is one. Connections that never sent a request go first.
   */
  dropIdle(): boolean {
    for (const connections of [this.#unused, this.#connections]) {
      for (const { socket, isIdle } of connections) {
        if (!isIdle) continue
        socket.destroy()
        return true
      }
    }
    return false
  }

  /** Cuts off what is still here. */
  destroy(): void {
    for (const { socket } of this.#connections) socket.destroy()
  }
}

/**
 * Who was refused for the node's load is not heard for as long as `Retry-After` says: whoever comes back at once, thousands of times a second,
 * would keep the node from answering anybody.
 */
const REFUSED_REST_MS = 1_000

interface LaneEvents {
  /** The first request has come. */
  onUsed(): void
  onLeft(): void
}

class LaneConnection {
  readonly socket: Socket
  readonly #parts: KvLaneParts
  readonly #dates: Dates
  readonly #events: LaneEvents
  readonly #keptAlive: string
  #method: PlainRequest['method'] = 'GET'
  #startMs = 0
  #isBusy = false
  #isEnding = false
  #isResting = false
  /**
   * Bytes received while the previous request was being answered. They were put back into the
   * socket's buffer.
   */
  #earlyBytes = 0
  /** The value that the client has not read yet, if it is a large one. */
  #unsentBytes = 0
  #known: PlainRequest | undefined

  constructor(parts: KvLaneParts, dates: Dates, socket: Socket, events: LaneEvents) {
    this.#parts = parts
    this.#dates = dates
    this.socket = socket
    this.#events = events
    this.#keptAlive = `Connection: keep-alive\r\nKeep-Alive: timeout=${Math.floor(parts.keepAliveMs / 1000)}\r\n\r\n`
    socket.setTimeout(parts.headTimeoutMs)
    socket.on('data', this.#onData).on('end', this.#onEnd).on('timeout', this.#onTimeout)
    socket.on('drain', this.#onDrain).on('error', ignore).on('close', this.#onClose)
  }

  get isIdle(): boolean {
    const { destroyed, readableLength, writableLength } = this.socket
    return !this.#isBusy && !this.#isResting && readableLength + writableLength === 0 && !destroyed
  }

  /** After the answer that is under way, if there is one. */
  endWhenIdle(): void {
    this.#isEnding = true
    // What came while the connection rested is answered before.
    if (this.#isResting && this.socket.readableLength > 0) this.#wake()
    else if (!this.#isBusy) this.socket.end()
  }

  readonly #onData = (chunk: Buffer): void => {
    if (this.#isEnding && this.socket.writableEnded) return
    if (this.#isBusy) {
      this.#keep(chunk)
      return
    }
    if (this.#earlyBytes > 0) {
      this.#parts.held.tryResize(this.socket, this.#earlyBytes, 0)
      this.#earlyBytes = 0
    }
    const request = readPlainRequest(chunk, this.#known, this.#parts.hosts)
    if (request === undefined) this.#leave(chunk)
    else this.#serve(request, chunk)
  }

  /**
   * Puts bytes that arrived early back into the socket's buffer. If there is no room for them, the
   * connection closes after the current answer.
   */
  #keep(early: Buffer): void {
    this.socket.pause()
    if (this.#parts.held.tryResize(this.socket, 0, early.length)) {
      this.#earlyBytes = early.length
      this.socket.unshift(early)
    } else {
      this.#isEnding = true
    }
  }

  /** The connection belongs to `node:http` from now on. */
  #leave(unread: Buffer): void {
    const { socket } = this
    this.#events.onLeft()
    socket.setTimeout(0)
    socket.off('data', this.#onData).off('end', this.#onEnd).off('timeout', this.#onTimeout)
    socket.off('drain', this.#onDrain).off('error', ignore).off('close', this.#onClose)
    this.#parts.toHttp(socket)
    socket.unshift(unread)
  }

  #serve(request: PlainRequest, chunk: Buffer): void {
    const { gate, clock, timeoutMs, keepAliveMs } = this.#parts
    if (this.#known === undefined) {
      this.socket.setTimeout(keepAliveMs)
      this.#events.onUsed()
    }
    this.#known = request
    this.#isBusy = true
    this.#method = request.method
    this.#startMs = clock.now()
    try {
      const { router } = gate.nodeForData(this.#startMs)
      const key = plainKey(request.rawKey)
      const deadlineMs = this.#startMs + timeoutMs
      if (request.method === 'GET') router.get(key, deadlineMs, this.#onGot)
      else router.put(key, chunk.subarray(request.bodyAt), deadlineMs, this.#onWritten)
    } catch (error) {
      this.#refuse(error)
    }
  }

  readonly #onGot = (error: CordilleraError | undefined, found?: VersionedValue): void => {
    if (error !== undefined) this.#refuse(error)
    else if (found === undefined) this.#refuse(new CordilleraError('KEY_NOT_FOUND'))
    else this.#answerValue(found)
  }

  readonly #onWritten = (error: CordilleraError | undefined, version: Version): void => {
    if (error !== undefined) this.#refuse(error)
    else this.#answer(204, `HTTP/1.1 204 No Content\r\nETag: ${etagOf(version)}\r\n${this.#end()}`)
  }

  #answerValue({ value, version }: VersionedValue): void {
    const type = `HTTP/1.1 200 OK\r\nContent-Type: application/octet-stream\r\nContent-Length: ${value.length}\r\n`
    const head = `${type}ETag: ${etagOf(version)}\r\n${this.#end()}`
    const bytes = Buffer.from(value.buffer, value.byteOffset, value.length)
    if (bytes.length <= SMALL_BYTES) this.#answer(200, head + bytes.toString('latin1'))
    else if (this.#parts.held.tryResize(this.socket, 0, bytes.length)) this.#answer(200, head, bytes)
    else this.#refuse(overloaded())
  }

  #refuse(cause: unknown): void {
    const error = clientError(cause, this.#parts.logger)
    const { status, head, body } = problemAnswer(error)
    // A range can have too much to do as well; that is no reason not to hear of others.
    this.#isResting = error.code === 'OVERLOADED' && error.details?.rangeId === undefined
    this.#answer(status, `${head}${this.#end()}${body}`)
  }

  #rest(): void {
    this.socket.pause()
    this.#parts.clock.after(REFUSED_REST_MS, () => this.#wake())
  }

  #wake(): void {
    if (!this.#isResting) return
    this.#isResting = false
    if (!this.socket.destroyed && !this.socket.writableNeedDrain) this.socket.resume()
  }

  /** The last lines of a head. */
  #end(): string {
    if (this.#parts.gate.closing) this.#isEnding = true
    return `Date: ${this.#dates.at(this.#startMs)}\r\n${this.#isEnding ? 'Connection: close\r\n\r\n' : this.#keptAlive}`
  }

  /** `text` has a char a byte. */
  #answer(status: number, text: string, behind?: Buffer): void {
    const { socket } = this
    const { meter, clock } = this.#parts
    this.#isBusy = false
    meter.record(this.#method, status, clock.now() - this.#startMs)
    if (socket.destroyed) return
    if (behind !== undefined) socket.cork()
    let isTaken = socket.write(text, 'latin1')
    if (behind !== undefined) {
      isTaken = socket.write(behind)
      socket.uncork()
      // Without a full buffer there is no 'drain'.
      if (isTaken) this.#parts.held.tryResize(socket, behind.length, 0)
      else this.#unsentBytes = behind.length
    }
    if (this.#isEnding) socket.end()
    else if (this.#isResting) this.#rest()
    else if (!isTaken) this.#awaitReader()
    else if (this.#earlyBytes > 0) socket.resume()
  }

  #awaitReader(): void {
    this.socket.pause()
    this.socket.setTimeout(this.#parts.sendTimeoutMs)
  }

  /** The client has read its answer and may ask again. */
  readonly #onDrain = (): void => {
    this.#parts.held.tryResize(this.socket, this.#unsentBytes, 0)
    this.#unsentBytes = 0
    if (this.#isBusy || this.#isResting) return
    this.socket.setTimeout(this.#parts.keepAliveMs)
    this.socket.resume()
  }

  readonly #onEnd = (): void => this.endWhenIdle()

  readonly #onTimeout = (): void => {
    if (!this.#isBusy) this.socket.destroy()
  }

  readonly #onClose = (): void => this.#events.onLeft()
}

/** `Date` headers, made once a second. */
class Dates {
  readonly #clock: Clock
  #text = ''
  #untilMs = Number.NEGATIVE_INFINITY

  constructor(clock: Clock) {
    this.#clock = clock
  }

  at(nowMs: number): string {
    if (nowMs >= this.#untilMs) {
      this.#text = httpDate(this.#clock.wallMs())
      this.#untilMs = nowMs + 1_000
    }
    return this.#text
  }
}

function ignore(): void {}
