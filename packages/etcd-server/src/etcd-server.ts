import type { Buffer } from 'node:buffer'
import type { Server } from 'node:http'
import type { Socket } from 'node:net'
import type { TLSSocket } from 'node:tls'
import type { LoopbackAcceptor, TlsAcceptor } from '@cordillera/base'
import { EtcdError, etcdBudgetOf, etcdError, Status } from '@cordillera/etcd'
import {
  type AddOn,
  type AddOnPort,
  createNodeServer,
  type HttpAddress,
  listen,
  type Metric,
  SerialHttpConnections,
  type ServerDeps,
} from '@cordillera/server'
import { EtcdCallMeter } from './etcd-call-meter.js'
import { EtcdConnection } from './etcd-connection.js'
import type { EtcdDeps } from './etcd-server-call.js'
import { EtcdServices, type ServedEtcdNode } from './etcd-services.js'
import { GrpcConnections } from './grpc-connections.js'
import { serveJson } from './json-gateway.js'

/** After this much silence, TCP checks whether a client has vanished with its watches. */
const KEEPALIVE_MS = 60_000
/** gRPC offers only `h2`. A client that offers both, such as curl, wants JSON. */
const PROTOCOLS = ['http/1.1', 'h2']
const HTTP2_PREFACE = 'PRI'

export function etcdAddOn(address: HttpAddress): AddOn<ServedEtcdNode> {
  return (deps, admit) => new EtcdServer(address, deps, admit)
}

/** The etcd port, with gRPC over HTTP/2 and JSON over HTTP/1.1. */
class EtcdServer implements AddOnPort<ServedEtcdNode> {
  readonly name = 'etcd'
  readonly address: HttpAddress
  readonly #deps: EtcdDeps
  readonly #server: Server
  readonly #json: SerialHttpConnections
  readonly #grpc: GrpcConnections
  readonly #tls: TlsAcceptor<Socket> | undefined
  readonly #loopback: LoopbackAcceptor<Socket> | undefined
  readonly #connections = new Map<Socket, EtcdConnection>()
  /** Connections that have not shown their protocol yet, oldest first. */
  readonly #silent = new Set<Socket>()
  #services: EtcdServices | undefined

  constructor(address: HttpAddress, shared: ServerDeps, admit: (socket: Socket) => boolean) {
    const { limits, requestGate } = shared
    const deps: EtcdDeps = {
      ...shared,
      calls: new EtcdCallMeter(shared.meter),
      etcdBudget: etcdBudgetOf(shared.budget),
      connections: this.#connections,
      findRoute: (path, socket) => {
        const refusal = shared.loopbackGuard?.refusalOf(socket)
        if (refusal !== undefined) throw new EtcdError(Status.PERMISSION_DENIED, `cordillera: ${refusal.message}`)
        if (this.#services === undefined)
          throw new EtcdError(Status.UNAVAILABLE, `cordillera: ${requestGate.whyUnready()}`)
        return this.#services.findRoute(path)
      },
    }
    this.address = address
    this.#deps = deps
    this.#server = createNodeServer(limits)
    this.#json = new SerialHttpConnections(this.#server, deps)
    this.#grpc = new GrpcConnections(deps)
    this.#tls = deps.tls?.createAcceptor({
      connectionsMax: limits.connectionsMax,
      protocols: PROTOCOLS,
      onSecure: (socket) => this.#accept(socket),
      onDistrusted: (socket) => this.#end(socket),
    })
    this.#loopback = deps.loopbackGuard?.createAcceptor(this.#server, (socket) => this.#accept(socket))
    const acceptor = this.#tls ?? this.#loopback
    for (const event of ['request', 'checkContinue', 'checkExpectation']) {
      this.#server.on(event, (req, res) => serveJson(deps, req, res))
    }
    this.#server.on('connection', (socket) => {
      socket.setKeepAlive(true, KEEPALIVE_MS)
      if (!admit(socket)) socket.destroy()
      else if (acceptor === undefined) this.#accept(socket)
      else acceptor.accept(socket)
    })
  }

  listen(): Promise<HttpAddress> {
    return listen(this.#server, this.address, this.#deps)
  }

  serve(node: ServedEtcdNode): void {
    this.#services = new EtcdServices(this.#deps, node)
  }

  get size(): number {
    return this.#connections.size + (this.#loopback?.size ?? 0)
  }

  /** Closes one connection without a call, of the kind that has the most. */
  dropIdle(among?: ReadonlySet<Socket>): boolean {
    const dropSilent = (): boolean => {
      const [oldest] = this.#silent
      return among === undefined && oldest !== undefined && this.#silent.delete(oldest.destroy())
    }
    const kinds = [this.#json, this.#grpc, { size: this.#silent.size, dropIdle: dropSilent }]
    if (this.#loopback !== undefined) kinds.push(this.#loopback)
    return kinds.sort((a, b) => b.size - a.size).some((kind) => kind.dropIdle(among))
  }

  /** Ends all streams at once, and gives other calls `graceMs` to finish. Idempotent. */
  async close(graceMs: number): Promise<void> {
    this.#tls?.close()
    this.#loopback?.close()
    const closed = new Promise<void>((resolve) => this.#server.close(() => resolve()))
    const timer = this.#deps.clock.after(graceMs, () => {
      for (const socket of this.#connections.keys()) socket.destroy()
    })
    for (const socket of this.#connections.keys()) this.#end(socket)
    await Promise.all([closed, this.#services?.gateway.close()])
    timer.cancel()
  }

  metrics(): Metric[] {
    const stats = this.#services?.gateway.streamStats
    const single = (name: string, help: string, value = 0): Metric => {
      return { name, type: name.endsWith('_total') ? 'counter' : 'gauge', help, read: (full) => [[full, value]] }
    }
    return [
      single('etcd_connections', 'Open connections on the etcd port', this.size),
      single('etcd_watches', 'Open etcd watches', stats?.watches),
      single('etcd_leases', 'etcd leases, on the node that expires them', stats?.leases),
      single('etcd_leases_expired_total', 'etcd leases that this node has expired', stats?.leasesExpired),
    ]
  }

  /** The TLS handshake or the first bytes tell the protocols apart. */
  #accept(socket: Socket): void {
    const { clock, limits, logins } = this.#deps
    const drop = (): void => void socket.destroy()
    const timer = clock.after(limits.headTimeoutMs, drop)
    const stopWaiting = (): void => {
      timer.cancel()
      this.#silent.delete(socket.off('readable', onReadable).off('end', drop))
    }
    const onReadable = (): void => {
      const first: Buffer | null = socket.read(HTTP2_PREFACE.length)
      if (first === null) return
      stopWaiting()
      socket.unshift(first)
      if (first.toString('latin1') !== HTTP2_PREFACE) this.#json.accept(socket)
      else this.#acceptGrpc(socket)
    }
    logins?.quotas.add(socket)
    this.#connections.set(socket, new EtcdConnection(socket, clock, limits.stalledMs))
    socket.on('error', drop).once('close', () => {
      stopWaiting()
      this.#connections.delete(socket)
    })
    // If we read any bytes here, Node.js would create all their streams before we can stop a flood.
    if ((socket as TLSSocket).alpnProtocol === 'h2') {
      timer.cancel()
      this.#acceptGrpc(socket)
    } else this.#silent.add(socket.on('end', drop).on('readable', onReadable))
  }

  #acceptGrpc(socket: Socket): void {
    // A gRPC client spreads its calls over all nodes that accept it, and does not retry writes.
    if (this.#services === undefined) socket.destroy()
    else this.#grpc.accept(socket)
  }

  /** Lets running calls finish. Clients resume their streams on another connection. */
  #end(socket: Socket): void {
    if (this.#silent.has(socket)) socket.destroy()
    this.#grpc.end(socket)
    this.#json.endAfterNextAnswer(socket)
    for (const call of this.#connections.get(socket)?.calls ?? [])
      if (call.route.isStream) call.end(etcdError('stopped'))
  }
}
