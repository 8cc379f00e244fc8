import { CordilleraError, type Key, type NodeId, type RangeId } from '@cordillera/base'
import {
  areInOrder,
  type Descriptor,
  encodeDescriptor,
  firstEndingAfter,
  isNewerDescriptor,
  type Span,
  spanContains,
  spansOverlap,
} from '@cordillera/ranges'
import { type KnownDescriptor, newestOf } from '@cordillera/replicas'
import { type Call, defineCall, schema } from '@cordillera/rpc'
import * as v from 'valibot'
import type { NodeContext } from './node-context.js'

/** Describes the node's active replica. A restart may take it back to an older descriptor. */
const RANGE = defineCall({
  name: 'range',
  request: schema.id,
  reply: v.nullable(v.object({ replicaId: schema.replicaId, descriptor: schema.descriptor, isDamaged: v.boolean() })),
  encodeReply: (known, protocol) => known && { ...known, descriptor: encodeDescriptor(known.descriptor, protocol) },
})

/** Like {@link RANGE}, but waits for the disk, so that the reply survives a power loss. */
const DURABLE_RANGE = { ...RANGE, name: 'durable-range' }

/** The node's replica that holds a key. */
const HOLDER = defineCall({
  name: 'route',
  request: v.string(),
  reply: v.nullable(schema.descriptor),
  encodeReply: (descriptor, protocol) => descriptor && encodeDescriptor(descriptor, protocol),
})

/** The descriptors in the node's routing cache that overlap any of the spans. */
const CACHED_RANGES = defineCall({
  name: 'cached-ranges',
  request: v.pipe(
    v.array(schema.span),
    v.check((spans) => areInOrder(spans)),
  ),
  reply: v.array(schema.descriptor),
  encodeReply: (descriptors, protocol) => descriptors.map((one) => encodeDescriptor(one, protocol)),
})

const ABSORBED_BY = defineCall({ name: 'absorbed', request: schema.id, reply: v.nullish(schema.id) })

const RANGE_SEARCH_INTERVAL_MS = 500
const KEY_SEARCH_INTERVAL_MS = 100

/** Locates ranges by asking other nodes, and passes their replies to the router as hints. */
export class RangeFinder {
  readonly #deps: NodeContext
  readonly #searchedAt = new Map<RangeId, number>()
  #missedAt = Number.NEGATIVE_INFINITY

  constructor(deps: NodeContext) {
    this.#deps = deps
    const { calls, replicas } = deps
    calls.handle(RANGE, (rangeId) => this.#describe(rangeId))
    calls.handle(DURABLE_RANGE, async (rangeId) => {
      const known = this.#describe(rangeId)
      if (known !== null) await replicas.replica(rangeId)!.persistDescriptor()
      return known
    })
    calls.handle(HOLDER, (key) => this.#holderOf(key) ?? null)
    calls.handle(CACHED_RANGES, (spans) => this.#cachedRanges(spans))
    calls.handle(ABSORBED_BY, (rangeId) => replicas.registry.mergedInto.get(rangeId))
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
    const { clock, nodes, logger } = this.#deps
    const now = clock.now()
    if (now - (this.#searchedAt.get(rangeId) ?? Number.NEGATIVE_INFINITY) < RANGE_SEARCH_INTERVAL_MS) return
    this.#searchedAt.set(rangeId, now)
    this.#search(rangeId, nodes()).catch((error) => {
      logger.error('range-lookup-failed', { rangeId, error: String(error) })
    })
  }

  /** If no node has the range, it may have been merged into the holder of its first key. */
  async #search(rangeId: RangeId, nodes: Iterable<NodeId>): Promise<void> {
    const { replicas, router } = this.#deps
    const here = replicas.replica(rangeId)
    if (here !== undefined) router.learn([here.descriptor])
    if ((await this.#ask(rangeId, nodes)).length > 0) return
    const start = router.descriptorOf(rangeId)?.start
    if (start !== undefined) await this.findHolder(start)
  }

  /** The newest range on any reachable node that contains the key. */
  async findHolder(key: Key): Promise<Descriptor | undefined> {
    const here = this.#holderOf(key)
    const reported = await this.#askForHolders(key, this.#deps.nodes())
    let newest = here
    for (const one of reported) if (newest === undefined || isNewerDescriptor(one, newest)) newest = one
    if (newest !== undefined) this.#deps.router.learn([newest])
    return newest
  }

  /** Starts a search for a key that has no route. */
  onMissing(key: Key): void {
    const { clock, nodes, logger, router } = this.#deps
    const here = this.#holderOf(key)
    if (here !== undefined) {
      router.learn([here])
      return
    }
    const now = clock.now()
    if (now - this.#missedAt < KEY_SEARCH_INTERVAL_MS) return
    this.#missedAt = now
    this.#askForHolders(key, nodes()).catch((error) => logger.error('route-lookup-failed', { error: String(error) }))
  }

  /** The local replica's descriptor, or else the newest one on other nodes. */
  async find(rangeId: RangeId): Promise<Descriptor | undefined> {
    const { replicas, nodes } = this.#deps
    return replicas.replica(rangeId)?.descriptor ?? newestOf(await this.#ask(rangeId, nodes()))
  }

  /** The newest descriptor on any reachable node, including this one. */
  async newest(rangeId: RangeId): Promise<Descriptor | undefined> {
    const { replicas, nodes } = this.#deps
    const here = replicas.replica(rangeId)
    const own = here === undefined ? [] : [{ replicaId: here.replicaId, descriptor: here.descriptor }]
    return newestOf([...own, ...(await this.#ask(rangeId, nodes()))])
  }

  /** Like {@link newest}, but rejects with `NOT_FOUND` if no node has the range. */
  async require(rangeId: RangeId): Promise<Descriptor> {
    const range = await this.newest(rangeId)
    if (range === undefined) throw new CordilleraError('NOT_FOUND', { detail: `there is no range ${rangeId}` })
    return range
  }

  /** The range that this one was merged into, if any node remembers the merge. */
  async absorbedBy(rangeId: RangeId): Promise<RangeId | undefined> {
    const { calls, nodes } = this.#deps
    const replies = await Promise.all(Array.from(nodes(), (node) => calls.tryAsk(node, ABSORBED_BY, rangeId)))
    return replies.find((by) => typeof by === 'number')
  }

  /**
   * Updates the router with what other nodes know about the spans, which are sorted and disjoint.
   */
  survey(spans: readonly Span[], nodes: Iterable<NodeId> = this.#deps.nodes()): Promise<void> {
    const { router } = this.#deps
    return this.#askOthers(nodes, CACHED_RANGES, spans, (descriptors) => {
      for (const descriptor of descriptors) router.learn([descriptor])
    })
  }

  #cachedRanges(spans: readonly Span[]): Descriptor[] {
    return [...this.#deps.router.descriptors()].filter((descriptor) => {
      const span = firstEndingAfter(spans, descriptor)
      return span !== undefined && spansOverlap(span, descriptor)
    })
  }

  #holderOf(key: Key): Descriptor | undefined {
    for (const { descriptor } of this.#deps.replicas.replicas()) if (spanContains(descriptor, key)) return descriptor
    return undefined
  }

  async #askForHolders(key: Key, nodes: Iterable<NodeId>): Promise<Descriptor[]> {
    const holders: Descriptor[] = []
    await this.#askOthers(nodes, HOLDER, key, (holder) => {
      holders.push(holder)
      this.#deps.router.learn([holder])
    })
    return holders
  }

  #describe(rangeId: RangeId): Required<KnownDescriptor> | null {
    const { replicas } = this.#deps
    const replica = replicas.replica(rangeId)
    if (replica === undefined || !replica.isMember) return null
    const { replicaId, descriptor } = replica
    return { replicaId, descriptor, isDamaged: replicas.quarantine.damaged.has(replica.state) }
  }

  /** Asks for the descriptors that survive a power loss. Use it before giving up a replica. */
  askDurable(rangeId: RangeId, nodes: Iterable<NodeId>): Promise<KnownDescriptor[]> {
    return this.#ask(rangeId, nodes, DURABLE_RANGE)
  }

  /** Asks other nodes for their view of the range. The router learns the newest one. */
  async #ask(rangeId: RangeId, nodes: Iterable<NodeId>, call = RANGE): Promise<KnownDescriptor[]> {
    const known: KnownDescriptor[] = []
    await this.#askOthers(nodes, call, rangeId, (reply) => {
      if (reply.descriptor.rangeId === rangeId) known.push(reply)
    })
    const newest = newestOf(known)
    if (newest !== undefined) this.#deps.router.learn([newest])
    return known
  }

  /** Passes on each reply as it arrives, so that a slow node does not delay routing. */
  async #askOthers<Request, Reply>(
    nodes: Iterable<NodeId>,
    call: Call<Request, Reply>,
    request: Request,
    onReply: (reply: NonNullable<Reply>) => void,
  ): Promise<void> {
    const { calls } = this.#deps
    const asked = Array.from(nodes, async (node) => {
      const reply = node === calls.self ? undefined : await calls.tryAsk(node, call, request)
      if (reply) onReply(reply)
    })
    await Promise.all(asked)
  }
}
