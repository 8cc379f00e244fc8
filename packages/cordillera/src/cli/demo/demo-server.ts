import { once } from 'node:events'
import { createServer, type IncomingHttpHeaders, type IncomingMessage, type ServerResponse } from 'node:http'
import type { AddressInfo, Socket } from 'node:net'
import { pipeline } from 'node:stream'
import type { DemoState } from '@cordillera/api'
import {
  CordilleraError,
  conflict,
  Deferred,
  hasCode,
  type LoopbackAcceptor,
  type LoopbackGuard,
  silentLogger,
} from '@cordillera/base'
import { loadConsole, messageOf } from '@cordillera/runtime'
import {
  AllowedHosts,
  ConsoleFileServer,
  crossSiteRefusal,
  isConsoleVisit,
  otherUserRefusal,
  problemOf,
  sendProblem,
} from '@cordillera/server'
import { directRequest } from '../http/direct-request.js'
import { type DemoCluster, HOST, NODES_MAX, noNodeRuns, portError } from './demo-cluster.js'
import type { DemoLoad } from './demo-load.js'
import type { DemoNode } from './demo-node.js'
import type { DemoTour } from './demo-tour.js'

export interface DemoServerDeps {
  readonly cluster: Pick<DemoCluster, 'nodes' | 'running' | 'add'>
  readonly load: Pick<DemoLoad, 'state' | 'check' | 'start' | 'stop' | 'verify' | 'outdateCheck' | 'dismissCheck'>
  readonly tour: Pick<DemoTour, 'state' | 'start' | 'stop' | 'dismissFailure'>
  /** The nodes cannot keep other users out here, because they see only this process. */
  readonly loopbackGuard?: LoopbackGuard<Socket> | undefined
}

const HOSTS = new AllowedHosts()
const STATE_PATH = '/demo/state'
const NODE_PATH = /^\/demo\/nodes\/(\d{1,16})\/(kill|start)$/

/**
 * The console's port. It serves the console's files and the routes in `api/src/demo.ts` itself, so
 * that the page loads even if no node runs. It forwards all other requests to a running node.
 */
export class DemoServer {
  readonly #deps: DemoServerDeps
  // A node limits the size of a head, and the time that a request may take.
  readonly #server = createServer({ maxHeaderSize: 64 * 1024 }, (req, res) => void this.#serve(req, res))
  readonly #closing = new AbortController()
  readonly #ready = new Deferred<void>()
  readonly #files = new ConsoleFileServer(loadConsole, silentLogger)
  readonly #loopback: LoopbackAcceptor<Socket> | undefined
  #isStarting = true
  #adding: Promise<unknown> | undefined

  constructor(deps: DemoServerDeps) {
    this.#deps = deps
    // `node:http` attaches its parser in its own listener, which so far is the only one.
    const [attachParser] = this.#server.listeners('connection')
    const loopback = deps.loopbackGuard?.createAcceptor(this.#server, (socket) =>
      attachParser!.call(this.#server, socket),
    )
    if (loopback !== undefined)
      this.#server.removeAllListeners('connection').on('connection', (socket) => loopback.accept(socket))
    this.#loopback = loopback
  }

  /** Resolves to the port. Unless it was chosen by the user, a free one replaces a port in use. */
  async listen(port: number, isChosen: boolean): Promise<number> {
    try {
      await once(this.#server.listen({ host: HOST, port }), 'listening')
    } catch (cause) {
      if (isChosen) throw portError(port, '--console-port', cause as Error)
      return this.listen(0, true)
    }
    return (this.#server.address() as AddressInfo).port
  }

  /**
   * Until this call, only reads are served, and all other requests wait. The start of the demo
   * restores the settings of an interrupted tour, which would undo an earlier change.
   */
  allowChanges(): void {
    this.#isStarting = false
    this.#ready.resolve()
  }

  close(): void {
    this.#closing.abort()
    this.#loopback?.close()
    this.#server.close()
    this.#server.closeAllConnections()
  }

  async #serve(req: IncomingMessage, res: ServerResponse): Promise<void> {
    res.setHeader('Cordillera-Demo', '1').setHeader('X-Content-Type-Options', 'nosniff')
    try {
      const refusal = otherUserRefusal(req, this.#deps.loopbackGuard) ?? crossSiteRefusal(req, HOSTS)
      if (refusal !== undefined) throw refusal
      if (isConsoleVisit(req)) return this.#files.serve(res, req.url!.split('?', 1)[0]!)
      if (!isRead(req)) await this.#ready.promise
      if (!req.url!.startsWith('/demo/')) return await forward(req, res, this.#deps.cluster.running)
      await this.#command(req, res)
      res.writeHead(200, { 'Content-Type': 'application/json; charset=utf-8', 'Cache-Control': 'no-store' })
      res.end(JSON.stringify(this.#state()))
    } catch (cause) {
      const error =
        cause instanceof CordilleraError ? cause : new CordilleraError('INTERNAL', { detail: messageOf(cause) })
      sendProblem(res, problemOf(error))
    }
  }

  async #command({ method, url }: IncomingMessage, res: ServerResponse): Promise<void> {
    const run = url === STATE_PATH ? () => {} : this.#commandAt(url!)
    if (run === undefined) throw new CordilleraError('NOT_FOUND', { detail: 'the demo has no such route' })
    const allowed = url === STATE_PATH ? 'GET' : 'POST'
    if (method !== allowed) {
      res.setHeader('Allow', allowed)
      throw new CordilleraError('METHOD_NOT_ALLOWED', { detail: `the method must be ${allowed}` })
    }
    const isOfTour = url === STATE_PATH || url!.startsWith('/demo/tour/')
    if (!isOfTour && this.#deps.tour.state.state === 'running') throw conflict('the tour is running; stop it first')
    if (url !== STATE_PATH) {
      this.#deps.tour.dismissFailure()
      this.#deps.load.outdateCheck()
    }
    await run()
  }

  #commandAt(path: string): (() => unknown) | undefined {
    const { load, tour } = this.#deps
    const [, nodeId, action] = NODE_PATH.exec(path) ?? []
    if (action === 'kill') return () => this.#node(Number(nodeId)).halt()
    if (action === 'start') return () => this.#node(Number(nodeId)).start()
    return {
      '/demo/tour/start': () => tour.start(),
      '/demo/tour/stop': () => tour.stop(),
      '/demo/load/start': () => load.start(),
      '/demo/load/stop': () => load.stop(),
      // The state shows a failure.
      '/demo/check': () => load.check?.state === 'running' || void load.verify(this.#closing.signal).catch(() => {}),
      '/demo/dismiss': () => load.dismissCheck(),
      '/demo/nodes': () => this.#addNode(),
    }[path]
  }

  /** A double click, or a click in another tab, waits for the same node. */
  #addNode(): Promise<unknown> {
    this.#adding ??= this.#deps.cluster
      .add(this.#closing.signal)
      .catch((error) => Promise.reject(hasCode(error, 'CONFIG_INVALID') ? conflict(error.message) : error))
      .finally(() => {
        this.#adding = undefined
      })
    return this.#adding
  }

  #node(nodeId: number): DemoNode {
    const node = this.#deps.cluster.nodes.find((one) => one.nodeId === nodeId)
    if (node === undefined) throw new CordilleraError('NOT_FOUND', { detail: `the demo has no node ${nodeId}` })
    return node
  }

  #state(): DemoState {
    const { cluster, load, tour } = this.#deps
    return {
      nodes: cluster.nodes.map(({ nodeId = null, http, pid = null, isRunning, isReady }) => {
        return { nodeId, httpAddress: http, pid, state: isReady ? 'running' : isRunning ? 'starting' : 'down' }
      }),
      nodesMax: NODES_MAX,
      isStarting: this.#isStarting,
      isAddingNode: this.#adding !== undefined,
      tour: tour.state,
      load: load.state,
      check: load.check,
    }
  }
}

/** Tries the next node only if that cannot repeat a change. */
async function forward(req: IncomingMessage, res: ServerResponse, nodes: readonly DemoNode[]): Promise<void> {
  for (const { http } of nodes) {
    const options = { method: req.method, path: req.url, headers: endToEnd(req.headers) }
    const sent = directRequest(`http://${http}`, options)
    // The node must not close before it has read a body that it refuses.
    sent.setHeader('connection', 'keep-alive')
    res.once('close', () => sent.destroy())
    let wasSent = false
    sent.once('socket', (socket) =>
      socket.once('connect', () => {
        wasSent = true
        req.pipe(sent)
      }),
    )
    const answer = await new Promise<IncomingMessage | undefined>((resolve) => {
      sent.on('response', resolve).on('error', () => resolve(undefined))
    })
    if (answer !== undefined) {
      res.writeHead(answer.statusCode!, endToEnd(answer.headers)).flushHeaders()
      // A broken stream breaks the other one, which is all that its client can be told.
      pipeline(answer, res, () => {})
      return
    }
    if (res.destroyed) return
    if (wasSent && !isRead(req)) throw new CordilleraError('OUTCOME_UNKNOWN', { detail: `no answer from ${http}` })
  }
  const isStarting = nodes.some(({ isRunning, isReady }) => isRunning && !isReady)
  throw isStarting ? new CordilleraError('UNAVAILABLE', { detail: 'the nodes of the demo are starting' }) : noNodeRuns()
}

function isRead({ method }: IncomingMessage): boolean {
  return method === 'GET' || method === 'HEAD'
}

function endToEnd({
  connection,
  'keep-alive': keepAlive,
  expect,
  ...headers
}: IncomingHttpHeaders): IncomingHttpHeaders {
  return headers
}
