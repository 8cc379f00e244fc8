import {
  assertShorter,
  ByteReader,
  type Incarnation,
  isClientId,
  type Logger,
  NO_BYTES,
  NONE,
  type NodeId,
} from '@cordillera/base'
import { FRAME_HEAD_BYTES, malformed, RecordKind } from '../codec/record.js'
import type { NodeIdentity, Transport, TransportHandlers } from '../transport.js'
import { ConnectivityGraph } from './connectivity-graph.js'
import {
  encodeMissingLinks,
  encodeProbe,
  encodeRelayed,
  isRelayFrame,
  type MissingLinks,
  type RelayedFrame,
  type RelayStep,
  readMissingLinks,
  readRelayed,
} from './relay-codec.js'

/**
 * Half a second, in ticks of 100 ms. That lets a redial succeed first, and is still below an
 * election timeout.
 */
const OPEN_AFTER_TICKS = 5
/** A second gives an attempt time to cross all relays and return before the next route is tried. */
const OPEN_AGAIN_TICKS = 10
/** How often a connection on trial is probed. */
const PROBE_TICKS = 3
/** A direct connection on trial may be silent for a second, like a link that is in use. */
const SILENT_TICKS = 10
// One late answer does not end a trial.
assertShorter(2 * PROBE_TICKS, SILENT_TICKS)
/** A failed direct connection is ignored for this long. */
const AVOID_TICKS = 20
/** A direct connection must work this long to replace a relay. Each relapse doubles the time. */
const TRIAL_TICKS_MIN = 20
/**
 * Two minutes. A flapping link then rarely disturbs calls, and a repaired one still returns soon.
 */
const TRIAL_TICKS_MAX = 1_200

/** A connection whose frames are forwarded by other nodes. */
interface Relayed {
  readonly id: number
  readonly incarnation: Incarnation
  /** From this node to the peer. */
  readonly route: readonly NodeId[]
  sent: number
  received: number
}

class PeerConnectionState {
  readonly node: NodeId
  /** The peer's incarnation on the direct connection, or 0 if there is no such connection. */
  direct: Incarnation = 0
  /** The connection that carries this peer's frames. */
  used: 'direct' | Relayed | undefined
  /** The id of a relayed connection that the peer has not accepted yet. */
  opening: number | undefined
  /** While the link is down: time until the next route is tried. */
  waitTicks = OPEN_AFTER_TICKS
  attempts = 0
  /** While relaying: how long the direct connection has been answering probes. */
  provenTicks = 0
  silentTicks = 0
  /** How long it must answer them before it takes over. Doubles each time it flaps. */
  trialTicks = TRIAL_TICKS_MIN
  /** How long the direct connection has been in use. */
  chosenTicks = 0
  /** While this is positive, a new direct connection is ignored unless a relay is in use. */
  avoidTicks = 0
  isIgnored = false

  constructor(node: NodeId) {
    this.node = node
  }
}

interface RelayingTransportDeps {
  readonly transport: Transport
  readonly logger: Logger
  readonly handlers: Pick<TransportHandlers, 'onUp' | 'onDown' | 'onFrame'>
  /** True if the peer answers pings on the connection in use. */
  readonly isUp: (node: NodeId) => boolean
}

/**
 * Keeps one connection to each peer, and relays it through other nodes while the direct one is
 * broken. The layers above never see the difference.
 *
 * Nodes gossip which links are missing. The lower node id of a disconnected pair opens a relayed
 * connection over the shortest route. Relays keep no state, because each frame carries its route.
 * Frames are numbered, and a gap ends the connection. Once the direct connection is stable again,
 * the lower id switches back, and its first frame there makes the peer follow.
 *
 * Without relays, a leader that cannot reach the oracle would fail all writes, yet stay leader
 * because its followers hear it.
 */
export class RelayingTransport {
  readonly #deps: RelayingTransportDeps
  readonly #peers = new Map<NodeId, PeerConnectionState>()
  readonly #map = new ConnectivityGraph()
  #otherNodes: readonly NodeId[] = []
  #own: NodeIdentity = { clusterId: '', nodeId: NONE, incarnation: 0 }
  #lastReport: MissingLinks | undefined
  /** Set if a full queue refused the last report. */
  #mustRepeat = false
  #opened = 0

  constructor(deps: RelayingTransportDeps) {
    this.#deps = deps
  }

  identify(identity: NodeIdentity): void {
    this.#own = identity
    this.#deps.transport.identify(identity)
  }

  setPeers(addresses: ReadonlyMap<NodeId, string>): void {
    this.#otherNodes = [...addresses.keys()].filter((node) => node !== this.#own.nodeId).sort((a, b) => a - b)
    this.#deps.transport.setPeers(addresses)
  }

  send(to: NodeId, frame: Uint8Array): boolean {
    const used = this.#peers.get(to)?.used
    if (!isRelayed(used)) return this.#deps.transport.send(to, frame)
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
      this.#deps.transport.disconnect(node, reason)
    }
  }

  /** Gives a relay time to open, although the direct connection would come back at once. */
  avoidDirect(node: NodeId): void {
    if (!isClientId(this.#own.nodeId)) this.#peer(node).avoidTicks = AVOID_TICKS
  }

  get relayedCount(): number {
    return [...this.#peers.values()].filter(({ used }) => isRelayed(used)).length
  }

  close(): Promise<void> {
    for (const { used } of this.#peers.values()) {
      if (isRelayed(used)) this.#sendRelayed(used.route, 'end', used.id, 0)
    }
    return this.#deps.transport.close()
  }

  onUp(node: NodeId, incarnation: Incarnation): void {
    if (isClientId(node) || isClientId(this.#own.nodeId)) {
      this.#deps.handlers.onUp(node, incarnation)
      return
    }
    const peer = this.#peer(node)
    peer.isIgnored = peer.avoidTicks > 0 && !isRelayed(peer.used)
    if (peer.isIgnored) return
    peer.direct = incarnation
    peer.provenTicks = 0
    peer.silentTicks = 0
    for (const report of this.#map.reportsFor(node)) this.#deps.transport.send(node, encodeMissingLinks(report))
    if (this.#lastReport !== undefined) this.#deps.transport.send(node, encodeMissingLinks(this.#lastReport))
    if (!isRelayed(peer.used) || peer.used.incarnation !== incarnation) this.#useDirect(peer)
  }

  onDown(node: NodeId): void {
    const peer = this.#peers.get(node)
    if (peer === undefined) {
      this.#deps.handlers.onDown(node)
      return
    }
    peer.isIgnored = false
    const wasUsed = peer.used === 'direct'
    this.#loseDirect(peer)
    if (wasUsed) this.#deps.handlers.onDown(node)
    for (const other of this.#peers.values()) {
      if (!isRelayed(other.used) || other.used.route[1] !== node) continue
      other.used = undefined
      this.#deps.handlers.onDown(other.node)
    }
  }

  isRelayed(node: NodeId): boolean {
    return isRelayed(this.#peers.get(node)?.used)
  }

  /** The node itself, or the first relay on the way to it. */
  nextHop(node: NodeId): NodeId {
    const used = this.#peers.get(node)?.used
    return isRelayed(used) ? used.route[1]! : node
  }

  /** Throws `CORRUPT`. */
  onFrame(from: NodeId, frame: Uint8Array): void {
    const peer = this.#peers.get(from)
    if (peer !== undefined) {
      if (peer.isIgnored) return
      if (isRelayFrame(frame)) {
        this.#onControl(peer, frame)
        return
      }
      // A data frame means that the peer has switched to the direct connection.
      if (peer.used !== 'direct' && peer.direct !== 0) this.#useDirect(peer)
    }
    this.#deps.handlers.onFrame(from, frame)
  }

  /** Call this every 100 ms. */
  tick(): void {
    if (this.#own.nodeId === NONE || isClientId(this.#own.nodeId)) return
    for (const peer of this.#peers.values()) {
      if (peer.avoidTicks > 0 && --peer.avoidTicks === 0 && peer.isIgnored)
        this.#deps.transport.disconnect(peer.node, 'avoided')
      if (peer.direct === 0) continue
      if (peer.used === undefined) this.#useDirect(peer)
      else if (peer.used === 'direct') peer.chosenTicks++
      else this.#tryDirect(peer)
    }
    this.#reportMissing()
    for (const node of this.#otherNodes) {
      const peer = this.#peer(node)
      if (this.#deps.isUp(node)) {
        peer.waitTicks = OPEN_AFTER_TICKS
        peer.attempts = 0
      } else if (--peer.waitTicks <= 0 && this.#own.nodeId < node && !isRelayed(peer.used)) {
        peer.waitTicks = OPEN_AGAIN_TICKS
        this.#open(peer)
      }
    }
  }

  #useDirect(peer: PeerConnectionState): void {
    if (peer.used !== undefined) this.#deps.handlers.onDown(peer.node)
    peer.used = 'direct'
    peer.opening = undefined
    peer.chosenTicks = 0
    // The first pong gets time to arrive. A link that flaps must not put off its relay for ever.
    if (peer.trialTicks === TRIAL_TICKS_MIN) peer.waitTicks = OPEN_AFTER_TICKS
    this.#deps.handlers.onUp(peer.node, peer.direct)
  }

  #loseDirect(peer: PeerConnectionState): void {
    if (peer.used === 'direct') {
      peer.used = undefined
      const wasStable = peer.chosenTicks > 10 * peer.trialTicks
      peer.trialTicks = wasStable ? TRIAL_TICKS_MIN : Math.min(TRIAL_TICKS_MAX, peer.trialTicks * 2)
    }
    peer.direct = 0
  }

  /** Probes the direct connection while relaying, and switches to it once it proves stable. */
  #tryDirect(peer: PeerConnectionState): void {
    if (++peer.silentTicks > SILENT_TICKS) {
      peer.direct = 0
      this.#deps.transport.disconnect(peer.node, 'silent')
      return
    }
    peer.provenTicks++
    if (peer.provenTicks % PROBE_TICKS === 1) this.#deps.transport.send(peer.node, encodeProbe(RecordKind.probe))
    if (peer.provenTicks > peer.trialTicks && this.#own.nodeId < peer.node) this.#useDirect(peer)
  }

  #onControl(peer: PeerConnectionState, frame: Uint8Array): void {
    const reader = new ByteReader(frame, FRAME_HEAD_BYTES)
    const kind = reader.u8()
    if (kind === RecordKind.probe) this.#deps.transport.send(peer.node, encodeProbe(RecordKind.probeEcho))
    else if (kind === RecordKind.probeEcho) peer.silentTicks = 0
    else if (kind === RecordKind.missingLinks) this.#onMissing(peer, readMissingLinks(reader))
    else this.#onRelayed(peer, readRelayed(reader), frame)
  }

  #reportMissing(): void {
    const missing = this.#otherNodes.filter(
      (node) => this.#peers.get(node)?.used !== 'direct' || !this.#deps.isUp(node),
    )
    const former = this.#lastReport
    if (former !== undefined && !this.#mustRepeat && missing.join() === former.missing.join()) return
    const { nodeId, incarnation } = this.#own
    const report = { node: nodeId, incarnation, version: (former?.version ?? 0) + 1, missing }
    this.#lastReport = report
    this.#map.record(report)
    this.#mustRepeat = false
    for (const { node, direct } of this.#peers.values()) {
      if (direct !== 0 && !this.#deps.transport.send(node, encodeMissingLinks(report))) this.#mustRepeat = true
    }
  }

  /** Forwards the report to the nodes that its author cannot reach. */
  #onMissing(from: PeerConnectionState, report: MissingLinks): void {
    if (report.node === this.#own.nodeId || !this.#map.record(report)) return
    for (const node of report.missing) {
      const peer = this.#peers.get(node)
      if (peer !== undefined && peer !== from && peer.direct !== 0) {
        this.#deps.transport.send(node, encodeMissingLinks(report))
      }
    }
  }

  #open(peer: PeerConnectionState): void {
    const { nodeId, incarnation } = this.#own
    const route = this.#map.route(nodeId, peer.node, this.#otherNodes, peer.attempts++)
    if (route === undefined) return
    const id = incarnation * 2 ** 24 + ++this.#opened
    peer.opening = id
    this.#sendRelayed(route, 'open', id, incarnation)
  }

  #sendRelayed(
    route: readonly NodeId[],
    step: RelayStep,
    connection: number,
    number: number,
    frame = NO_BYTES,
  ): boolean {
    return this.#deps.transport.send(route[1]!, encodeRelayed({ step, route, connection, number, frame }))
  }

  #onRelayed(from: PeerConnectionState, relayed: RelayedFrame, frame: Uint8Array): void {
    const { route } = relayed
    const at = route.indexOf(this.#own.nodeId)
    if (at < 1 || route[at - 1] !== from.node) throw malformed('relayed frame is off its route')
    const next = route[at + 1]
    // If this send fails, the receiver sees a gap in the sequence or misses a pong.
    if (next !== undefined) this.#deps.transport.send(next, frame)
    else this.#onArrived(this.#peer(route[0]!), relayed)
  }

  #onArrived(peer: PeerConnectionState, { step, route, connection, number, frame }: RelayedFrame): void {
    const back = [...route].reverse()
    const { used, opening } = peer
    const isUsed = isRelayed(used) && used.id === connection
    if (step === 'data' && isUsed && number === used.received + 1) {
      used.received++
      this.#deps.handlers.onFrame(peer.node, frame)
    } else if (step === 'data' || step === 'end') {
      if (step === 'data') this.#sendRelayed(back, 'end', connection, 0)
      if (!isUsed) return
      peer.used = undefined
      this.#deps.handlers.onDown(peer.node)
    } else if (isUsed) {
      return
    } else if (step === 'open') {
      // The peer may have opened it before the direct connection came back.
      if (used === 'direct' && this.#deps.isUp(peer.node)) return
      const { incarnation } = this.#own
      if (this.#sendRelayed(back, 'accept', connection, incarnation)) this.#useRelayed(peer, connection, number, back)
    } else if (opening === connection && !(used === 'direct' && this.#deps.isUp(peer.node))) {
      this.#useRelayed(peer, connection, number, back)
    } else {
      this.#sendRelayed(back, 'end', connection, 0)
    }
  }

  #useRelayed(peer: PeerConnectionState, id: number, incarnation: Incarnation, route: readonly NodeId[]): void {
    const { node, used } = peer
    if (used === 'direct') {
      this.#loseDirect(peer)
      this.#deps.transport.disconnect(node, 'silent')
    }
    if (used !== undefined) this.#deps.handlers.onDown(node)
    peer.opening = undefined
    peer.used = { id, incarnation, route, sent: 0, received: 0 }
    this.#deps.logger.warn('link-relayed', { node, through: route.slice(1, -1) })
    this.#deps.handlers.onUp(node, incarnation)
  }

  #peer(node: NodeId): PeerConnectionState {
    return this.#peers.getOrInsertComputed(node, () => new PeerConnectionState(node))
  }
}

function isRelayed(used: PeerConnectionState['used']): used is Relayed {
  return used !== undefined && used !== 'direct'
}
