import { Buffer } from 'node:buffer'
import type { Http2Server, IncomingHttpHeaders, ServerHttp2Session, ServerHttp2Stream } from 'node:http2'
import type { Socket } from 'node:net'
import { decodeRequest, EtcdError, encode, METHODS, malformed, Status } from '@cordillera/etcd'
import { Server, ServerCredentials, ServerInterceptingCall, type ServerInterceptingCallInterface } from '@grpc/grpc-js'
import {
  type EtcdDeps,
  Exchange,
  MESSAGE_BYTES,
  parseTimeout,
  REQUEST_BYTES_MAX,
  type Route,
  refusalOf,
} from './exchange.js'

const CONTENT_TYPE = 'application/grpc'
/** A flag for compression and a length precede each message. */
const PREFIX_BYTES = 5
const STREAMS_MAX = 10_000
/** Requests are read at once and charged to the budget, so a large window costs no memory. */
const WINDOW_BYTES = 1 << 20
/** Pings find the clients that have vanished with open watches. */
const PING_MS = 60_000
const TIMER_MS_MAX = 2 ** 31 - 1

interface Connection {
  readonly socket: Socket
  readonly session: ServerHttp2Session
  calls: number
}

/**
 * Serves gRPC with grpc-js, which frames messages, enforces deadlines and sends pings. It would
 * buffer any number of unfinished requests, so each call and each chunk must be admitted before
 * grpc-js sees it. See decision 0011.
 */
export class GrpcConnections {
  readonly #deps: EtcdDeps
  readonly #server: Server
  readonly #http2: Http2Server
  readonly #dispatch: (stream: ServerHttp2Stream, headers: IncomingHttpHeaders) => void
  readonly #bySocket = new Map<Socket, Connection>()
  /** The call that the last dispatch created. */
  #call: ServerInterceptingCallInterface | undefined

  constructor(deps: EtcdDeps) {
    this.#deps = deps
    // The interceptor takes each call and never starts its handler, which saves a stream per call.
    const takeCall = (_: unknown, call: ServerInterceptingCallInterface) => {
      this.#call = call
      return new ServerInterceptingCall(call, { start: ignore })
    }
    this.#server = new Server({
      interceptors: [takeCall],
      'grpc.enable_channelz': 0,
      'grpc.keepalive_time_ms': PING_MS,
      'grpc.max_receive_message_length': REQUEST_BYTES_MAX,
    })
    const asIs = (bytes: Buffer): Buffer => bytes
    for (const { path } of Object.values(METHODS)) this.#server.register(path, ignore, asIs, asIs, 'unary')
    // The port has done the TLS handshake. grpc-js has no public way to its HTTP/2 server.
    this.#server.createConnectionInjector(ServerCredentials.createInsecure())
    this.#http2 = [...Reflect.get(this.#server, 'http2Servers').keys()][0]
    this.#http2.updateSettings({ maxConcurrentStreams: STREAMS_MAX, initialWindowSize: WINDOW_BYTES })
    this.#dispatch = this.#http2.listeners('stream')[0] as () => void
    this.#http2.removeAllListeners('stream')
  }

  get size(): number {
    return this.#bySocket.size
  }

  accept(socket: Socket): void {
    socket.allowHalfOpen = false
    const onSession = (session: ServerHttp2Session): void => {
      const connection = { socket, session, calls: 0 }
      this.#bySocket.set(socket, connection)
      socket.once('close', () => this.#bySocket.delete(socket))
      session.setLocalWindowSize(WINDOW_BYTES)
      session.on('stream', (stream, headers) => this.#onStream(connection, stream, headers))
    }
    // There is no session if the TLS handshake has not agreed on HTTP/2.
    this.#http2.on('session', onSession).emit('connection', socket)
    this.#http2.off('session', onSession)
  }

  /** Closes the oldest connection without a call. */
  dropIdle(among?: ReadonlySet<Socket>): boolean {
    for (const { socket, calls } of this.#bySocket.values()) {
      if (calls > 0 || socket.destroyed || among?.has(socket) === false) continue
      socket.destroy()
      return true
    }
    return false
  }

  /** Sends GOAWAY. Running calls go on, and the client sends new ones elsewhere. */
  end(socket: Socket): void {
    this.#bySocket.get(socket)?.session.close()
  }

  close(): void {
    this.#server.forceShutdown()
  }

  #onStream(connection: Connection, stream: ServerHttp2Stream, headers: IncomingHttpHeaders): void {
    let route: Route | undefined
    let exchange: GrpcExchange
    let timeoutMs: number | undefined
    stream.on('error', ignore)
    const isGrpc = headers[':method'] === 'POST' && headers['content-type']?.startsWith(CONTENT_TYPE)
    try {
      if (!isGrpc) throw malformed('HTTP/2 is only for gRPC; send JSON over HTTP/1.1')
      route = this.#deps.findRoute(headers[':path'] ?? '')
      if ((headers['grpc-encoding'] ?? 'identity') !== 'identity') {
        throw new EtcdError(Status.UNIMPLEMENTED, 'cordillera: compressed requests are not supported')
      }
      timeoutMs = parseTimeout(headers['grpc-timeout'] as string | undefined)
      const token = firstValue(headers.token) ?? headers.authorization
      const head = {
        socket: connection.socket,
        token,
        timeoutMs,
        requiresLeader: firstValue(headers.hasleader) === 'true',
      }
      exchange = new GrpcExchange(this.#deps, route, head)
    } catch (failure) {
      refuse(stream, isGrpc ? 200 : 415, refusalOf(failure, route, this.#deps))
      return
    }
    // grpc-js would parse all other headers, and keep them until the call ends.
    const needed: IncomingHttpHeaders = { ':path': route.path, 'content-type': CONTENT_TYPE }
    if (timeoutMs !== undefined && timeoutMs <= TIMER_MS_MAX) needed['grpc-timeout'] = headers['grpc-timeout']
    this.#dispatch(stream, needed)
    exchange.start(this.#call!, stream, connection)
  }
}

class GrpcExchange extends Exchange {
  protected readonly expansion = 2
  #call!: ServerInterceptingCallInterface
  /** The bytes that grpc-js has not delivered as messages yet, and the memory charged for them. */
  #pendingBytes = 0
  #pendingCost = 0
  /** A unary call runs once the client has finished sending. */
  #request: Buffer | undefined

  start(call: ServerInterceptingCallInterface, stream: ServerHttp2Stream, connection: Connection): void {
    this.#call = call
    const parse = stream.listeners('data')[0] as (chunk: Buffer) => void
    stream.on('data', (chunk: Buffer) => this.#onChunk(chunk, parse)).off('data', parse)
    connection.calls++
    stream.on('close', () => {
      connection.calls--
      this.onClosed()
    })
    if (this.route.isStream) this.setReceiving(false)
    call.start({
      onReceiveMetadata: () => call.startRead(),
      onReceiveMessage: (message) => this.#onMessage(message),
      onReceiveHalfClose: () => this.#onHalfClose(),
      onCancel: () => this.onCancelled(),
    })
  }

  protected encode(response: object, size: number): Buffer {
    return encode(this.route.response, response, size)
  }

  protected write(bytes: Buffer, onSent: () => void): void {
    this.#call.sendMessage(bytes, onSent)
  }

  protected finish(error: EtcdError | undefined): void {
    this.#call.sendStatus({ code: error?.code ?? 0, details: error === undefined ? '' : wellFormed(error.message) })
  }

  #onChunk(chunk: Buffer, parse: (chunk: Buffer) => void): void {
    if (this.isEnded) return
    if (this.#pendingBytes === 0) this.setReceiving(true)
    try {
      this.hold(chunk.length + MESSAGE_BYTES)
      this.#pendingBytes += chunk.length
      this.#pendingCost += chunk.length + MESSAGE_BYTES
      // A chunk is a view of everything that one read of the socket returned.
      const isWasteful = chunk.buffer.byteLength > chunk.length + MESSAGE_BYTES
      parse(isWasteful ? Buffer.from(new Uint8Array(chunk).buffer) : chunk)
    } catch (error) {
      this.end(error)
    }
  }

  #onMessage(message: Buffer): void {
    if (this.isEnded) return
    this.#pendingBytes -= PREFIX_BYTES + message.length
    if (this.route.isStream) this.#run(message)
    else if (this.#request === undefined) this.#request = message
    else this.end(malformed('this method takes one request'))
    // A paused stream would buffer chunks that nobody counts.
    this.#call.startRead()
  }

  #onHalfClose(): void {
    const request = this.#request
    this.#request = undefined
    if (this.#pendingBytes > 0) this.end(malformed('the request is cut short'))
    else if (this.route.isStream) this.onHalfClose()
    else if (request === undefined) this.end(malformed('the request is missing'))
    else this.#run(request)
  }

  #run(message: Buffer): void {
    this.hold(this.#pendingBytes - this.#pendingCost)
    this.#pendingCost = this.#pendingBytes
    this.setReceiving(this.#pendingBytes > 0)
    void this.receive(message.length, (memory) => [decodeRequest(this.route.request, message, memory)])
  }
}

/** Node.js joins a repeated header, and etcd reads the first. Python's `etcd3` repeats its token. */
function firstValue(header: string | string[] | undefined): string | undefined {
  return header?.toString().split(',', 1)[0]
}

/** Node.js then resets the stream, because nobody reads it. */
function refuse(stream: ServerHttp2Stream, status: number, { code, message }: EtcdError): void {
  if (stream.destroyed || stream.closed) return
  const trailers = { 'grpc-status': code, 'grpc-message': encodeURI(wellFormed(message)) }
  stream.respond({ ':status': status, 'content-type': CONTENT_TYPE, ...trailers }, { endStream: true })
}

/** `encodeURI` throws for half a character, as in a key that a message has shortened. */
function wellFormed(text: string): string {
  return Buffer.from(text).toString()
}

function ignore(): void {}
