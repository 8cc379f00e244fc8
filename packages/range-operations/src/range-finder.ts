import { type Clock, CordilleraError, type Key, type Logger, type NodeId, type RangeId } from '@cordillera/base'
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
import { type KnownDescriptor, newestOf, type Replicas } from '@cordillera/replicas'
import type { Router } from '@cordillera/router'
import { type Call, type Calls, defineCall, schema } from '@cordillera/rpc'
import type { StateStore } from '@cordillera/storage'
import * as v from 'valibot'

/**
 * Asks other nodes what a range is by now, and answers them: as a replica that takes part has it *durably*, so that what was
 * told stays true when the node that told it loses power.
 *
 * A gateway that does not find a range where it was, or knows of none that has a key, asks everybody who is there; what it learns
 * is a hint like any other.
 */
export interface RangeFinderDeps {
  readonly replicas: Replicas
  readonly state: StateStore
  readonly calls: Calls
  readonly router: Pick<Router, 'descriptors' | 'learn' | 'leaderOf'>
  readonly clock: Clock
  readonly logger: Logger
  /** Every node of the cluster, as far as is known. */
  nodes(): Iterable<NodeId>
}

/** Flushes the node's replica of a range and describes it. Null if no active replica is there. */
export const DURABLE_RANGE = defineCall({
  name: 'range',
  request: schema.id,
  reply: v.nullable(v.object({ replicaId: schema.replicaId, descriptor: schema.descriptor, isDamaged: v.boolean() })),
  encodeReply: (known) => known && { ...known, descriptor: encodeDescriptor(known.descriptor) },
})

/** The node's replica that holds a key. */
const HOLDER = defineCall({
  name: 'route',
  request: v.string(),
  reply: v.nullable(schema.descriptor),
  encodeReply: (descriptor) => descriptor && encodeDescriptor(descriptor),
})

/** The descriptors in the node's routing cache that overlap any of the spans. */
const CACHED_RANGES = defineCall({
  name: 'cached-ranges',
  request: v.pipe(
    v.array(schema.span),
    v.check((spans) => areInOrder(spans)),
  ),
  reply: v.array(schema.descriptor),
  encodeReply: (descriptors) => descriptors.map(encodeDescriptor),
})

const ABSORBED_BY = defineCall({ name: 'absorbed', request: schema.id, reply: v.nullish(schema.id) })

/** How long a range that was looked for is not looked for again. */
const PAUSE_MS = 500
const MISSING_PAUSE_MS = 100

export class RangeFinder {
  readonly #deps: RangeFinderDeps
  readonly #searchedAt = new Map<RangeId, number>()
  #missedAt = Number.NEGATIVE_INFINITY

  constructor(deps: RangeFinderDeps) {
    this.#deps = deps
    const { calls, replicas } = deps
    calls.handle(DURABLE_RANGE, (rangeId) => this.#durableRange(rangeId))
    calls.handle(HOLDER, (key) => this.#holderOf(key) ?? null)
    calls.handle(CACHED_RANGES, (spans) => this.#cachedRanges(spans))
    calls.handle(ABSORBED_BY, (rangeId) => replicas.registry.mergedInto.get(rangeId))
  }

  /** The nodes that may lead the range, most likely first. Empty if the range is unknown. */
  nodesOf(rangeId: RangeId): NodeId[] {
    const { replicas, router } = this.#deps
    const replica = replicas.replica(rangeId)
    const descriptor = replica?.descriptor ?? this.#cached(rangeId)
    if (descriptor === undefined) return []
    const leaders = [router.leaderOf(rangeId), replica?.nodeOf(replica.core.leader) ?? 0]
    const nodes = new Set([...leaders, ...descriptor.replicas.map(({ nodeId }) => nodeId)])
    nodes.delete(0)
    return [...nodes]
  }

  /** Nobody was found who has the range. */
  onLost(rangeId: RangeId): void {
    const { clock, nodes, logger } = this.#deps
    const now = clock.now()
    if (now - (this.#searchedAt.get(rangeId) ?? Number.NEGATIVE_INFINITY) < PAUSE_MS) return
    this.#searchedAt.set(rangeId, now)
    this.#search(rangeId, nodes()).catch((error) => {
      logger.error('range-not-looked-for', { rangeId, error: String(error) })
    })
  }

  /** One that nobody has may be part of another one by now, which has its first key. */
  async #search(rangeId: RangeId, nodes: Iterable<NodeId>): Promise<void> {
    const { replicas, router } = this.#deps
    const here = replicas.replica(rangeId)
    if (here !== undefined) router.learn([here.descriptor])
    if ((await this.ask(rangeId, nodes)).length > 0) return
    const start = this.#cached(rangeId)?.start
    if (start !== undefined) await this.findHolder(start)
  }

  /** The range that has the key, the newest of those that nodes tell of, this one among them. */
  async findHolder(key: Key): Promise<Descriptor | undefined> {
    const here = this.#holderOf(key)
    const reported = await this.#askRoute(key, this.#deps.nodes())
    let newest = here
    for (const one of reported) if (newest === undefined || isNewerDescriptor(one, newest)) newest = one
    if (newest !== undefined) this.#deps.router.learn([newest])
    return newest
  }

  /** Nobody here knows which range has the key: replicas of this node are looked through, then others are asked. */
  onMissing(key: Key): void {
    const { clock, nodes, logger, router } = this.#deps
    const here = this.#holderOf(key)
    if (here !== undefined) {
      router.learn([here])
      return
    }
    const now = clock.now()
    if (now - this.#missedAt < MISSING_PAUSE_MS) return
    this.#missedAt = now
    this.#askRoute(key, nodes()).catch((error) => logger.error('route-not-looked-for', { error: String(error) }))
  }

  /** The range, wherever it is; undefined: nobody who is there has it. */
  async find(rangeId: RangeId): Promise<Descriptor | undefined> {
    const { replicas, nodes } = this.#deps
    return replicas.replica(rangeId)?.descriptor ?? newestOf(await this.ask(rangeId, nodes()))
  }

  /** The newest of what nodes tell of the range, this one among them. */
  async newest(rangeId: RangeId): Promise<Descriptor | undefined> {
    const { replicas, nodes } = this.#deps
    const here = replicas.replica(rangeId)
    const own = here === undefined ? [] : [{ replicaId: here.replicaId, descriptor: here.descriptor }]
    return newestOf([...own, ...(await this.ask(rangeId, nodes()))])
  }

  /** Like {@link newest}, but rejects with `NOT_FOUND` if no node has the range. */
  async require(rangeId: RangeId): Promise<Descriptor> {
    const range = await this.newest(rangeId)
    if (range === undefined) throw new CordilleraError('NOT_FOUND', { detail: `there is no range ${rangeId}` })
    return range
  }

  /** The range that this one has become part of, for good, as far as anybody remembers it; undefined: nobody does. */
  async absorbedBy(rangeId: RangeId): Promise<RangeId | undefined> {
    const { calls, nodes } = this.#deps
    const replies = await Promise.all(Array.from(nodes(), (node) => calls.tryAsk(node, ABSORBED_BY, rangeId)))
    return replies.find((by) => typeof by === 'number')
  }

  /** Teaches the router what other nodes know about the spans, which are sorted and disjoint. */
  survey(spans: readonly Span[]): Promise<void> {
    const { nodes, router } = this.#deps
    return this.#askOthers(nodes(), CACHED_RANGES, spans, (descriptors) => {
      for (const descriptor of descriptors) router.learn([descriptor])
    })
  }

  #cached(rangeId: RangeId): Descriptor | undefined {
    return [...this.#deps.router.descriptors()].find((descriptor) => descriptor.rangeId === rangeId)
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

  async #askRoute(key: Key, nodes: Iterable<NodeId>): Promise<Descriptor[]> {
    const holders: Descriptor[] = []
    await this.#askOthers(nodes, HOLDER, key, (holder) => {
      holders.push(holder)
      this.#deps.router.learn([holder])
    })
    return holders
  }

  async #durableRange(rangeId: RangeId): Promise<Required<KnownDescriptor> | null> {
    const { replicas, state } = this.#deps
    const replica = replicas.replica(rangeId)
    if (replica === undefined || !replica.isMember) return null
    const { replicaId, descriptor } = replica
    if (replica.state.flushedIndex < replica.state.appliedIndex) await state.flush()
    return { replicaId, descriptor, isDamaged: replicas.quarantine.damaged.has(replica.state) }
  }

  /** Asks other nodes for their durable view of the range. The router learns the newest one. */
  async ask(rangeId: RangeId, nodes: Iterable<NodeId>): Promise<KnownDescriptor[]> {
    const known: KnownDescriptor[] = []
    await this.#askOthers(nodes, DURABLE_RANGE, rangeId, (reply) => {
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
