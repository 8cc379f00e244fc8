import type { IncomingMessage, Server, ServerResponse } from 'node:http'
import type { Socket } from 'node:net'
import { badRequest, type LoopbackAcceptor, sleep, type TlsAcceptor } from '@cordillera/base'
import type { FastifyInstance } from 'fastify'
import { otherUserRefusal } from './access/other-users.js'
import type { AddOn, AddOnPort } from './add-on.js'
import { checkReadiness } from './admin/health-routes.js'
import { ServerMetrics } from './admin/server-metrics.js'
import { addApiRoutes, createApp } from './app.js'
import { createNodeServer, type HttpAddress, listen } from './connections/node-server.js'
import { headRefusal } from './connections/request-head.js'
import { SerialHttpConnections } from './connections/serial-http-connection.js'
import { ConsoleFileServer, isConsoleVisit } from './console-file-server.js'
import { HttpFastPath } from './keys/http-fast-path.js'
import { KV_PATH, KvHandler } from './keys/kv-handler.js'
import { problemOf, sendProblem } from './messages/problem.js'
import { splitTarget } from './messages/query.js'
import { discardBody } from './messages/request-body.js'
import type { RequestGate } from './request-gate.js'
import { createServerDeps, type HttpServerOptions, type ServerDeps } from './server-deps.js'

/**
 * The HTTP API of one node. It can listen before the node exists, so a port conflict shows up
 * before a cluster is bootstrapped. Requests reach the node after `requestGate.serve(node)`.
 * `Node` is what its add-ons need of the node.
 */
export class HttpServer<Node = never> {
  readonly requestGate: RequestGate
  readonly metrics: ServerMetrics
  /** They close together with this server. */
  readonly addOns: readonly AddOnPort<Node>[]
  readonly #deps: ServerDeps
  readonly #server: Server
  readonly #app: FastifyInstance
  readonly #kv: KvHandler
  readonly #console: ConsoleFileServer | undefined
  readonly #fastPath: HttpFastPath
  readonly #serial: SerialHttpConnections
  readonly #tls: TlsAcceptor<Socket> | undefined
  readonly #loopback: LoopbackAcceptor<Socket> | undefined
  #connectionCount = 0

  static async create<Node = never>(
    options: HttpServerOptions,
    addOns: readonly AddOn<Node>[] = [],
  ): Promise<HttpServer<Node>> {
    const server = new HttpServer(createServerDeps(options), addOns)
    await server.#app.ready()
    return server
  }

  private constructor(deps: ServerDeps, addOns: readonly AddOn<Node>[]) {
    this.#deps = deps
    this.requestGate = deps.requestGate
    this.addOns = addOns.map((create) => create(deps, (socket) => this.#admit(socket)))
    this.metrics = new ServerMetrics(deps, () => this.addOns.flatMap((port) => port.metrics()))
    // A client may close its sending side and still wait for its answer.
    this.#server = Object.assign(createNodeServer(deps.limits), { httpAllowHalfOpen: true })
    this.#app = createApp(this.#server, deps)
    addApiRoutes(this.#app, deps, this.metrics)
    this.#kv = new KvHandler(deps)
    this.#console = deps.loadConsole && new ConsoleFileServer(deps.loadConsole, deps.logger)
    this.#serial = new SerialHttpConnections(this.#server, deps)
    this.#fastPath = new HttpFastPath(deps, this.#serial)
    if (deps.logins !== undefined) deps.logins.quotas.dropIdle = (among) => this.#dropIdle(among)
    this.#tls = deps.tls?.createAcceptor({
      connectionsMax: deps.limits.connectionsMax,
      onSecure: (socket) => this.#serve(socket),
      onDistrusted: (socket) => {
        this.#fastPath.endAfterNextAnswer(socket)
        this.#serial.endAfterNextAnswer(socket)
        deps.streams.open.get(socket)?.stop('the trusted certificates have changed; resume the watch')
      },
    })
    this.#loopback = deps.loopbackGuard?.createAcceptor(this.#server, (socket) => this.#serve(socket))
    this.#server
      .on('connection', (socket) => this.#accept(socket))
      .on('request', (req, res) => this.#dispatch(req, res, false))
      .on('checkContinue', (req, res) => this.#dispatch(req, res, true))
      .on('checkExpectation', (_, res) => {
        sendProblem(res, problemOf(badRequest('Expect must be 100-continue')), CLOSE)
      })
  }

  /** Resolves to the bound address. Port 0 picks a free port. */
  listen(address: HttpAddress): Promise<HttpAddress> {
    return listen(this.#server, address, this.#deps)
  }

  /** This process's part of a `/readyz` that a sibling answers. */
  checkReadiness(balancer: string, needsAllRanges = false): string | undefined {
    return checkReadiness(this.#deps, balancer, needsAllRanges)
  }

  /** Fails `/readyz`, and keeps serving for `waitMs`, or for as long as balancers seem to need. */
  async drain(waitMs: number | 'auto'): Promise<void> {
    this.requestGate.drain()
    if (waitMs === 'auto') await this.#deps.balancers.untilDropped()
    else if (waitMs > 0) await sleep(this.#deps.clock, waitMs)
  }

  /** Stops accepting connections, and gives running requests `graceMs` to finish. Idempotent. */
  async close(graceMs: number): Promise<void> {
    this.requestGate.close()
    this.#tls?.close()
    this.#loopback?.close()
    const closed = new Promise<void>((resolve) => this.#server.close(() => resolve()))
    const timer = this.#deps.clock.after(graceMs, () => {
      this.#fastPath.destroy()
      this.#server.closeAllConnections()
    })
    this.#server.closeIdleConnections()
    await Promise.all([closed, ...this.addOns.map((port) => port.close(graceMs))])
    timer.cancel()
    this.metrics.close()
    this.#deps.locks.close()
    await this.#app.close()
  }

  #accept(socket: Socket): void {
    const acceptor = this.#tls ?? this.#loopback
    if (!this.#admit(socket)) socket.destroy()
    else if (acceptor === undefined) this.#serve(socket)
    else acceptor.accept(socket)
  }

  #admit(socket: Socket): boolean {
    this.#deps.acceptGuard.onAccepted()
    this.#connectionCount++
    socket.on('close', () => this.#connectionCount--)
    return this.#connectionCount <= this.#deps.limits.connectionsMax || this.#freeSlot()
  }

  #serve(socket: Socket): void {
    this.#deps.logins?.quotas.add(socket)
    // The fast path does not check the owner of a connection.
    if (this.#deps.loopbackGuard?.refusalOf(socket) === undefined) this.#fastPath.accept(socket)
    else this.#serial.accept(socket)
  }

  #freeSlot(): boolean {
    const quotas = this.#deps.logins?.quotas
    if (quotas?.hasManyUnauthenticated) return quotas.dropUnauthenticated()
    return this.#dropIdle() || quotas?.dropUnauthenticated() === true
  }

  /** Tries the path with more connections first, so a flood on one path spares the others. */
  #dropIdle(among?: ReadonlySet<Socket>): boolean {
    const paths = [this.#fastPath, this.#serial, ...this.addOns, ...(this.#loopback ? [this.#loopback] : [])]
    return paths.sort((a, b) => b.size - a.size).some((path) => path.dropIdle(among))
  }

  #dispatch(req: IncomingMessage, res: ServerResponse, expectsContinue: boolean): void {
    // No handler reads these bodies, so node:http would buffer them outside the budget.
    if (req.method === 'GET' || req.method === 'HEAD') discardBody(req)
    const { path, query } = splitTarget(req.url ?? '')
    const refusal = otherUserRefusal(req, this.#deps.loopbackGuard) ?? headRefusal(req, this.#deps.hosts)
    if (refusal !== undefined) {
      sendProblem(res, problemOf(refusal), req.headers.host === undefined ? CLOSE : [])
    } else if (path.startsWith(KV_PATH)) {
      this.#kv.handle(res, path.slice(KV_PATH.length), query, expectsContinue)
    } else if (this.#console !== undefined && isConsoleVisit(req)) {
      this.#console.serve(res, path)
    } else {
      if (expectsContinue) res.writeContinue()
      this.#app.routing(req, res)
    }
  }
}

const CLOSE = ['Connection', 'close']
