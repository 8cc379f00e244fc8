import type { Incarnation, NodeId } from '@cordillera/base'
import { isSameHost, parseLocality } from '@cordillera/placement'
import { defineRpc, type LinkSample, schema } from '@cordillera/rpc'
import * as v from 'valibot'
import type { HealthContext } from '../health-context.js'
import type { LinkReport } from './health-stats-report.js'
import { DATA_BYTES_MIN, isLinkQueued, type PeerPingSample } from './link-queue.js'

/** The state of this node's CPU. A slow process looks like a slow network to its peers. */
export interface OwnLoad {
  /** The event loop had little idle time in the last second, or was a little late. */
  readonly isBusy: boolean
  /** How long a frame typically waited in the last second before the process read it. */
  readonly lagMs: number
  readonly isOverloaded: boolean
}

/**
 * A link is unstable after this many breaks within {@link BREAKS_MS}. A restart or two of the peer
 * must not count.
 */
export const BREAKS_MIN = 3
/** Long enough for three breaks of a flapping link, and too short for ordinary restarts. */
const BREAKS_MS = 60_000
/**
 * Delays and queues are counted over this many seconds. That tells a lasting fault from a hiccup,
 * and still forgets a repaired one soon.
 */
export const SAMPLES = 30
/** A link is bad if it has this many bad seconds beyond those in which either end was busy. */
export const BAD_SECONDS_MIN = 8
/** TCP resends a lost packet after 200 ms at the earliest. */
const DELAYED_MS = 150
/** `doctor` reports a link that carries data, if even its quickest ping has queued this long. */
const QUEUED_MS = 30
/**
 * From this utilization on, the node's own link explains a late ping. It is below that of a full
 * link, because the queue often drains between batches, and lets some pings through on time.
 */
const DELAYING_UTILIZATION_MIN = 0.25
/** On a fuller link, the queue of other traffic delays the pings of a quiet peer too. */
const RENEWING_UTILIZATION_MAX = 0.5
/** Well within the window of `SAMPLES`, without a message to each such peer every second. */
const ANNOUNCE_SECONDS = 5

const LINK_HEALTH = defineRpc({
  name: 'link-health',
  request: v.object({ flappingForMs: schema.amount, isOverloaded: v.boolean() }),
  /** The seconds in which the receiver's CPU or its own link may have delayed pings. */
  reply: schema.amount,
})

class PeerLinkHistory {
  incarnation: Incarnation = 0
  /** When the link came back after a break that was neither a restart nor a stall of this node. */
  breaksAtMs: number[] = []
  isBreakExcused = false
  /** For each of the last seconds: the bytes if the link was full, or whether a ping was late. */
  readonly seconds: (number | boolean)[] = []
  /** The round trip without a queue. */
  idleMs = Number.POSITIVE_INFINITY
  /**
   * False if this node's own link has had a queue ever since this one came up. `idleMs` includes
   * it.
   */
  isIdleKnown = false
  flappingUntilMs = Number.NEGATIVE_INFINITY
  overloadedAtMs = Number.NEGATIVE_INFINITY
  /** Its reply to `LINK_HEALTH`. Known only while its pings are often late. */
  excusedSeconds: number | undefined

  get delayedSeconds(): number {
    return this.seconds.filter((second) => second === true).length
  }
}

export type LinkMonitorDeps = Pick<
  HealthContext,
  'clock' | 'logger' | 'rpc' | 'links' | 'members' | 'nodes' | 'load' | 'resources' | 'storeMonitor'
>

/**
 * Judges a node's links, for `doctor` and for the placement of leaders. A node is *flapping* if it
 * keeps losing its links, or many packets, to most other machines. Each node judges itself, because
 * its peers cannot tell a bad link from a busy CPU.
 */
export class LinkMonitor {
  /** True if the node's own link had a standing queue in the last second. */
  isQueued = false
  readonly #deps: LinkMonitorDeps
  readonly #load: () => OwnLoad
  readonly #peers = new Map<NodeId, PeerLinkHistory>()
  readonly #busySeconds: boolean[] = []
  readonly #queuedSeconds: boolean[] = []
  #flappingUntilMs = Number.NEGATIVE_INFINITY
  #seconds = 0

  constructor(deps: LinkMonitorDeps, load: () => OwnLoad) {
    this.#deps = deps
    this.#load = load
    deps.rpc.handle(LINK_HEALTH, ({ flappingForMs, isOverloaded }, from) => {
      const peer = this.#peer(from)
      peer.flappingUntilMs = deps.clock.now() + flappingForMs
      if (isOverloaded) peer.overloadedAtMs = deps.clock.now()
      return this.busySeconds + this.queuedSeconds
    })
  }

  /** In the last {@link SAMPLES} seconds. */
  get busySeconds(): number {
    return this.#busySeconds.filter(Boolean).length
  }

  /** In how many of the last {@link SAMPLES} seconds the node's own link may have delayed pings. */
  get queuedSeconds(): number {
    return this.#queuedSeconds.filter(Boolean).length
  }

  get #isOwnLinkDelaying(): boolean {
    return this.#deps.resources.utilization.link >= DELAYING_UTILIZATION_MIN
  }

  onLinkDown(node: NodeId): void {
    this.#peer(node).isBreakExcused = this.#load().isOverloaded
  }

  onLinkUp(node: NodeId, incarnation: Incarnation): void {
    const { clock, links, nodes } = this.#deps
    const nowMs = clock.now()
    if (this.#peer(node).incarnation !== incarnation) {
      this.#peers.set(node, Object.assign(new PeerLinkHistory(), { incarnation }))
      if (this.#flappingUntilMs > nowMs) this.#announce([node])
      return
    }
    const peer = this.#peer(node)
    if (!peer.isBreakExcused && !this.#load().isOverloaded) peer.breaksAtMs = [...this.#breaksOf(peer), nowMs]
    const isFlapping = this.#renewFlapping(this.#flappingUntilMs > nowMs ? 1 : BREAKS_MIN)
    if (this.#flappingUntilMs <= nowMs && !this.#load().isOverloaded) return
    this.#announce(isFlapping ? nodes() : [node])
    // In a frame with entries, it would not pass a path that drops large packets.
    links.flush()
  }

  onSecond(): void {
    const { rpc, links, nodes, storeMonitor } = this.#deps
    const { isBusy, lagMs, isOverloaded } = this.#load()
    keep(this.#busySeconds, isBusy)
    keep(this.#queuedSeconds, this.#isOwnLinkDelaying)
    links.setLag(lagMs)
    const peers = nodes().filter((node) => node !== rpc.self)
    this.#judgeLinks(peers, lagMs)
    if (this.#seconds++ % ANNOUNCE_SECONDS === 0) {
      const delayed = nodes().filter((node) => this.#isLossy(this.#peer(node), 0))
      for (const [node, peer] of this.#peers) if (!delayed.includes(node)) peer.excusedSeconds = undefined
      const isFlapping = delayed.length > 0 && this.#renewFlapping(BREAKS_MIN)
      this.#announce(isOverloaded || isFlapping ? nodes() : delayed)
    }
    storeMonitor.onFlapping(this.#blamed())
  }

  /** Leaves out the links that have shown no trouble. */
  report(): LinkReport[] {
    const { clock, links } = this.#deps
    return Array.from(this.#peers, ([nodeId, peer]) => {
      const full = peer.seconds.filter((second) => typeof second === 'number')
      const breaks = this.#breaksOf(peer).length
      return {
        nodeId,
        breaks,
        stuck: Math.min(breaks, links.stuckLinks(nodeId)),
        delayedSeconds: peer.delayedSeconds,
        fullSeconds: full.length,
        fullBytesPerSec: full.reduce((sum, bytes) => sum + bytes, 0) / Math.max(1, full.length),
        isPeerOverloaded: clock.now() - peer.overloadedAtMs < BREAKS_MS,
      }
    }).filter((link) => link.breaks + link.delayedSeconds + link.fullSeconds > 0 || link.isPeerOverloaded)
  }

  #judgeLinks(nodes: readonly NodeId[], ownLagMs: number): void {
    const { links, load } = this.#deps
    const remote = this.#nodesOnOtherHosts()
    // Writes queue on the links to peers themselves, but replies to clients show only in pings.
    links.probed = load.total.readBytesPerSec >= DATA_BYTES_MIN ? remote : new Set()
    const witnesses: PeerPingSample[] = []
    for (const node of nodes) {
      const peer = this.#peer(node)
      const sample = links.takeSample(node)
      const isDirect = sample !== undefined && !links.isRelayed(node)
      keep(peer.seconds, isDirect && this.#judgeSecond(node, sample))
      peer.isIdleKnown ||= isDirect && !this.isQueued && Number.isFinite(sample.leastMs)
      if (isDirect && peer.isIdleKnown && remote.has(node)) witnesses.push({ idleMs: peer.idleMs, ...sample })
    }
    this.isQueued = isLinkQueued(witnesses, ownLagMs)
  }

  #judgeSecond(node: NodeId, sample: LinkSample): number | boolean {
    const peer = this.#peer(node)
    const isQuiet = sample.bytes < DATA_BYTES_MIN
    // The link's own estimate follows a change of route, but also a queue that never drains.
    const isRenewed = isQuiet && this.#deps.resources.utilization.link < RENEWING_UTILIZATION_MAX
    peer.idleMs = Math.min(isRenewed ? Number.POSITIVE_INFINITY : peer.idleMs, this.#deps.links.roundTripMs(node))
    if (!isQuiet && sample.leastMs - peer.idleMs >= QUEUED_MS) return sample.bytes
    return sample.mostMs - peer.idleMs >= DELAYED_MS && !this.#isOwnLinkDelaying
  }

  #nodesOnOtherHosts(): Set<NodeId> {
    const { rpc, members } = this.#deps
    const nodes = members.registered().map((node) => ({ ...node, locality: parseLocality(node.locality) ?? [] }))
    const self = nodes.find(({ nodeId }) => nodeId === rpc.self)
    return new Set(nodes.filter((node) => self !== undefined && !isSameHost(self, node)).map(({ nodeId }) => nodeId))
  }

  #isLossy(peer: PeerLinkHistory, excusedSecondsThere = peer.excusedSeconds ?? SAMPLES): boolean {
    return peer.delayedSeconds - this.busySeconds - excusedSecondsThere >= BAD_SECONDS_MIN
  }

  /** Starts or extends the hold if most links are bad now, and returns whether they are. */
  #renewFlapping(breaksMin: number): boolean {
    const { clock, logger, storeMonitor } = this.#deps
    if (!this.#hasLostMostLinks(breaksMin)) return false
    if (this.#flappingUntilMs <= clock.now()) logger.warn('links-flapping', { holdMs: storeMonitor.flappingHoldMs })
    this.#flappingUntilMs = clock.now() + storeMonitor.flappingHoldMs
    return true
  }

  /** One bad link could be the fault of either end, so it takes two machines. */
  #hasLostMostLinks(breaksMin: number): boolean {
    const { rpc, members, nodes } = this.#deps
    const others = nodes().filter((node) => members.machineOf(node) !== members.machineOf(rpc.self))
    const isBad = (peer: PeerLinkHistory): boolean => this.#breaksOf(peer).length >= breaksMin || this.#isLossy(peer)
    const lost = this.#countMachines(others.filter((node) => isBad(this.#peer(node))))
    return lost >= 2 && 2 * lost > this.#countMachines(others)
  }

  /** If half of the machines flap, the whole network is bad, and no node is a better leader. */
  #blamed(): NodeId[] {
    const { rpc, clock, nodes } = this.#deps
    const untilMs = (node: NodeId) => (node === rpc.self ? this.#flappingUntilMs : this.#peer(node).flappingUntilMs)
    const flapping = nodes().filter((node) => untilMs(node) > clock.now())
    return flapping.length > 0 && 2 * this.#countMachines(flapping) < this.#countMachines(nodes()) ? flapping : []
  }

  #countMachines(nodes: readonly NodeId[]): number {
    return new Set(nodes.map((node) => this.#deps.members.machineOf(node))).size
  }

  #announce(nodes: readonly NodeId[]): void {
    const { rpc, clock } = this.#deps
    const flappingForMs = Math.max(0, this.#flappingUntilMs - clock.now())
    const request = { flappingForMs, isOverloaded: this.#load().isOverloaded }
    for (const node of nodes.filter((other) => other !== rpc.self)) {
      void rpc.tryCall(node, LINK_HEALTH, request)?.then((excusedSeconds) => {
        if (excusedSeconds !== undefined) this.#peer(node).excusedSeconds = excusedSeconds
      })
    }
  }

  #breaksOf({ breaksAtMs }: PeerLinkHistory): number[] {
    const nowMs = this.#deps.clock.now()
    return breaksAtMs.filter((atMs) => nowMs - atMs < BREAKS_MS)
  }

  #peer(node: NodeId): PeerLinkHistory {
    return this.#peers.getOrInsertComputed(node, () => new PeerLinkHistory())
  }
}

function keep<T>(samples: T[], sample: T): void {
  if (samples.push(sample) > SAMPLES) samples.shift()
}
