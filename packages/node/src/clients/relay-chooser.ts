import { type Clock, type Incarnation, type Logger, type NodeId, waitAtMost } from '@cordillera/base'
import type { RangeSender } from '@cordillera/rpc'
import type { NodeAddress } from '../joining/join-messages.js'

export interface RelayChooserDeps {
  readonly clock: Clock
  readonly logger: Logger
  isUp(node: NodeId): boolean
  /** Resolves to true if the node itself answers at its advertised address. Never rejects. */
  probe(member: NodeAddress): Promise<boolean>
  /** Drops the node's connection, and dials its current address. */
  redial(node: NodeId): void
}

/**
 * How long a probe may take before a relay is tried. A direct link is cheaper, so it gets time for
 * a slow handshake.
 */
const HEAD_START_MS = 1_000
/**
 * A relay gets this long to connect before another one replaces it. That is twice the timeout of a
 * handshake.
 */
const CONNECT_MS = 6_000
/**
 * The pause between failed probes is a tenth of the time on a relay, up to this. So a client
 * notices a repaired link within half a minute.
 */
const PROBE_PAUSE_MS_MAX = 30_000
/** How long probes must succeed before the client leaves a working relay. Each flap doubles it. */
const TRIAL_MS_MIN = 2_000
/** Ends the doubling, so that a client returns to a repaired link within minutes. */
const TRIAL_MS_MAX = 120_000
/** The loss of a younger direct link is a flap. */
const STABLE_MS = 30_000
/** After this many flaps in a row, a relay is used even though probes succeed. */
const FLAPS_MAX = 3
/** How long after such a flap the client looks for that relay. */
const FLAPPING_MS = 5_000

interface Relay {
  readonly address: string
  readonly sinceMs: number
  keepUntilMs: number
  /** The unanswered range requests, oldest first. */
  readonly requests: Set<{ readonly sentAtMs: number }>
}

class TargetLinkState {
  relay: Relay | undefined
  /** Undefined while the link is down, or is being replaced on purpose. */
  upAtMs: number | undefined
  incarnation: Incarnation = 0
  flaps = 0
  flappingUntilMs = 0
  /** Undefined unless the latest probe succeeded. */
  answersSinceMs: number | undefined
  probeAtMs = 0
  probing: Promise<void> | undefined
  /** The node has restarted, so the latest probe may have met a machine without power. */
  isProbeOutdated = false
}

/**
 * Decides which address a client dials for each node: the advertised one, or that of another node,
 * which relays the connection.
 *
 * A relay is chosen only if the advertised address fails a probe or keeps losing its link, and
 * another node hears the node. So a node that is merely down gets no relay.
 */
export class RelayChooser {
  readonly #deps: RelayChooserDeps
  readonly #targets = new Map<NodeId, TargetLinkState>()

  constructor(deps: RelayChooserDeps) {
    this.#deps = deps
  }

  addressOf({ nodeId, peerAddress }: NodeAddress): string {
    return this.#targets.get(nodeId)?.relay?.address ?? peerAddress
  }

  /** Notes which requests are under way on a relay, so that leaving it loses little work. */
  track(send: RangeSender['send']): RangeSender['send'] {
    return (node, request, onReply) => {
      const requests = this.#targets.get(node)?.relay?.requests
      if (requests === undefined) return send(node, request, onReply)
      const entry = { sentAtMs: this.#deps.clock.now() }
      requests.add(entry)
      const isSent = send(node, request, (reply) => {
        requests.delete(entry)
        onReply(reply)
      })
      if (!isSent) requests.delete(entry)
      return isSent
    }
  }

  onUp(node: NodeId, incarnation: Incarnation): void {
    this.#target(node).upAtMs = this.#deps.clock.now()
    this.onHeard(node, incarnation)
  }

  /** This client or another node has a link to this incarnation of `node`. */
  onHeard(node: NodeId, incarnation: Incarnation): void {
    const target = this.#target(node)
    if (incarnation <= target.incarnation) return
    target.isProbeOutdated = target.incarnation > 0 && target.relay === undefined
    // A restart explains the lost links.
    target.incarnation = incarnation
    target.flaps = 0
    target.flappingUntilMs = 0
  }

  onDown(node: NodeId): void {
    const target = this.#target(node)
    const { upAtMs, relay } = target
    if (upAtMs === undefined) return
    target.upAtMs = undefined
    target.answersSinceMs = undefined
    target.probeAtMs = 0
    if (relay !== undefined) relay.keepUntilMs = 0
    else {
      const nowMs = this.#deps.clock.now()
      target.flaps = nowMs - upAtMs < STABLE_MS ? target.flaps + 1 : 0
      if (target.flaps >= FLAPS_MAX) target.flappingUntilMs = nowMs + FLAPPING_MS
    }
  }

  /**
   * Probes the nodes that are missing or relayed, and leaves the relays that are no longer needed.
   * Resolves to the nodes that need an {@link offer}. Call it about once a second.
   */
  async check(members: readonly NodeAddress[]): Promise<NodeAddress[]> {
    const { clock, isUp } = this.#deps
    const awaited: Promise<void>[] = []
    // The node of a shared directory has no address.
    const suspects = members.filter(({ nodeId, peerAddress }) => {
      const { relay, flappingUntilMs } = this.#target(nodeId)
      return peerAddress !== '' && (!isUp(nodeId) || relay !== undefined || clock.now() < flappingUntilMs)
    })
    for (const member of suspects) {
      const target = this.#target(member.nodeId)
      const isMissing = !isUp(member.nodeId)
      if (isMissing || clock.now() >= target.probeAtMs) target.probing ??= this.#probe(member, target)
      if (isMissing) awaited.push(target.probing!)
    }
    await waitAtMost(clock, HEAD_START_MS, Promise.all(awaited))
    for (const { nodeId } of suspects) if (this.#mayGoDirect(nodeId)) this.#use(nodeId, undefined)
    return suspects.filter(({ nodeId }) => this.#needsRelay(nodeId))
  }

  /** The node `gateway` has just answered at `address`, and can relay to the nodes `reached`. */
  offer(gateway: NodeId, address: string, reached: readonly NodeAddress[]): void {
    const nowMs = this.#deps.clock.now()
    const { flaps, upAtMs = nowMs } = this.#target(gateway)
    const isStable = flaps === 0 || nowMs - upAtMs >= STABLE_MS
    for (const { nodeId, peerAddress } of reached) {
      const { relay, answersSinceMs, isProbeOutdated } = this.#target(nodeId)
      if (isProbeOutdated || !this.#needsRelay(nodeId) || address === peerAddress) continue
      // If the gateway's link flaps too, the cause is probably this process.
      if (!isStable && (this.#deps.isUp(nodeId) || answersSinceMs !== undefined)) continue
      if (address === relay?.address) relay.keepUntilMs = nowMs + CONNECT_MS
      else {
        const sinceMs = relay?.sinceMs ?? nowMs
        this.#use(nodeId, { address, sinceMs, keepUntilMs: nowMs + CONNECT_MS, requests: new Set() })
      }
    }
  }

  #needsRelay(node: NodeId): boolean {
    const { relay, flappingUntilMs, answersSinceMs } = this.#target(node)
    const nowMs = this.#deps.clock.now()
    const isCutOff = !this.#deps.isUp(node) && answersSinceMs === undefined && nowMs >= (relay?.keepUntilMs ?? 0)
    return isCutOff || nowMs < flappingUntilMs
  }

  /** Leaving a relay ends its connection. Requests from before the trial may finish first. */
  #mayGoDirect(node: NodeId): boolean {
    const { relay, answersSinceMs, flaps } = this.#target(node)
    if (relay === undefined || answersSinceMs === undefined) return false
    const nowMs = this.#deps.clock.now()
    if (!this.#deps.isUp(node)) return nowMs >= relay.keepUntilMs
    const trialEndMs = answersSinceMs + Math.min(TRIAL_MS_MAX, TRIAL_MS_MIN * 2 ** flaps)
    const [oldest] = relay.requests
    return nowMs >= trialEndMs && (oldest === undefined || oldest.sentAtMs >= trialEndMs)
  }

  #use(node: NodeId, relay: Relay | undefined): void {
    const target = this.#target(node)
    target.relay = relay
    target.upAtMs = undefined
    target.flappingUntilMs = 0
    this.#deps.logger.debug('relay-chosen', { node, relay: relay?.address ?? 'none' })
    this.#deps.redial(node)
  }

  async #probe(member: NodeAddress, target: TargetLinkState): Promise<void> {
    target.isProbeOutdated = false
    const isAnswered = await this.#deps.probe(member)
    const nowMs = this.#deps.clock.now()
    const relayedMs = nowMs - (target.relay?.sinceMs ?? nowMs)
    target.probing = undefined
    target.answersSinceMs = isAnswered ? (target.answersSinceMs ?? nowMs) : undefined
    target.probeAtMs = isAnswered ? nowMs : nowMs + Math.min(PROBE_PAUSE_MS_MAX, relayedMs / 10)
  }

  #target(node: NodeId): TargetLinkState {
    return this.#targets.getOrInsertComputed(node, () => new TargetLinkState())
  }
}
