import { randomInt } from 'node:crypto'
import type { LookupAddress } from 'node:dns'
import type { IncomingHttpHeaders } from 'node:http'
import { assert, CordilleraError, certificateName, isClientId, NONE, type NodeId, SeededRandom } from '@cordillera/base'
import { Login } from '@cordillera/ranges'
import { ClientMemoryBudget } from '../client-memory-budget.js'
import { DnsCache, type SlowLookUp } from '../dns-cache.js'
import { ROUTE_NODES_MAX } from '../relay/relay-codec.js'
import type { NodeIdentity, RelayedClient, Transport, TransportHandlers } from '../transport.js'
import { type Address, parseAddress } from './address.js'
import { decideLogin, refuseUser } from './client-login.js'
import { type ClientOrigin, originOf, refuseUpgrade, relayClient, type UpgradeRequest } from './client-relay.js'
import { ClientSockets, type StartRelay } from './client-sockets.js'
import { ConnectionMesh, logHandshakeFailure } from './connection-mesh.js'
import { lookUpInSystem } from './dial.js'
import { Handshake } from './handshake.js'
import { ANONYMOUS_HELLO, type HandshakeRefusal, type Hello } from './hello.js'
import type { MessageSocket } from './message-socket.js'
import {
  defaultTransportLimits,
  type SocketDeps,
  type TransportLimits,
  type WebSocketTransportOptions,
} from './options.js'
import { PeerPortListener } from './peer-port-listener.js'
import { sendOneShot } from './send-one-shot.js'
import { serveOneShot } from './serve-one-shot.js'
import { ThrottledLogger } from './throttled-logger.js'

/** Implements {@link Transport}. Each frame is one uncompressed binary WebSocket message. */
export class WebSocketTransport implements Transport {
  readonly clientBudget: ClientMemoryBudget
  readonly #options: WebSocketTransportOptions
  readonly #limits: TransportLimits
  readonly #log: ThrottledLogger
  readonly #dnsCache: DnsCache<LookupAddress[]>
  readonly #listener: PeerPortListener
  readonly #handshakes = new Set<Handshake>()
  readonly #oneShotAborts = new Set<() => void>()
  #deps: SocketDeps | undefined
  #nodeId: NodeId = NONE
  #mesh: ConnectionMesh | undefined
  #clients: ClientSockets | undefined
  #peers: ReadonlyMap<NodeId, string> = new Map()
  #address: Address | undefined
  #closed: Promise<void> | undefined
  #oneShots = 0

  /** Throws `CONFIG_INVALID` for an invalid address. */
  constructor(options: WebSocketTransportOptions) {
    if (options.advertise !== undefined) parseAddress(options.advertise)
    this.#options = options
    this.#limits = { ...defaultTransportLimits, ...options.limits }
    this.clientBudget = new ClientMemoryBudget(options.clock, options.budget)
    this.#log = new ThrottledLogger(options.logger, options.clock)
    this.#dnsCache = new DnsCache({
      clock: options.clock,
      lookUp: lookUpInSystem,
      warn: (event, fields) => this.#log.warn(event, fields.host, fields),
    })
    const { connectionsMax } = this.#limits
    this.#listener = new PeerPortListener({
      log: this.#log,
      connectionsMax,
      tls: options.tls,
      loopbackGuard: options.loopbackGuard,
      events: {
        onAccept: (...accepted) => this.#onAccept(...accepted),
        tryRelay: (upgrade) => this.#tryRelay(upgrade),
      },
    })
  }

  /** The bound address. Undefined before `start`. */
  get address(): Address | undefined {
    return this.#address
  }

  get slowLookUp(): SlowLookUp | undefined {
    return this.#dnsCache.slowLookUp
  }

  async start(handlers: TransportHandlers): Promise<void> {
    assert(this.#deps === undefined, 'a transport is started once')
    const { listen, clock, logger } = this.#options
    this.#deps = { clock, logger, handlers, log: this.#log, limits: this.#limits }
    if (listen !== undefined) this.#address = await this.#listener.listen(listen)
  }

  identify(identity: NodeIdentity): void {
    assert(this.#deps !== undefined && this.#mesh === undefined, 'a transport is identified once, after its start')
    const { tls, token, random = new SeededRandom(randomInt(2 ** 47)) } = this.#options
    this.#nodeId = identity.nodeId
    this.#mesh = new ConnectionMesh({ ...this.#deps, dnsCache: this.#dnsCache, identity, random, tls, token })
    this.#clients = new ClientSockets(this.#deps, this.clientBudget)
    this.setPeers(this.#peers)
  }

  setPeers(addresses: ReadonlyMap<NodeId, string>): void {
    this.#peers = new Map(addresses)
    if (this.#closed === undefined) this.#mesh?.setPeers(this.#peers)
  }

  send(to: NodeId, frame: Uint8Array): boolean {
    if (this.#closed !== undefined || this.#mesh === undefined) return false
    return isClientId(to) ? this.#clients!.send(to, frame) : this.#mesh.send(to, frame)
  }

  bytesRead(peer: NodeId): number {
    return (isClientId(peer) ? this.#clients : this.#mesh)?.bytesRead(peer) ?? 0
  }

  disconnect(peer: NodeId, reason = ''): void {
    if (isClientId(peer)) this.#clients?.disconnect(peer, reason)
    else this.#mesh?.disconnect(peer)
  }

  async sendOneShot(address: string, body: Uint8Array, timeoutMs: number): Promise<Uint8Array> {
    if (this.#closed !== undefined) throw new CordilleraError('CLOSED')
    parseAddress(address)
    const { clock, tls, token } = this.#options
    return sendOneShot({
      address,
      body,
      timeoutMs,
      clock,
      dnsCache: this.#dnsCache,
      tls,
      token,
      aborts: this.#oneShotAborts,
    })
  }

  loginOf(client: NodeId): Login | undefined {
    return this.#clients?.loginOf(client)
  }

  relayedClients(): readonly RelayedClient[] {
    return this.#clients?.relayedClients() ?? []
  }

  close(): Promise<void> {
    this.#closed ??= this.#close()
    return this.#closed
  }

  async #close(): Promise<void> {
    const { clock } = this.#options
    this.#dnsCache.close()
    for (const abort of [...this.#oneShotAborts]) abort()
    for (const handshake of this.#handshakes) handshake.cancel()
    const listenerClosed = this.#address === undefined ? undefined : this.#listener.close(clock, this.#limits.closeMs)
    this.#clients?.close()
    await this.#mesh?.close()
    await listenerClosed
  }

  #onAccept(socket: MessageSocket, isClient: boolean, headers: IncomingHttpHeaders): void {
    const { clock, tls } = this.#options
    const address = socket.remoteHost
    const origin = originOf({ address, certificate: socket.certificateName }, headers, tls !== undefined)
    const login = this.#newLogin(origin, headers)
    const room = this.#roomFor(origin, login)
    if (this.#closed !== undefined || this.#handshakes.size >= room) {
      socket.terminate()
      return
    }
    const acceptedMs = clock.now()
    const handshake: Handshake = new Handshake('acceptor', socket, {
      clock,
      handshakeMs: this.#limits.handshakeMs,
      ownHello: (peer) => this.#mesh?.ownHello(peer?.nodeId ?? 0) ?? ANONYMOUS_HELLO,
      decideHello: (hello) =>
        (hello.role === 'node' ? this.#decideCertificate(socket) : undefined) ??
        this.#decideHello(hello, isClient) ??
        (isClient && login !== undefined ? decideLogin(login, hello.nodeId, headers) : undefined),
      decideAdmission: (hello) => this.#decideAdmission(hello, room, login, acceptedMs),
      onEstablished: (hello) => {
        this.#handshakes.delete(handshake)
        if (hello.role === 'one-shot') this.#onOneShot(socket, login)
        else if (hello.role === 'client') this.#clients!.onEstablished(socket, hello, login, origin)
        else this.#mesh!.onEstablished(socket, hello, 'acceptor')
      },
      onFailed: (failure) => {
        this.#handshakes.delete(handshake)
        logHandshakeFailure(this.#log, failure, { remote: address })
      },
    })
    this.#handshakes.add(handshake)
  }

  #newLogin({ address, certificate }: ClientOrigin, { authorization }: IncomingHttpHeaders): Login | undefined {
    const { authenticator } = this.#options
    return authenticator && new Login(authenticator, { address, authorization, certificate })
  }

  /**
   * The login keeps unknown senders out, and names the user to charge. The other node checks
   * grants.
   */
  #tryRelay(upgrade: UpgradeRequest): boolean {
    const { socket, headers, node } = upgrade
    const { clock, tls } = this.#options
    if (this.#mesh === undefined || node === this.#nodeId) return false
    const own = { address: socket.remoteAddress ?? 'unknown', certificate: certificateName(socket) }
    const former = originOf(own, headers, tls !== undefined)
    const origin = { ...former, through: [...former.through, this.#nodeId] }
    const login = this.#newLogin(origin, headers)
    const next = origin.through.length < ROUTE_NODES_MAX ? this.#deps!.handlers.nextHop?.(node) : undefined
    const hop = next === undefined ? undefined : this.#mesh.tryHopTo(next)
    const start: StartRelay = (memory, onEnded) =>
      relayClient(upgrade, origin, hop!, { clock, dnsCache: this.#dnsCache, tls, memory, onEnded })
    if (login !== undefined && refuseUser(login) !== undefined) refuseUpgrade(socket, '401 Unauthorized')
    else if (hop === undefined) refuseUpgrade(socket, '502 Bad Gateway')
    else if (!this.#clients!.tryAddRelay(login, start)) refuseUpgrade(socket, '503 Service Unavailable')
    return true
  }

  /**
   * The limit for handshakes and for one-shot requests. Unauthenticated senders leave room for
   * users, and both leave room for nodes.
   */
  #roomFor({ certificate }: ClientOrigin, login: Login | undefined): number {
    if (certificate === 'node') return Number.POSITIVE_INFINITY
    const { handshakesMax } = this.#limits
    return login === undefined || login.isValid ? handshakesMax : handshakesMax / 2
  }

  /** Checks that the other side may act as a node. */
  #decideCertificate({ certificateName, certificateError }: MessageSocket): HandshakeRefusal | undefined {
    if (this.#options.tls === undefined || certificateName === 'node') return undefined
    const fault = certificateError ?? 'another common name'
    return { reason: 'certificate', detail: `a node needs a "node" certificate from the cluster's CA: ${fault}` }
  }

  #decideHello(hello: Hello, isClient: boolean): HandshakeRefusal | undefined {
    if ((hello.role === 'client') !== isClient || isClient !== isClientId(hello.nodeId)) {
      return { reason: 'role', detail: 'the role does not match the path or the id' }
    }
    if (hello.role === 'one-shot') return undefined
    if (this.#mesh === undefined) return { reason: 'not-ready', detail: 'the node does not belong to a cluster yet' }
    return this.#mesh.decideHello(hello, 0)
  }

  #decideAdmission(
    hello: Hello,
    room: number,
    login: Login | undefined,
    acceptedMs: number,
  ): HandshakeRefusal | undefined {
    if (hello.role === 'node') return this.#mesh!.decideAdmission(hello, 'acceptor', acceptedMs)
    if (hello.role === 'client') return this.#clients!.decideAdmission(login)
    if (this.#oneShots < room) return undefined
    return { reason: 'overloaded', detail: 'too many one-shot requests are running' }
  }

  #onOneShot(socket: MessageSocket, login: Login | undefined): void {
    this.#oneShots++
    const onOneShot = async (body: Uint8Array): Promise<Uint8Array> => {
      const refusal = this.#options.isAllowedForClients?.(body) ? undefined : this.#decideCertificate(socket)
      if (refusal === undefined) {
        login?.requireUser()
        return this.#deps!.handlers.onOneShot(body)
      }
      logHandshakeFailure(this.#log, { kind: 'refused-by-us', refusal }, { remote: socket.remoteHost })
      throw new CordilleraError('HANDSHAKE_REFUSED', { detail: refusal.detail })
    }
    serveOneShot(socket, this.#deps!, onOneShot, () => this.#oneShots--)
  }
}
