import { type Key, type NodeId, notFound, type RangeId, unavailable, waitAtMost } from '@cordillera/base'
import {
  areInOrder,
  countBelow,
  type Descriptor,
  encodeDescriptor,
  gapsBetween,
  isFrozen,
  isNewerDescriptor,
  type Span,
  spanContains,
  spansOverlap,
} from '@cordillera/ranges'
import { isQuorumOf, type KnownDescriptor, newestOf, type Replica } from '@cordillera/replicas'
import { defineRpc, type Infer, type RpcMethod, schema } from '@cordillera/rpc'
import * as v from 'valibot'
import type { NodeContext } from './node-context.js'
import { RangeDescriptorSync } from './range-descriptor-sync.js'

type Lookup<Request> = RpcMethod<Request, Described | null>
type Described = Infer<typeof describedSchema>
const describedSchema = v.object({
  replicaId: schema.replicaId,
  descriptor: schema.descriptor,
  isDamaged: v.boolean(),
  isLeader: v.boolean(),
})

/** Describes the node's active replica. A restart may take it back to an older descriptor. */
const RANGE = defineRpc({
  name: 'range',
  request: schema.id,
  reply: v.nullable(describedSchema),
  encodeReply: (known, protocol) => known && { ...known, descriptor: encodeDescriptor(known.descriptor, protocol) },
})

/** Like {@link RANGE}, but waits for the disk, so that the reply survives a power loss. */
const DURABLE_RANGE = { ...RANGE, name: 'durable-range' }

/** The node's replica that holds a key. */
const HOLDER = { name: 'route', request: v.string(), reply: RANGE.reply, encodeReply: RANGE.encodeReply! }

/** The descriptors in the node's routing cache that overlap any of the spans. */
const CACHED_RANGES = defineRpc({
  name: 'cached-ranges',
  request: v.pipe(
    v.array(schema.span),
    v.check((spans) => areInOrder(spans)),
  ),
  reply: v.array(schema.descriptor),
  encodeReply: (descriptors, protocol) => descriptors.map((one) => encodeDescriptor(one, protocol)),
})

const ABSORBED_BY = defineRpc({ name: 'absorbed', request: schema.id, reply: v.nullish(schema.id) })

/**
 * Requests that miss the same range within this time share a lookup. A retry waits no longer for a
 * new one.
 */
const LOOKUP_INTERVAL_MS = 100
/** After this long, a lookup also asks all other nodes, because one of the range's own may hang. */
const OWN_NODES_MS = 300

/** Locates ranges by asking other nodes, and passes their replies to the router as hints. */
export class RangeFinder {
  readonly changes: RangeDescriptorSync
  readonly #deps: NodeContext
  /** The lookups of the current interval. All keys without a known range share the id 0. */
  readonly #lookups = new Map<RangeId, Promise<void>>()
  #intervalEndsMs = Number.NEGATIVE_INFINITY

  constructor(deps: NodeContext) {
    this.#deps = deps
    this.changes = new RangeDescriptorSync(deps)
    const { rpc, replicas } = deps
    rpc.handle(RANGE, (rangeId) => this.#describeMember(rangeId))
    rpc.handle(DURABLE_RANGE, async (rangeId) => {
      const known = this.#describeMember(rangeId)
      if (known !== null) await replicas.replica(rangeId)!.persistDescriptor()
      return known
    })
    rpc.handle(HOLDER, (key) => this.#describeHolder(key))
    rpc.handle(CACHED_RANGES, (spans) => this.#cachedRanges(spans))
    rpc.handle(ABSORBED_BY, (rangeId) => replicas.registry.mergedInto.get(rangeId))
  }

  /** The nodes that may lead the range, most likely first. Empty if the range is unknown. */
  nodesOf(rangeId: RangeId): NodeId[] {
    const { replicas, router } = this.#deps
    const replica = replicas.replica(rangeId)
    const descriptor = replica?.descriptor ?? router.descriptorOf(rangeId)
    if (descriptor === undefined) return []
    const leaders = [router.leaderOf(rangeId), replica?.nodeOf(replica.core.leader) ?? 0]
    const nodes = new Set([...leaders, ...descriptor.replicas.map(({ nodeId }) => nodeId)])
    nodes.delete(0)
    return [...nodes]
  }

  /** Starts a search for a range that was not at its known location. */
  onLost(rangeId: RangeId): void {
    void this.#lookUpOnce(this.#deps.router.descriptorOf(rangeId))
  }

  /** Updates the router's descriptor for the key, or finds one. Never rejects. */
  lookUp(key: Key): Promise<void> {
    return this.#lookUpOnce(this.#cachedAt(key))
  }

  #lookUpOnce(cached: Descriptor | undefined): Promise<void> {
    const { clock, logger } = this.#deps
    if (clock.now() >= this.#intervalEndsMs) {
      this.#intervalEndsMs = clock.now() + LOOKUP_INTERVAL_MS
      this.#lookups.clear()
    }
    const rangeId = cached?.rangeId ?? 0
    const lookup =
      this.#lookups.get(rangeId) ??
      this.#search(cached).catch((error) => logger.error('range-lookup-failed', { rangeId, error: String(error) }))
    this.#lookups.set(rangeId, lookup)
    return lookup
  }

  async #search(cached: Descriptor | undefined): Promise<void> {
    if (cached === undefined) return this.refresh()
    const asked = this.#callNodes(RANGE, cached.rangeId, this.nodesOf(cached.rangeId))
    const known = (await waitAtMost(this.#deps.clock, OWN_NODES_MS, asked)) ?? []
    // After a split, the range's leader describes only the first part.
    if (!this.#isCurrent(known) || newestOf(known)!.end !== cached.end) await this.refresh()
  }

  /** Updates the router with the descriptors of all replicas on the reachable nodes. */
  async refresh(nodes: Iterable<NodeId> = this.#deps.nodes()): Promise<void> {
    await Promise.all(this.#others(nodes).map((node) => this.changes.fetch(node)))
  }

  /** The newest range on any reachable node that contains the key. */
  findHolder(key: Key): Promise<Descriptor | undefined> {
    return this.#locate(HOLDER, key, this.#cachedAt(key)?.rangeId ?? 0)
  }

  /** The range to the left of a boundary, as far as the reachable nodes know. */
  async findEndingAt(key: Key): Promise<Descriptor | undefined> {
    await this.refresh()
    return this.#deps.router.descriptors().find(({ end }) => end === key)
  }

  /** The local replica's descriptor, or else the newest one on other nodes. */
  async find(rangeId: RangeId): Promise<Descriptor | undefined> {
    return this.#deps.replicas.replica(rangeId)?.descriptor ?? this.newest(rangeId)
  }

  /** True if the node answers that it leads the range. */
  async isLedBy(rangeId: RangeId, node: NodeId): Promise<boolean> {
    return (await this.#deps.rpc.tryCall(node, RANGE, rangeId))?.isLeader === true
  }

  /** The newest descriptor on any reachable node, including this one. */
  async newest(rangeId: RangeId): Promise<Descriptor | undefined> {
    return (await this.#locate(RANGE, rangeId, rangeId)) ?? this.#deps.replicas.replica(rangeId)?.descriptor
  }

  /**
   * Like {@link newest}, but undefined means that the range does not exist. Rejects with
   * `UNAVAILABLE` if it may exist on nodes that do not answer.
   */
  async newestOrAbsent(rangeId: RangeId): Promise<Descriptor | undefined> {
    const range = await this.newest(rangeId)
    if (range !== undefined) return range
    const { rpc, router } = this.#deps
    await this.refresh()
    const cached = router.descriptors()
    // A range that no node answers for may have split since it was cached.
    const mayHideIt = (one: Descriptor): boolean =>
      one.rangeId === rangeId || !one.replicas.some(({ nodeId }) => rpc.canReach(nodeId))
    if (gapsBetween(cached).length === 0 && !cached.some(mayHideIt)) return undefined
    throw unavailable(`no node that answers has range ${rangeId}; it may be on nodes that are down`)
  }

  /** Like {@link newestOrAbsent}, but rejects with `NOT_FOUND` if the range does not exist. */
  async require(rangeId: RangeId): Promise<Descriptor> {
    const range = await this.newestOrAbsent(rangeId)
    if (range === undefined) throw notFound(`there is no range ${rangeId}`)
    return range
  }

  /** The range that this one was merged into, if any node remembers the merge. */
  async absorbedBy(rangeId: RangeId): Promise<RangeId | undefined> {
    const { rpc, nodes } = this.#deps
    const replies = await Promise.all(Array.from(nodes(), (node) => rpc.tryCall(node, ABSORBED_BY, rangeId)))
    return replies.find((by) => typeof by === 'number')
  }

  /**
   * Updates the router with what other nodes know about the spans, which are sorted and disjoint.
   */
  async fetchCached(spans: readonly Span[], nodes: Iterable<NodeId> = this.#deps.nodes()): Promise<void> {
    const { rpc, router } = this.#deps
    const callNode = async (node: NodeId) => router.learn((await rpc.tryCall(node, CACHED_RANGES, spans)) ?? [])
    await Promise.all(this.#others(nodes).map(callNode))
  }

  /** Asks other nodes for descriptors that survive a power loss. Use it before giving up a replica. */
  fetchDurable(rangeId: RangeId, nodes: Iterable<NodeId>): Promise<KnownDescriptor[]> {
    return this.#callNodes(DURABLE_RANGE, rangeId, this.#others(nodes))
  }

  #cachedRanges(spans: readonly Span[]): Descriptor[] {
    const cached = this.#deps.router.descriptors()
    return spans.flatMap((span) => {
      const last = span.end === null ? cached.length : countBelow(cached, span.end)
      return cached.slice(countBelow(cached, span.start), last + 1).filter((one) => spansOverlap(one, span))
    })
  }

  #cachedAt(key: Key): Descriptor | undefined {
    const cached = this.#deps.router.descriptors()
    const descriptor = cached[countBelow(cached, key)]
    return descriptor && spanContains(descriptor, key) ? descriptor : undefined
  }

  #describeHolder(key: Key): Described | null {
    const { replicas } = this.#deps
    const likely = replicas.replica(this.#cachedAt(key)?.rangeId ?? 0)
    if (likely !== undefined && spanContains(likely.descriptor, key)) return this.#describe(likely)
    // The cache lacks a replica that has missed a split or a merge.
    for (const replica of replicas.replicas()) if (spanContains(replica.descriptor, key)) return this.#describe(replica)
    return null
  }

  #describeMember(rangeId: RangeId): Described | null {
    const replica = this.#deps.replicas.replica(rangeId)
    return replica?.isMember ? this.#describe(replica) : null
  }

  #describe({ replicaId, descriptor, state, core }: Replica): Described {
    const isDamaged = this.#deps.replicas.quarantine.damaged.has(state)
    return { replicaId, descriptor, isDamaged, isLeader: core.role === 'leader' }
  }

  /** Asks the nodes of the likely range, and all others only if their replies leave a doubt. */
  async #locate<Request>(call: Lookup<Request>, request: Request, likely: RangeId): Promise<Descriptor | undefined> {
    const near = this.nodesOf(likely)
    const known = await this.#callNodes(call, request, near)
    const far = this.#isCurrent(known) ? [] : [...this.#deps.nodes()].filter((node) => !near.includes(node))
    return newestOf([...known, ...(await this.#callNodes(call, request, far))])
  }

  /**
   * True if a leader and a quorum of its voters have replied, and nothing newer is known. A frozen
   * range does not count, because its replicas may have missed the merge.
   */
  #isCurrent(known: readonly Described[]): boolean {
    return known.some(({ isLeader, descriptor }) => {
      const cached = this.#deps.router.descriptorOf(descriptor.rangeId)
      if (!isLeader || isFrozen(descriptor) || !cached || isNewerDescriptor(cached, descriptor)) return false
      return isQuorumOf(descriptor, (voter) => known.some(({ replicaId }) => replicaId === voter))
    })
  }

  /** The router learns each reply as it arrives, so that a slow node does not delay routing. */
  async #callNodes<Request>(call: Lookup<Request>, request: Request, nodes: readonly NodeId[]): Promise<Described[]> {
    const { rpc, router } = this.#deps
    const asked = nodes.map(async (node) => {
      const reply = await rpc.tryCall(node, call, request)
      if (reply) router.learn([reply.descriptor])
      return reply ?? []
    })
    return (await Promise.all(asked)).flat()
  }

  #others(nodes: Iterable<NodeId>): NodeId[] {
    const { rpc } = this.#deps
    return [...nodes].filter((node) => node !== rpc.self && rpc.canReach(node))
  }
}
