import { ByteReader, type Incarnation, isClientId, type Logger, NONE, type NodeId } from '@cordillera/base'
import { LinkMap } from './link-map.js'
import { malformed } from './raft-codec.js'
import { FRAME_HEAD_BYTES, RecordKind } from './record.js'
import {
  encodeMissingLinks,
  encodeProbe,
  encodeRelayed,
  isAboutConnections,
  type MissingLinks,
  type RelayedFrame,
  type RelayStep,
  readMissingLinks,
  readRelayed,
} from './relay-codec.js'
import type { NodeIdentity, Transport, TransportHandlers } from './transport-port.js'

/** A connection whose frames are forwarded by other nodes. */
interface Relayed {
  readonly id: number
  readonly incarnation: Incarnation
  /** From this node to the peer. */
  readonly route: readonly NodeId[]
  sent: number
  received: number
}

interface Peer {
  readonly node: NodeId
  /** The peer's incarnation on the direct connection, or 0 if there is no such connection. */
  direct: Incarnation
  /** The connection that carries this peer's frames. */
  used: 'direct' | Relayed | undefined
  /** A relayed connection that the peer has not accepted yet. */
  opening: { readonly id: number; readonly route: readonly NodeId[] } | undefined
  /** While the link is down: time until the next route is tried. */
  waitTicks: number
  attempts: number
  /** While relaying: how long the direct connection has been answering probes. */
  provenTicks: number
  silentTicks: number
  /** How long it must answer them before it takes over. Doubles each time it flaps. */
  trialTicks: number
  /** How long the direct connection has been in use. */
  chosenTicks: number
}

const OPEN_AFTER_TICKS = 5
const OPEN_AGAIN_TICKS = 10
const PROBE_TICKS = 3
const SILENT_TICKS = 10
const TRIAL_TICKS_MIN = 20
const TRIAL_TICKS_MAX = 1_200

/**
 * Keeps one connection to each peer, and relays it through other nodes while the direct one is
 * broken (decision 0006). The layers above never see the difference.
 *
 * Nodes gossip which links are missing. The lower node id of a disconnected pair opens a relayed
 * connection over the shortest route. Relays keep no state, because each frame carries its route.
 * Frames are numbered, and a gap ends the connection. Once the direct connection is stable again,
 * the lower id switches back, and its first frame there makes the peer follow.
 */
export class Connections {
  readonly #transport: Transport
  readonly #logger: Logger
  readonly #handlers: Pick<TransportHandlers, 'onUp' | 'onDown' | 'onRefused' | 'onFrame'>
  readonly #isUp: (node: NodeId) => boolean
  readonly #peers = new Map<NodeId, Peer>()
  readonly #map = new LinkMap()
  #nodes: readonly NodeId[] = []
  #own: NodeIdentity = { clusterId: '', nodeId: NONE, incarnation: 0 }
  #said: MissingLinks | undefined
  /** Set if a full queue refused the last report. */
  #mustRepeat = false
  #opened = 0

  constructor(parts: {
    readonly transport: Transport
    readonly logger: Logger
    readonly handlers: Pick<TransportHandlers, 'onUp' | 'onDown' | 'onRefused' | 'onFrame'>
    readonly isUp: (node: NodeId) => boolean
  }) {
    this.#transport = parts.transport
    this.#logger = parts.logger
    this.#handlers = parts.handlers
    this.#isUp = parts.isUp
  }

  identify(identity: NodeIdentity): void {
    this.#own = identity
    this.#transport.identify(identity)
  }

  setPeers(addresses: ReadonlyMap<NodeId, string>): void {
    this.#nodes = [...addresses.keys()].filter((node) => node !== this.#own.nodeId).sort((a, b) => a - b)
    this.#transport.setPeers(addresses)
  }

  send(to: NodeId, frame: Uint8Array): boolean {
    const used = this.#peers.get(to)?.used
    if (!isRelayed(used)) return this.#transport.send(to, frame)
    if (!this.#sendRelayed(used.route, 'data', used.id, used.sent + 1, frame)) return false
    used.sent++
    return true
  }

  /** Drops the current connection without calling `onDown`. */
  disconnect(node: NodeId, reason: string): void {
    const peer = this.#peers.get(node)
    if (isRelayed(peer?.used)) {
      const { route, id } = peer.used
      peer.used = undefined
      this.#sendRelayed(route, 'end', id, 0)
    } else {
      if (peer !== undefined) this.#loseDirect(peer)
      this.#transport.disconnect(node, reason)
    }
  }

  get relayed(): number {
    let count = 0
    for (const { used } of this.#peers.values()) if (isRelayed(used)) count++
    return count
  }

  close(): Promise<void> {
    for (const { used } of this.#peers.values()) {
      if (isRelayed(used)) this.#sendRelayed(used.route, 'end', used.id, 0)
    }
    return this.#transport.close()
  }


  onUp(node: NodeId, incarnation: Incarnation): void {
    if (isClientId(node) || isClientId(this.#own.nodeId)) {
      this.#handlers.onUp(node, incarnation)
      return
    }
    const peer = this.#peer(node)
    peer.direct = incarnation
    peer.provenTicks = peer.silentTicks = 0
    for (const report of this.#map.unheardBy(node)) this.#transport.send(node, encodeMissingLinks(report))
    if (this.#said !== undefined) this.#transport.send(node, encodeMissingLinks(this.#said))
    if (!isRelayed(peer.used) || peer.used.incarnation !== incarnation) this.#useDirect(peer)
  }

  onDown(node: NodeId): void {
    const peer = this.#peers.get(node)
    if (peer === undefined) {
      this.#handlers.onDown(node)
      return
    }
    const wasUsed = peer.used === 'direct'
    this.#loseDirect(peer)
    if (wasUsed) this.#handlers.onDown(node)
    for (const other of this.#peers.values()) {
      if (!isRelayed(other.used) || other.used.route[1] !== node) continue
      other.used = undefined
      this.#handlers.onDown(other.node)
    }
  }

  onRefused(node: NodeId): void {
    if (!isRelayed(this.#peers.get(node)?.used)) this.#handlers.onRefused(node)
  }

  /** Throws `CORRUPT`. */
  onFrame(from: NodeId, frame: Uint8Array): void {
    const peer = this.#peers.get(from)
    if (peer !== undefined) {
      if (isAboutConnections(frame)) {
        this.#onControl(peer, frame)
        return
      }
      // A data frame means that the peer has switched to the direct connection.
      if (peer.used !== 'direct' && peer.direct !== 0) this.#useDirect(peer)
    }
    this.#handlers.onFrame(from, frame)
  }

  /** Call this every 100 ms. */
  tick(): void {
    if (this.#own.nodeId === NONE || isClientId(this.#own.nodeId)) return
    for (const peer of this.#peers.values()) {
      if (peer.direct === 0) continue
      if (peer.used === undefined) this.#useDirect(peer)
      else if (peer.used === 'direct') peer.chosenTicks++
      else this.#tryDirect(peer)
    }
    this.#sayMissing()
    for (const node of this.#nodes) {
      const peer = this.#peer(node)
      if (this.#isUp(node)) {
        peer.waitTicks = OPEN_AFTER_TICKS
        peer.attempts = 0
      } else if (--peer.waitTicks <= 0 && this.#own.nodeId < node && !isRelayed(peer.used)) {
        peer.waitTicks = OPEN_AGAIN_TICKS
        this.#open(peer)
      }
    }
  }


  #useDirect(peer: Peer): void {
    if (peer.used !== undefined) this.#handlers.onDown(peer.node)
    peer.used = 'direct'
    peer.opening = undefined
    peer.chosenTicks = 0
    this.#handlers.onUp(peer.node, peer.direct)
  }

  #loseDirect(peer: Peer): void {
    if (peer.used === 'direct') {
      peer.used = undefined
      const wasStable = peer.chosenTicks > 10 * peer.trialTicks
      peer.trialTicks = wasStable ? TRIAL_TICKS_MIN : Math.min(TRIAL_TICKS_MAX, peer.trialTicks * 2)
    }
    peer.direct = 0
  }

  /** Probes the direct connection while relaying, and switches to it once it proves stable. */
  #tryDirect(peer: Peer): void {
    if (++peer.silentTicks > SILENT_TICKS) {
      peer.direct = 0
      this.#transport.disconnect(peer.node, 'silent')
      return
    }
    peer.provenTicks++
    if (peer.provenTicks % PROBE_TICKS === 1) this.#transport.send(peer.node, encodeProbe(RecordKind.probe))
    if (peer.provenTicks > peer.trialTicks && this.#own.nodeId < peer.node) this.#useDirect(peer)
  }

  #onControl(peer: Peer, frame: Uint8Array): void {
    const reader = new ByteReader(frame, FRAME_HEAD_BYTES)
    const kind = reader.u8()
    if (kind === RecordKind.probe) this.#transport.send(peer.node, encodeProbe(RecordKind.probeEcho))
    else if (kind === RecordKind.probeEcho) peer.silentTicks = 0
    else if (kind === RecordKind.missingLinks) this.#onMissing(peer, readMissingLinks(reader))
    else this.#onRelayed(peer, readRelayed(reader), frame)
  }


  #sayMissing(): void {
    const missing = this.#nodes.filter((node) => this.#peers.get(node)?.used !== 'direct' || !this.#isUp(node))
    const former = this.#said
    if (former !== undefined && !this.#mustRepeat && missing.join() === former.missing.join()) return
    const { nodeId, incarnation } = this.#own
    const report = { node: nodeId, incarnation, version: (former?.version ?? 0) + 1, missing }
    this.#said = report
    this.#map.hear(report)
    this.#mustRepeat = false
    for (const { node, direct } of this.#peers.values()) {
      if (direct !== 0 && !this.#transport.send(node, encodeMissingLinks(report))) this.#mustRepeat = true
    }
  }

  /** Forwards the report to the nodes that its author cannot reach. */
  #onMissing(from: Peer, report: MissingLinks): void {
    if (report.node === this.#own.nodeId || !this.#map.hear(report)) return
    for (const node of report.missing) {
      const peer = this.#peers.get(node)
      if (peer !== undefined && peer !== from && peer.direct !== 0) {
        this.#transport.send(node, encodeMissingLinks(report))
      }
    }
  }


  #open(peer: Peer): void {
    const { nodeId, incarnation } = this.#own
    const route = this.#map.route(nodeId, peer.node, this.#nodes, peer.attempts++)
    if (route === undefined) return
    const id = incarnation * 2 ** 24 + ++this.#opened
    peer.opening = { id, route }
    this.#sendRelayed(route, 'open', id, incarnation)
  }

  #sendRelayed(
    route: readonly NodeId[],
    step: RelayStep,
    connection: number,
    number: number,
    frame: Uint8Array = NO_FRAME,
  ): boolean {
    return this.#transport.send(route[1]!, encodeRelayed({ step, route, connection, number, frame }))
  }

  #onRelayed(from: Peer, relayed: RelayedFrame, frame: Uint8Array): void {
    const { route } = relayed
    const at = route.indexOf(this.#own.nodeId)
    if (at < 1 || route[at - 1] !== from.node) throw malformed('a relayed frame off its route')
    const next = route[at + 1]
    // If this send fails, the receiver sees a gap in the sequence or misses a pong.
    if (next !== undefined) this.#transport.send(next, frame)
    else this.#onArrived(this.#peer(route[0]!), relayed)
  }

  #onArrived(peer: Peer, { step, route, connection, number, frame }: RelayedFrame): void {
    const back = [...route].reverse()
    const { used, opening } = peer
    const isUsed = isRelayed(used) && used.id === connection
    if (step === 'end') {
      if (!isUsed) return
      peer.used = undefined
      this.#handlers.onDown(peer.node)
    } else if (step === 'data') {
      if (isUsed && number === used.received + 1) {
        used.received++
        this.#handlers.onFrame(peer.node, frame)
        return
      }
      this.#sendRelayed(back, 'end', connection, 0)
      if (!isUsed) return
      peer.used = undefined
      this.#handlers.onDown(peer.node)
    } else if (isUsed) {
      return
    } else if (step === 'open') {
      // The peer may have opened it before the direct connection came back.
      if (used === 'direct' && this.#isUp(peer.node)) return
      const { incarnation } = this.#own
      if (this.#sendRelayed(back, 'accept', connection, incarnation)) this.#useRelayed(peer, connection, number, back)
    } else if (opening?.id === connection && !(used === 'direct' && this.#isUp(peer.node))) {
      this.#useRelayed(peer, connection, number, back)
    } else {
      this.#sendRelayed(back, 'end', connection, 0)
    }
  }

  #useRelayed(peer: Peer, id: number, incarnation: Incarnation, route: readonly NodeId[]): void {
    const { node, used } = peer
    if (used === 'direct') {
      this.#loseDirect(peer)
      this.#transport.disconnect(node, 'silent')
    }
    if (used !== undefined) this.#handlers.onDown(node)
    peer.opening = undefined
    peer.used = { id, incarnation, route, sent: 0, received: 0 }
    this.#logger.warn('link-relayed', { node, through: route.slice(1, -1) })
    this.#handlers.onUp(node, incarnation)
  }

  #peer(node: NodeId): Peer {
    let peer = this.#peers.get(node)
    if (peer === undefined) {
      peer = {
        ...{ node, direct: 0, used: undefined, opening: undefined, waitTicks: OPEN_AFTER_TICKS, attempts: 0 },
        ...{ provenTicks: 0, silentTicks: 0, trialTicks: TRIAL_TICKS_MIN, chosenTicks: 0 },
      }
      this.#peers.set(node, peer)
    }
    return peer
  }
}

const NO_FRAME = new Uint8Array(0)

function isRelayed(used: Peer['used']): used is Relayed {
  return used !== undefined && used !== 'direct'
}
