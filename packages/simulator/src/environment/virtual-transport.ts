import {
  assert,
  type Clock,
  CordilleraError,
  type Incarnation,
  isClientId,
  type MemoryBudget,
  type NodeId,
  type Timer,
} from '@cordillera/base'
import {
  ClientMemoryBudget,
  DnsCache,
  FRAME_BYTES_MAX,
  type NodeIdentity,
  type RelayedClient,
  type SlowLookUp,
  type Transport,
  type TransportHandlers,
} from '@cordillera/rpc'
import type { Payload, VirtualHost, VirtualSocket } from './virtual-network.js'

export interface VirtualTransportOptions {
  readonly host: VirtualHost
  /** The process's clock, so that the timers die with the process. */
  readonly clock: Clock
  readonly budget?: MemoryBudget
}

/** This limit and the next three mirror `defaultTransportLimits`. */
const QUEUE_BYTES_MAX = 64 << 20
const HANDSHAKE_MS = 3_000
const REDIAL_MIN_MS = 100
const REDIAL_MAX_MS = 2_000
/** Gives the other side time to connect first, so that both rarely dial at once. */
const LOWER_ID_DELAY_MS = 300
/** Ends a connection that stale routes would relay in a circle. */
const RELAYS_MAX = 5

interface DiallerHello extends NodeIdentity {
  readonly kind: 'hello'
  /** The node that a client wants. Any other node relays the connection. */
  readonly wants?: NodeId | undefined
  /** The client's address, and the number of relays so far. */
  readonly origin?: string
  readonly relays?: number
}

type Hello =
  | DiallerHello
  | { readonly kind: 'one-shot'; readonly body: Uint8Array }
  | { readonly kind: 'answer'; readonly body: Uint8Array }
  | { readonly kind: 'failure'; readonly error: unknown }
  | { readonly kind: 'no'; readonly reason: string }

interface Connection {
  readonly socket: VirtualSocket
  readonly peer: NodeId
  readonly incarnation: Incarnation
  readonly dialledBy: NodeId
  readonly relayed?: RelayedClient | undefined
}

interface Peer {
  address?: string | undefined
  connection?: Connection | undefined
  dialling?: VirtualSocket | undefined
  isLookingUp?: boolean
  redial?: Timer | undefined
  redialMs: number
}

/**
 * The mesh on virtual sockets, with the rules and delays of the WebSocket mesh. Both sides dial,
 * and the connection dialled by the higher node id wins. A newer incarnation replaces an older one.
 * A replaced connection is reported as down, then up.
 */
export class VirtualTransport implements Transport {
  readonly clientBudget: ClientMemoryBudget
  readonly #host: VirtualHost
  readonly #clock: Clock
  readonly #names: DnsCache<null>
  readonly #peers = new Map<NodeId, Peer>()
  readonly #handshaking = new Set<VirtualSocket>()
  /** Both sockets of each connection that this node relays. */
  readonly #relaying = new Set<VirtualSocket>()
  #handlers: TransportHandlers | undefined
  #identity: NodeIdentity | undefined
  #stopListening: () => void = () => {}
  #isClosed = false

  constructor(options: VirtualTransportOptions) {
    this.clientBudget = new ClientMemoryBudget(options.clock, options.budget)
    this.#host = options.host
    this.#clock = options.clock
    this.#names = new DnsCache({
      clock: options.clock,
      lookUp: (_, onResult) => {
        const { lookUpMs } = options.host
        if (lookUpMs === 0) onResult({ answer: null })
        else options.clock.after(lookUpMs, () => onResult({ answer: null }))
      },
      warn: () => {},
    })
  }

  get slowLookUp(): SlowLookUp | undefined {
    return this.#names.slowLookUp
  }

  async start(handlers: TransportHandlers): Promise<void> {
    assert(this.#handlers === undefined, 'a transport is started once')
    this.#handlers = handlers
    this.#stopListening = this.#host.listen((socket) => this.#onAccepted(socket))
  }

  identify(identity: NodeIdentity): void {
    assert(this.#identity === undefined, 'a node has one identity')
    this.#identity = identity
    for (const [nodeId, peer] of this.#peers) this.#scheduleDial(nodeId, peer, 0)
  }

  setPeers(addresses: ReadonlyMap<NodeId, string>): void {
    for (const [nodeId, peer] of this.#peers) if (!addresses.has(nodeId)) peer.address = undefined
    for (const [nodeId, address] of addresses) {
      const peer = this.#peer(nodeId)
      if (peer.address === address) continue
      peer.address = address
      peer.dialling?.terminate()
      peer.dialling = undefined
      peer.redialMs = REDIAL_MIN_MS
      if (this.#identity !== undefined && peer.connection === undefined) this.#scheduleDial(nodeId, peer, 0)
    }
  }

  send(to: NodeId, frame: Uint8Array): boolean {
    const socket = this.#peers.get(to)?.connection?.socket
    if (socket === undefined || !socket.isOpen) return false
    if (frame.length > FRAME_BYTES_MAX || socket.bufferedAmount + frame.length > QUEUE_BYTES_MAX) return false
    socket.send(frame)
    // A virtual socket takes a frame at once, and cannot pause.
    const account = this.clientBudget.accountOf(to)
    if (account !== undefined) this.#clock.defer(() => account.onSent(0))
    return true
  }

  bytesRead(nodeId: NodeId): number {
    return this.#peers.get(nodeId)?.connection?.socket.bytesRead ?? 0
  }

  disconnect(nodeId: NodeId): void {
    const peer = this.#peers.get(nodeId)
    const connection = peer?.connection
    if (peer === undefined || connection === undefined || !connection.socket.isOpen) return
    connection.socket.terminate()
    this.#clock.defer(() => this.#onClosed(peer, connection))
  }

  sendOneShot(address: string, body: Uint8Array, timeoutMs: number): Promise<Uint8Array> {
    return new Promise((resolve, reject) => {
      let socket: VirtualSocket | undefined
      const fail = (why: string): void => {
        timer.cancel()
        cancelLookUp()
        socket?.terminate()
        reject(new CordilleraError('UNAVAILABLE', { detail: `${address} cannot be asked: ${why}` }))
      }
      const cancelLookUp = this.#names.resolve(hostOf(address), () => {
        const dialled = this.#host.dial(address)
        socket = dialled
        dialled.onConnected = () => dialled.send({ kind: 'one-shot', body: body.slice() } satisfies Hello)
        dialled.onClose = (why) => fail(why)
        dialled.onMessage = (payload) => {
          const hello = payload as Hello
          timer.cancel()
          dialled.close()
          if (hello.kind === 'answer') resolve(hello.body)
          else reject(hello.kind === 'failure' ? hello.error : new Error('unexpected reply to a one-shot request'))
        }
      })
      const timer = this.#clock.after(timeoutMs, () => fail('it did not answer in time'))
    })
  }

  relayedClients(): RelayedClient[] {
    const clients = [...this.#peers.values()].flatMap(({ connection }) => connection?.relayed ?? [])
    return clients.sort((a, b) => a.sinceMs - b.sinceMs)
  }

  async close(): Promise<void> {
    if (this.#isClosed) return
    this.#isClosed = true
    this.#stopListening()
    for (const [nodeId, peer] of this.#peers) {
      this.clientBudget.close(nodeId)
      peer.redial?.cancel()
      peer.dialling?.terminate()
      peer.connection?.socket.terminate()
    }
    for (const socket of [...this.#handshaking, ...this.#relaying]) socket.terminate()
  }

  #peer(nodeId: NodeId): Peer {
    return this.#peers.getOrInsertComputed(nodeId, () => ({ redialMs: REDIAL_MIN_MS }))
  }

  #onAccepted(socket: VirtualSocket): void {
    this.#handshaking.add(socket)
    const timer = this.#clock.after(HANDSHAKE_MS, () => socket.terminate())
    socket.onClose = () => {
      timer.cancel()
      this.#handshaking.delete(socket)
    }
    socket.onMessage = (payload) => {
      timer.cancel()
      this.#handshaking.delete(socket)
      const hello = payload as Hello
      if (hello.kind === 'one-shot') this.#serveOneShot(socket, hello.body)
      else if (hello.kind === 'hello') this.#onHello(socket, hello)
      else socket.close()
    }
  }

  #serveOneShot(socket: VirtualSocket, body: Uint8Array): void {
    socket.onClose = () => {}
    this.#handlers!.onOneShot(body.slice()).then(
      (answer) => socket.send({ kind: 'answer', body: answer.slice() } satisfies Hello),
      (error) => {
        const { code, message } = error instanceof CordilleraError ? error : { code: 'INTERNAL' as const, message: '' }
        socket.send({ kind: 'failure', error: new CordilleraError(code, { detail: message }) } satisfies Hello)
      },
    )
  }

  /** Passes the hello and all later messages on, in both directions. */
  #relay(client: VirtualSocket, hello: DiallerHello): void {
    const relays = (hello.relays ?? 0) + 1
    const hop = relays > RELAYS_MAX ? undefined : this.#handlers!.nextHop?.(hello.wants!)
    const address = hop === undefined ? undefined : this.#peers.get(hop)?.address
    if (address === undefined) {
      client.close()
      return
    }
    const node = this.#host.dial(address)
    node.onConnected = () => node.send({ ...hello, relays } satisfies Hello)
    for (const [from, to] of [
      [client, node],
      [node, client],
    ] as const) {
      this.#relaying.add(from)
      from.onMessage = (payload) => to.send(payload)
      from.onClose = () => {
        this.#relaying.delete(from)
        this.#relaying.delete(to)
        to.close()
      }
    }
  }

  #onHello(socket: VirtualSocket, hello: DiallerHello): void {
    if (hello.wants !== undefined && hello.wants !== this.#identity?.nodeId) {
      this.#relay(socket, hello)
      return
    }
    const peer = this.#peers.get(hello.nodeId)
    const reason = this.#refusal(hello, peer) ?? this.#refuseDuplicate(hello, peer)
    if (reason !== undefined) {
      socket.send({ kind: 'no', reason } satisfies Hello)
      socket.close()
      return
    }
    socket.send({ kind: 'hello', ...this.#identity! } satisfies Hello)
    const { nodeId, incarnation, origin, relays } = hello
    const relayed = relays === undefined ? undefined : { address: origin!, sinceMs: this.#clock.now() }
    this.#establish({ socket, peer: nodeId, incarnation, dialledBy: nodeId, relayed })
  }

  #refusal(other: NodeIdentity, peer: Peer | undefined): string | undefined {
    const self = this.#identity
    if (self === undefined) return 'not-ready'
    if (other.clusterId !== self.clusterId) return 'cluster'
    if (other.nodeId === self.nodeId) return 'identity'
    return other.incarnation < (peer?.connection?.incarnation ?? 0) ? 'stale' : undefined
  }

  #refuseDuplicate(hello: NodeIdentity, peer: Peer | undefined): string | undefined {
    const existing = peer?.connection
    if (existing === undefined || existing.incarnation !== hello.incarnation) return undefined
    const self = this.#identity!.nodeId
    return existing.dialledBy === self && hello.nodeId < self ? 'duplicate' : undefined
  }

  #scheduleDial(nodeId: NodeId, peer: Peer, delayMs: number): void {
    const self = this.#identity!.nodeId
    if (this.#isClosed || nodeId === self) return
    peer.redial?.cancel()
    const extraMs = nodeId > self ? LOWER_ID_DELAY_MS : 0
    peer.redial = this.#clock.after(delayMs + extraMs, () => this.#lookUpAndDial(nodeId, peer))
  }

  #lookUpAndDial(nodeId: NodeId, peer: Peer): void {
    if (peer.address === undefined || peer.connection !== undefined || peer.isLookingUp) return
    peer.isLookingUp = true
    this.#names.resolve(hostOf(peer.address), () => {
      peer.isLookingUp = false
      this.#dial(nodeId, peer)
    })
  }

  #dial(nodeId: NodeId, peer: Peer): void {
    if (this.#isClosed || peer.connection !== undefined || peer.dialling !== undefined) return
    if (peer.address === undefined) return
    const socket = this.#host.dial(peer.address)
    const beganMs = this.#clock.now()
    peer.dialling = socket
    const onEnd = (): void => {
      timer.cancel()
      if (peer.dialling !== socket) return
      peer.dialling = undefined
      if (peer.connection !== undefined) return
      this.#scheduleDial(nodeId, peer, Math.max(0, peer.redialMs - (this.#clock.now() - beganMs)))
      peer.redialMs = Math.min(peer.redialMs * 2, REDIAL_MAX_MS)
    }
    const timer = this.#clock.after(HANDSHAKE_MS, () => {
      socket.terminate()
      onEnd()
    })
    const wants = isClientId(this.#identity!.nodeId) ? nodeId : undefined
    const hello: Hello = { kind: 'hello', ...this.#identity!, wants, origin: this.#host.address }
    socket.onConnected = () => socket.send(hello)
    socket.onClose = (why) => {
      onEnd()
      if (why === 'refused' && !this.#isClosed) this.#handlers!.onRefused(nodeId)
    }
    socket.onMessage = (payload) => {
      timer.cancel()
      if (this.#tryFinishDial(nodeId, peer, socket, payload)) return
      socket.close()
      onEnd()
    }
  }

  #tryFinishDial(nodeId: NodeId, peer: Peer, socket: VirtualSocket, payload: Payload): boolean {
    const hello = payload as Hello
    if (hello.kind !== 'hello' || hello.nodeId !== nodeId) return false
    if (this.#refusal(hello, peer) !== undefined) return false
    const self = this.#identity!.nodeId
    const existing = peer.connection
    const isWorse = existing !== undefined && existing.incarnation === hello.incarnation && nodeId > self
    if (isWorse && existing.dialledBy === nodeId) return false
    peer.dialling = undefined
    this.#establish({ socket, peer: nodeId, incarnation: hello.incarnation, dialledBy: self })
    return true
  }

  #establish(connection: Connection): void {
    const { socket, peer: nodeId, incarnation } = connection
    const peer = this.#peer(nodeId)
    const former = peer.connection
    if (former !== undefined) {
      former.socket.terminate()
      this.#drop(peer, former)
    }
    peer.connection = connection
    peer.redialMs = REDIAL_MIN_MS
    peer.redial?.cancel()
    socket.onMessage = (frame) => {
      if (peer.connection === connection) this.#handlers!.onFrame(nodeId, frame as Uint8Array)
    }
    socket.onClose = () => this.#onClosed(peer, connection)
    if (isClientId(nodeId)) this.clientBudget.open(nodeId, undefined, () => {})
    this.#handlers!.onUp(nodeId, incarnation)
  }

  #onClosed(peer: Peer, connection: Connection): void {
    if (peer.connection !== connection || this.#isClosed) return
    this.#drop(peer, connection)
    this.#scheduleDial(connection.peer, peer, 0)
  }

  #drop(peer: Peer, connection: Connection): void {
    peer.connection = undefined
    this.clientBudget.close(connection.peer)
    if (!this.#isClosed) this.#handlers!.onDown(connection.peer)
  }
}

function hostOf(address: string): string {
  return address.replace(/:\d+$/, '')
}
