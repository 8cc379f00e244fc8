import type { Clock, Incarnation, NodeId } from '@cordillera/base'
import type { Transport, TransportHandlers } from '../transport.js'

/** In-memory transports that a test connects and disconnects. Frames arrive on the next turn. */
export class MemoryNetwork {
  readonly #clock: Clock
  readonly nodes = new Map<NodeId, MemoryTransport>()

  constructor(clock: Clock) {
    this.#clock = clock
  }

  transport(node: NodeId, incarnation: Incarnation = 1): MemoryTransport {
    const transport = new MemoryTransport(this.#clock, this, node, incarnation)
    this.nodes.set(node, transport)
    return transport
  }

  connect(a: NodeId, b: NodeId): void {
    const [one, other] = [this.nodes.get(a)!, this.nodes.get(b)!]
    one.peers.set(b, {})
    other.peers.set(a, {})
    one.handlers.onUp(b, other.incarnation)
    other.handlers.onUp(a, one.incarnation)
  }

  cut(a: NodeId, b: NodeId): void {
    this.nodes.get(a)!.lose(b)
    this.nodes.get(b)!.lose(a)
  }
}

export class MemoryTransport implements Transport {
  readonly #clock: Clock
  readonly #network: MemoryNetwork
  readonly node: NodeId
  readonly incarnation: Incarnation
  handlers!: TransportHandlers
  /** One token per connection, so that frames from an earlier connection are dropped. */
  readonly peers = new Map<NodeId, object>()
  readonly sent: { readonly to: NodeId; readonly frame: Uint8Array }[] = []
  readonly disconnected: NodeId[] = []
  /** `full` refuses frames, and `dropping` silently loses them. */
  mode: 'open' | 'full' | 'dropping' = 'open'
  isClosed = false

  constructor(clock: Clock, network: MemoryNetwork, node: NodeId, incarnation: Incarnation) {
    this.#clock = clock
    this.#network = network
    this.node = node
    this.incarnation = incarnation
  }

  async start(handlers: TransportHandlers): Promise<void> {
    this.handlers = handlers
  }

  identify(): void {}

  setPeers(): void {}

  send(to: NodeId, frame: Uint8Array): boolean {
    const token = this.peers.get(to)
    if (token === undefined || this.mode === 'full') return false
    this.sent.push({ to, frame })
    if (this.mode === 'dropping') return true
    this.#clock.defer(() => {
      const receiver = this.#network.nodes.get(to)!
      if (this.peers.get(to) === token && receiver.peers.has(this.node)) receiver.handlers.onFrame(this.node, frame)
    })
    return true
  }

  disconnect(peer: NodeId): void {
    this.disconnected.push(peer)
    this.#clock.defer(() => this.#network.cut(this.node, peer))
  }

  lose(peer: NodeId): void {
    if (this.peers.delete(peer)) this.handlers.onDown(peer)
  }

  sendOneShot(): Promise<Uint8Array> {
    return Promise.reject(new Error('not in this test'))
  }

  async close(): Promise<void> {
    this.isClosed = true
  }
}
