import type { Buffer } from 'node:buffer'
import { createServer, type IncomingHttpHeaders, type IncomingMessage, type Server } from 'node:http'
import type { AddressInfo, Socket } from 'node:net'
import type { Duplex } from 'node:stream'
import { type Clock, CordilleraError, type LoopbackGuard, type Tls, type TlsAcceptor } from '@cordillera/base'
import { CLIENT_FRAME_BYTES_MAX } from '../codec/record.js'
import { type Address, formatAddress } from './address.js'
import { refuseUpgrade, type UpgradeRequest } from './client-relay.js'
import { CLIENT_PATH, OTHER_USER_HEADER, PEER_PATH, UNAUTHENTICATED_BYTES_MAX } from './dial.js'
import { MessageSocket } from './message-socket.js'
import { HEADERS_TIMEOUT_MS } from './options.js'
import type { ThrottledLogger } from './throttled-logger.js'
import { SOCKET_OPTIONS, WebSocketServer } from './ws.js'

interface ListenerOptions {
  readonly log: ThrottledLogger
  readonly connectionsMax: number
  readonly tls: Tls<Socket> | undefined
  readonly loopbackGuard: LoopbackGuard<Socket> | undefined
  readonly events: ListenerEvents
}

interface ListenerEvents {
  /** `isClient` is true if the connection used the client path. */
  onAccept(socket: MessageSocket, isClient: boolean, headers: IncomingHttpHeaders): void
  /** Takes over the socket and returns true, if the client wants another node. */
  tryRelay(upgrade: UpgradeRequest): boolean
}

/** Each fragment is an object in memory, and no client of ours fragments its messages. */
const CLIENT_OPTIONS = { maxPayload: CLIENT_FRAME_BYTES_MAX, maxFragments: 16 }
/** An upgrade request needs a few hundred bytes. The rest is for headers that proxies add. */
const HEADER_BYTES_MAX = 8 * 1024

/** A client adds this to the path if it wants to be relayed to another node. */
const RELAY_QUERY = /\?node=(\d{1,10})$/

/**
 * The peer port: an HTTP server that accepts only WebSocket upgrades on two paths. It rejects
 * everything else, including browsers, which it recognizes by their Origin header.
 */
export class PeerPortListener {
  readonly #server: Server
  /** By path. Clients have stricter limits than peers. */
  readonly #webSocketServers: ReadonlyMap<string | undefined, WebSocketServer>
  readonly #log: ThrottledLogger
  readonly #sockets = new Set<Socket>()
  readonly #events: ListenerEvents
  readonly #loopbackGuard: LoopbackGuard<Socket> | undefined
  readonly #acceptor: TlsAcceptor<Socket> | undefined

  constructor({ log, connectionsMax, tls, loopbackGuard, events }: ListenerOptions) {
    this.#log = log
    this.#events = events
    this.#loopbackGuard = loopbackGuard
    this.#webSocketServers = new Map([
      [PEER_PATH, new WebSocketServer(SOCKET_OPTIONS)],
      [CLIENT_PATH, new WebSocketServer({ ...SOCKET_OPTIONS, ...CLIENT_OPTIONS })],
    ])
    this.#server = createServer({
      maxHeaderSize: HEADER_BYTES_MAX,
      headersTimeout: HEADERS_TIMEOUT_MS,
      requestTimeout: HEADERS_TIMEOUT_MS,
      connectionsCheckingInterval: 1_000,
    })
    this.#server.maxConnections = connectionsMax
    this.#acceptor = this.#insertAcceptor(tls, connectionsMax)
    this.#server.on('connection', (socket: Socket) => this.#track(socket))
    this.#server.on('upgrade', (request, socket, head) => this.#onUpgrade(request, socket as Socket, head))
    this.#server.on('request', (request, response) => {
      this.#onGarbage(request.socket, 'plain HTTP')
      const headers = { Connection: 'close', Upgrade: 'websocket', 'Content-Type': 'text/plain' }
      response.writeHead(426, headers).end('This is the peer port of a Cordillera node. Use its HTTP port instead.\n')
    })
    this.#server.on('clientError', (error, socket: Duplex) => {
      this.#onGarbage(socket as Socket, error.message)
      // A TLS handshake ends up here if this port has no TLS. A plain answer tells the dialler so.
      socket.end('HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n')
      socket.destroy()
    })
  }

  /** Resolves to the bound address. Rejects with `CONFIG_INVALID`, caused by the system error. */
  listen({ host, port }: Address): Promise<Address> {
    return new Promise((resolve, reject) => {
      const onError = (cause: Error): void => {
        const detail = `cannot listen on ${formatAddress({ host, port })}: ${cause.message}`
        reject(new CordilleraError('CONFIG_INVALID', { detail, cause }))
      }
      this.#server.once('error', onError)
      // Without `exclusive`, a worker of `node:cluster` would leave the port to its primary.
      this.#server.listen({ port, host, exclusive: true }, () => {
        this.#server.off('error', onError)
        this.#server.on('error', (error) => this.#log.warn('listener-failed', '', { error: error.message }))
        resolve({ host, port: (this.#server.address() as AddressInfo).port })
      })
    })
  }

  /** Stops accepting and waits for all connections to close. Destroys them after `graceMs`. */
  async close(clock: Clock, graceMs: number): Promise<void> {
    const allClosed = new Promise<void>((resolve) => this.#server.close(() => resolve()))
    this.#acceptor?.close()
    const timer = clock.after(graceMs, () => {
      for (const socket of this.#sockets) socket.destroy()
    })
    await allClosed
    timer.cancel()
  }

  /** Puts the TLS handshake, or the check of its owner, between a connection and the HTTP parser. */
  #insertAcceptor(tls: Tls<Socket> | undefined, connectionsMax: number): TlsAcceptor<Socket> | undefined {
    // `node:http` attaches its parser in its own listener, which so far is the only one.
    const [attachParser] = this.#server.listeners('connection')
    const parse = (socket: Socket): void => attachParser!.call(this.#server, socket)
    const acceptor =
      tls?.createAcceptor({ connectionsMax, onSecure: parse, onDistrusted: (socket) => socket.destroy() }) ??
      this.#loopbackGuard?.createAcceptor(this.#server, parse)
    if (acceptor !== undefined)
      this.#server.removeAllListeners('connection').on('connection', (tcp) => acceptor.accept(tcp))
    return acceptor
  }

  #track(socket: Socket): void {
    this.#sockets.add(socket)
    socket.on('close', () => this.#sockets.delete(socket))
    // Without a listener, a connection reset would crash the process.
    socket.on('error', () => {})
  }

  #onUpgrade(request: IncomingMessage, socket: Socket, head: Buffer): void {
    const refusal = this.#loopbackGuard?.refusalOf(socket)
    if (refusal !== undefined) {
      this.#log.warn('other-user-refused', '', { detail: refusal.message })
      refuseUpgrade(socket, '403 Forbidden', `${OTHER_USER_HEADER}: ${refusal.message}\r\n`)
      return
    }
    const { headers, url = '' } = request
    const [path, wantedNode] = url.split(RELAY_QUERY)
    const webSocketServer = this.#webSocketServers.get(path)
    if (webSocketServer === undefined || headers.origin !== undefined) {
      this.#onGarbage(socket, 'upgrade from a browser or for an unknown path')
      refuseUpgrade(socket, '404 Not Found')
      return
    }
    const isClient = path === CLIENT_PATH
    if (isClient && wantedNode !== undefined) {
      const isRelayed = this.#events.tryRelay({ socket, headers, node: Number(wantedNode) })
      if (isRelayed) return
    }
    webSocketServer.handleUpgrade(request, socket, head, (ws) => {
      this.#events.onAccept(new MessageSocket(ws, socket, UNAUTHENTICATED_BYTES_MAX), isClient, headers)
    })
  }

  #onGarbage(socket: Socket, detail: string): void {
    this.#log.warn('peer-port-garbage', socket.remoteAddress ?? 'unknown', { remote: socket.remoteAddress, detail })
  }
}
