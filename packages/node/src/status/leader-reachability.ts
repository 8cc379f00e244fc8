import { type Clock, LEADER_HANDOVER_MS, type NodeId, type RangeId, SweepSchedule, waitAtMost } from '@cordillera/base'
import type { RangeFinder } from '@cordillera/range-operations'
import { type Descriptor, gapsBetween, SYSTEM_RANGE_ID } from '@cordillera/ranges'
import type { MultiRaftHost, Replica } from '@cordillera/replicas'
import type { Router } from '@cordillera/router'
import { defineRpc, type PeerLinks, type RpcEndpoint, schema } from '@cordillera/rpc'
import * as v from 'valibot'

export interface LeaderReachabilityDeps {
  readonly nodeId: NodeId
  readonly replicas: Pick<MultiRaftHost, 'replica' | 'awake' | 'storeMonitor'>
  readonly router: Pick<Router, 'descriptors' | 'descriptorOf' | 'leaderOf'>
  readonly clock: Clock
  readonly rpc: RpcEndpoint
  nodes(): readonly NodeId[]
  readonly links: Pick<PeerLinks, 'isUp'>
  readonly finder: Pick<RangeFinder, 'refresh' | 'findHolder'>
}

/** A node that has just started gets this long to find all leaders, before some are enough. */
const STARTUP_MS = 30_000
/** A silent node must not use up the time for a handover. */
const REFRESH_MS = 500

/** The leader of each range: 0 if it is unknown, or if the node has no active replica. */
const LEADERS = defineRpc({ name: 'leaders', request: v.array(schema.id), reply: v.array(schema.count) })
/** The ranges that a node leads, but cannot serve until it has committed an entry of its term. */
const STUCK_RANGES = defineRpc({ name: 'stuck-ranges', request: v.null(), reply: v.array(schema.id) })

/**
 * Tracks whether this node can reach the leader of every range, even without client traffic. A gap
 * in the routing cache counts as one range without a leader.
 *
 * A local replica knows its leader. For other ranges, the last known leader counts while its link
 * is up. Otherwise the node asks a reachable replica for its leader. Reaching that replica proves
 * nothing by itself, because either node may be cut off from the leader.
 *
 * A replica that has moved away may hear of that only seconds later, and has no leader until then.
 * So the node also asks about its leaderless replicas, unless it has just started or lost a peer.
 *
 * Full disks can keep a new leader from committing, and only that leader knows it. So while any disk
 * is short of space, the node asks for such ranges, and counts them as having no leader.
 */
export class LeaderReachability {
  readonly #deps: LeaderReachabilityDeps
  /** The last replies to {@link LEADERS}. */
  readonly #reportedLeaders = new Map<RangeId, NodeId>()
  #stuck: ReadonlySet<RangeId> = new Set()
  #isAskingForStuck = false
  #rounds = 0
  readonly #sweeps = new SweepSchedule()
  #isAsking = false
  /** Until when a missing leader counts as a handover. Undefined while none is missing. */
  #handoverEndsMs: number | undefined = Number.NEGATIVE_INFINITY
  /** The same for {@link isServingSome}. */
  #partialHandoverEndsMs: number | undefined = Number.NEGATIVE_INFINITY
  #startupEndsMs: number

  constructor(deps: LeaderReachabilityDeps) {
    this.#startupEndsMs = deps.clock.now() + STARTUP_MS
    this.#deps = deps
    deps.rpc.handle(LEADERS, (rangeIds) => this.#leadersOf(rangeIds))
    deps.rpc.handle(STUCK_RANGES, () => this.#stuckHere())
  }

  get canReachAllLeaders(): boolean {
    const descriptors = this.#deps.router.descriptors()
    return descriptors.every((descriptor) => this.#isServed(descriptor)) && gapsBetween(descriptors).length === 0
  }

  /**
   * Like {@link canReachAllLeaders}, but overlooks the moment in which a leadership is handed over.
   * All nodes see that moment together, so a balancer would drop them all.
   */
  isServing(): boolean {
    this.#trackHandover()
    return this.#handoverEndsMs === undefined || this.#deps.clock.now() < this.#handoverEndsMs
  }

  /** Like {@link isServing}, but needs only the system range, for timestamps, and one other. */
  isServingSome(): boolean {
    this.#trackHandover()
    const nowMs = this.#deps.clock.now()
    return nowMs >= this.#startupEndsMs && nowMs < (this.#partialHandoverEndsMs ?? Number.POSITIVE_INFINITY)
  }

  /** Includes ranges whose replicas are all down, which no replica is left to report. */
  countUnreachable(): number {
    if (this.isServing()) return 0
    const descriptors = this.#deps.router.descriptors()
    return descriptors.filter((descriptor) => !this.#isServed(descriptor)).length + gapsBetween(descriptors).length
  }

  get isAnyStuck(): boolean {
    return this.#stuck.size > 0
  }

  /** A peer that has gone without announcing it has handed nothing over. */
  onLinkDown(_node: NodeId, isAnnounced: boolean): void {
    if (isAnnounced) return
    this.#handoverEndsMs = Number.NEGATIVE_INFINITY
    this.#partialHandoverEndsMs = Number.NEGATIVE_INFINITY
  }

  #trackHandover(): void {
    const reachesAll = this.canReachAllLeaders
    const endsMs = this.#deps.clock.now() + LEADER_HANDOVER_MS
    if (reachesAll) this.#startupEndsMs = Number.NEGATIVE_INFINITY
    this.#handoverEndsMs = reachesAll ? undefined : (this.#handoverEndsMs ?? endsMs)
    this.#partialHandoverEndsMs =
      reachesAll || this.#canReachSomeLeaders() ? undefined : (this.#partialHandoverEndsMs ?? endsMs)
  }

  #canReachSomeLeaders(): boolean {
    const served = this.#deps.router.descriptors().filter((descriptor) => this.#isServed(descriptor))
    return served.length > 1 && served.some(({ rangeId }) => rangeId === SYSTEM_RANGE_ID)
  }

  onSecond(): void {
    const { router, replicas } = this.#deps
    if (replicas.storeMonitor.isAnyShort || this.#stuck.size > 0) void this.#findStuck()
    const isDue = this.#handoverEndsMs !== undefined || this.#sweeps.isDue(router.descriptors().length)
    if (this.#isAsking || !isDue) return
    this.#trackHandover()
    for (const rangeId of this.#reportedLeaders.keys()) {
      if (router.descriptorOf(rangeId) === undefined) this.#reportedLeaders.delete(rangeId)
    }
    if (this.#planLookups().size === 0 && gapsBetween(router.descriptors()).length === 0) return
    this.#isAsking = true
    void this.#findLeaders().finally(() => {
      this.#isAsking = false
      // Otherwise a series of moves would look like one long handover.
      this.#trackHandover()
    })
  }

  async #findStuck(): Promise<void> {
    if (this.#isAskingForStuck) return
    this.#isAskingForStuck = true
    const { rpc, links, nodes } = this.#deps
    const peers = nodes().filter((node) => node !== rpc.self && links.isUp(node))
    const replies = await Promise.all(peers.map((node) => rpc.tryCall(node, STUCK_RANGES, null)))
    this.#stuck = new Set([...this.#stuckHere(), ...replies.flatMap((rangeIds) => rangeIds ?? [])])
    this.#isAskingForStuck = false
    if (this.#stuck.size > 0) this.#trackHandover()
  }

  #stuckHere(): RangeId[] {
    const stuck = [...this.#deps.replicas.awake()].filter(
      ({ core, isReadyLeader }) => core.role === 'leader' && !isReadyLeader,
    )
    return stuck.map(({ descriptor }) => descriptor.rangeId)
  }

  async #findLeaders(): Promise<void> {
    const { clock, finder, router } = this.#deps
    this.#rounds++
    await waitAtMost(clock, REFRESH_MS, finder.refresh())
    // A recovery can open a gap whose range has not changed, so no refresh would fill it.
    const gaps = gapsBetween(router.descriptors())
    if (gaps.length > 0) void finder.findHolder(gaps[this.#rounds % gaps.length]!.start)
    await Promise.all(Array.from(this.#planLookups(), ([node, rangeIds]) => this.#lookUpLeaders(node, rangeIds)))
  }

  #leadersOf(rangeIds: readonly RangeId[]): NodeId[] {
    return rangeIds.map((rangeId) => {
      const replica = this.#deps.replicas.replica(rangeId)
      return replica?.isMember ? this.#leaderAt(replica) : 0
    })
  }

  #isServed(descriptor: Descriptor): boolean {
    if (this.#stuck.has(descriptor.rangeId)) return false
    const replica = this.#localReplica(descriptor)
    if (replica === undefined) return this.#canReachRemoteLeader(descriptor.rangeId)
    if (this.#deps.rpc.canReach(this.#leaderAt(replica))) return true
    return this.#expectsMoves && this.#deps.links.isUp(this.#reportedLeaders.get(descriptor.rangeId) ?? 0)
  }

  get #expectsMoves(): boolean {
    return this.#handoverEndsMs !== Number.NEGATIVE_INFINITY
  }

  /** Ignores a replica that was removed from its range, because it no longer knows the leader. */
  #localReplica({ rangeId, replicas }: Descriptor): Replica | undefined {
    const isListed = replicas.some(({ nodeId }) => nodeId === this.#deps.nodeId)
    return isListed ? this.#deps.replicas.replica(rangeId) : undefined
  }

  #leaderAt(replica: Replica): NodeId {
    return replica.core.role === 'leader' ? this.#deps.nodeId : replica.nodeOf(replica.core.leader)
  }

  #canReachRemoteLeader(rangeId: RangeId): boolean {
    const { router, links } = this.#deps
    return links.isUp(router.leaderOf(rangeId)) || links.isUp(this.#reportedLeaders.get(rangeId) ?? 0)
  }

  /** Picks a node to ask about each range whose leader is unreachable, or 0 if none is up. */
  #planLookups(): Map<NodeId, RangeId[]> {
    const { rpc, links, router } = this.#deps
    const lookups = new Map<NodeId, RangeId[]>()
    for (const descriptor of router.descriptors()) {
      const { rangeId, replicas } = descriptor
      const local = this.#localReplica(descriptor)
      if (local !== undefined && (!this.#expectsMoves || rpc.canReach(this.#leaderAt(local)))) {
        this.#reportedLeaders.delete(rangeId)
        continue
      }
      if (local === undefined && this.#canReachRemoteLeader(rangeId)) continue
      const up = replicas.filter(({ nodeId }) => links.isUp(nodeId))
      const node = up[this.#rounds % up.length]?.nodeId ?? 0
      lookups.getOrInsertComputed(node, () => []).push(rangeId)
    }
    return lookups
  }

  async #lookUpLeaders(node: NodeId, rangeIds: readonly RangeId[]): Promise<void> {
    const leaders = await this.#deps.rpc.tryCall(node, LEADERS, rangeIds)
    for (const [i, rangeId] of rangeIds.entries()) this.#reportedLeaders.set(rangeId, leaders?.[i] ?? 0)
  }
}
