import { Buffer } from 'node:buffer'
import {
  createServer,
  type Http2Server,
  type IncomingHttpHeaders,
  type ServerHttp2Session,
  type ServerHttp2Stream,
} from 'node:http2'
import type { Socket } from 'node:net'
import { type Clock, SMALL_CALL_BYTES } from '@cordillera/base'
import { decodeRequest, EtcdError, encode, encodeFrame, GrpcFrameReader, malformed, Status } from '@cordillera/etcd'
import { ignore } from '@cordillera/server'
import {
  type CallFraming,
  type CallHead,
  type EtcdDeps,
  type EtcdRoute,
  EtcdServerCall,
  parseTimeout,
  REQUEST_BYTES_MAX,
  refusalOf,
} from './etcd-server-call.js'

const CONTENT_TYPE = 'application/grpc'
const HEADERS = { ':status': 200, 'content-type': CONTENT_TYPE }
/** A client sends all its calls over one connection. The budget limits their memory. */
const STREAMS_MAX = 10_000
/** The limit until a connection's first login. Clients assume it before our settings arrive. */
const ANONYMOUS_STREAMS_MAX = 100
/** Calls without a login in one turn of the event loop, besides the first of each connection. */
const ANONYMOUS_CALLS_PER_TURN_MAX = 200
/** Requests are read at once and charged to the budget, so a large window costs no memory. */
const WINDOW_BYTES = 1 << 20

/**
 * Serves gRPC on connections that have finished their TLS handshake. It uses `node:http2` directly,
 * because grpc-js buffers requests before we can charge them to the memory budget.
 */
export class GrpcConnections {
  readonly #deps: EtcdDeps
  readonly #sessions = new Map<Socket, ServerHttp2Session>()
  readonly #server: Http2Server
  /** The calls without a login that began in this turn of the event loop. */
  #anonymous: { calls: number; readonly sessions: Set<ServerHttp2Session> } | undefined

  constructor(deps: EtcdDeps) {
    this.#deps = deps
    const maxConcurrentStreams = deps.logins === undefined ? STREAMS_MAX : ANONYMOUS_STREAMS_MAX
    this.#server = createServer({
      settings: { maxConcurrentStreams, initialWindowSize: WINDOW_BYTES },
      // In MB. The default would reset new calls because of answers that the budget has admitted.
      maxSessionMemory: 1_000,
    })
  }

  get size(): number {
    return this.#sessions.size
  }

  accept(socket: Socket): void {
    socket.allowHalfOpen = false
    const onSession = (session: ServerHttp2Session): void => {
      this.#sessions.set(socket, session)
      socket.once('close', () => this.#sessions.delete(socket))
      session.setLocalWindowSize(WINDOW_BYTES)
      session.on('stream', (stream, headers) => this.#onStream(socket, stream.on('error', ignore), headers))
      this.#limitAnonymousCalls(socket, session)
    }
    // There is no session if the TLS handshake has not agreed on HTTP/2.
    this.#server.on('session', onSession).emit('connection', socket)
    this.#server.off('session', onSession)
  }

  /** Closes the oldest connection without a call. */
  dropIdle(among?: ReadonlySet<Socket>): boolean {
    for (const socket of this.#sessions.keys()) {
      if (this.#deps.connections.get(socket)?.calls.size || socket.destroyed || among?.has(socket) === false) continue
      socket.destroy()
      return true
    }
    return false
  }

  /** Sends GOAWAY. Running calls go on, and the client sends new ones elsewhere. */
  end(socket: Socket): void {
    this.#sessions.get(socket)?.close()
  }

  /** Must listen after `#onStream`, which checks the login of the call. */
  #limitAnonymousCalls(socket: Socket, session: ServerHttp2Session): void {
    const { logins } = this.#deps
    if (logins === undefined) return
    let hasLoggedIn = false
    session.on('stream', () => {
      if (logins.userOf(socket) === undefined) this.#countAnonymousCall(session)
      else if (!hasLoggedIn && !session.destroyed) {
        hasLoggedIn = true
        session.settings({ maxConcurrentStreams: STREAMS_MAX })
      }
    })
  }

  /**
   * A client can evade the limit on streams by resetting them, or by opening more connections.
   * Node.js cannot pause an HTTP/2 connection, so the only way to stop a flood is to close it.
   */
  #countAnonymousCall(session: ServerHttp2Session): void {
    if (this.#anonymous === undefined) {
      this.#anonymous = { calls: 0, sessions: new Set() }
      this.#deps.clock.defer(() => {
        this.#anonymous = undefined
      })
    }
    const turn = this.#anonymous
    if (!turn.sessions.has(session)) turn.sessions.add(session)
    else if (++turn.calls > ANONYMOUS_CALLS_PER_TURN_MAX) session.destroy()
  }

  #onStream(socket: Socket, stream: ServerHttp2Stream, headers: IncomingHttpHeaders): void {
    let route: EtcdRoute | undefined
    const isGrpc = headers[':method'] === 'POST' && headers['content-type']?.startsWith(CONTENT_TYPE)
    try {
      if (!isGrpc) throw malformed('HTTP/2 is only for gRPC; send JSON over HTTP/1.1')
      route = this.#deps.findRoute(headers[':path'] ?? '', socket)
      if ((headers['grpc-encoding'] ?? 'identity') !== 'identity') {
        throw new EtcdError(Status.UNIMPLEMENTED, 'cordillera: compressed requests are not supported')
      }
      new GrpcCallFraming(this.#deps, route, stream, {
        socket,
        token: firstValue(headers.token) ?? headers.authorization,
        timeoutMs: parseTimeout(headers['grpc-timeout'] as string | undefined),
        requiresLeader: firstValue(headers.hasleader) === 'true',
        bytes: Object.values(headers).reduce((sum, value) => sum + String(value).length, 0),
      })
    } catch (failure) {
      sendStatus(this.#deps.clock, stream, refusalOf(failure, route, this.#deps), isGrpc ? 200 : 415)
    }
  }
}

/** Translates between an HTTP/2 stream and its {@link EtcdServerCall}. */
class GrpcCallFraming implements CallFraming {
  readonly expansion = 2
  readonly #clock: Clock
  readonly #route: EtcdRoute
  readonly #stream: ServerHttp2Stream
  readonly #call: EtcdServerCall
  readonly #reader: GrpcFrameReader
  /** A unary call runs once the client has finished sending. */
  #request: Buffer | undefined

  constructor(deps: EtcdDeps, route: EtcdRoute, stream: ServerHttp2Stream, head: CallHead) {
    this.#clock = deps.clock
    this.#route = route
    this.#stream = stream
    // A prefix alone reserves memory, so a client without a login must not announce much.
    this.#reader = new GrpcFrameReader(route.audience === 'anybody' ? SMALL_CALL_BYTES : REQUEST_BYTES_MAX, this)
    this.#call = new EtcdServerCall(deps, route, head, this)
    this.#call.onReceived(!route.isStream)
    // A paused stream would buffer chunks that nobody counts.
    stream.on('data', (chunk: Buffer) => this.#onChunk(chunk))
    stream.on('end', () => this.#onEnd())
    stream.on('close', () => this.#call.onClosed())
  }

  encode(response: object): Buffer {
    return encodeFrame(this.#route.response, response)
  }

  /** Protobuf allows fields in any order. */
  encodePage(kvs: object[], restBytes: number, head: object | undefined): Buffer {
    const type = this.#route.response
    return head ? encodeFrame(type, { ...head, kvs }, restBytes) : encode(type, { kvs })
  }

  write(chunk: Buffer, onWritten: (error?: Error | null) => void): void {
    const stream = this.#stream
    if (stream.closed) return
    if (!stream.headersSent) stream.respond(HEADERS, { waitForTrailers: true })
    stream.write(chunk, onWritten)
  }

  finish(error: EtcdError | undefined): void {
    sendStatus(this.#clock, this.#stream, error)
  }

  onLength(bytes: number): void {
    if (this.#request !== undefined) throw malformed('this method takes one request')
    this.#call.reserve(bytes)
  }

  onMessage(message: Buffer): void {
    if (this.#route.isStream) this.#run(message)
    else this.#request = message
  }

  #onChunk(chunk: Buffer): void {
    if (this.#call.isEnded) return
    try {
      this.#reader.push(chunk)
      this.#call.onReceived(this.#reader.isInMessage || !this.#route.isStream)
    } catch (error) {
      this.#call.end(error)
    }
  }

  #onEnd(): void {
    // A reset also ends the input. If its code is 0, Node.js would wait for our writes for ever.
    if (this.#stream.closed && !this.#stream.writableFinished) this.#stream.destroy()
    if (this.#stream.closed) return
    if (this.#reader.isInMessage) this.#call.end(malformed('the request is cut short'))
    else if (this.#request !== undefined) this.#run(this.#request)
    else if (!this.#route.isStream) this.#call.end(malformed('the request is missing'))
    this.#call.onHalfClose()
  }

  #run(message: Buffer): void {
    this.#request = undefined
    void this.#call.receive(message.length, (count) => [decodeRequest(this.#route.request, message, count)])
  }
}

/** Ends the response. Without a message, the status goes into its headers. */
function sendStatus(clock: Clock, stream: ServerHttp2Stream, error: EtcdError | undefined, httpStatus = 200): void {
  if (stream.closed) return
  // `encodeURI` throws for half a character, as in a key that a message has shortened.
  const message = error && encodeURI(Buffer.from(error.message).toString())
  const trailers = { 'grpc-status': error?.code ?? 0, 'grpc-message': message }
  const send = (): void => {
    if (stream.headersSent) stream.sendTrailers(trailers)
    else stream.respond({ ...HEADERS, ':status': httpStatus, ...trailers }, { endStream: true })
    // A reset stops a client that is still sending. Sent at once, it would overtake the status.
    if (!stream.readableEnded) clock.defer(() => stream.resume().close())
  }
  if (stream.headersSent) stream.once('wantTrailers', send).end()
  else send()
}

/** Node.js joins a repeated header, and etcd reads the first. Python's `etcd3` repeats its token. */
function firstValue(header: string | string[] | undefined): string | undefined {
  return header?.toString().split(',', 1)[0]
}
