import { Deferred, ignoreCoded, type NodeId, type Version, waitAtMost } from '@cordillera/base'
import { joinSpans } from '@cordillera/ranges'
import { unpackAnswers } from '../messages/chunked-replies.js'
import { CHANGES, type ChangeQuery, NO_ANSWER, type QueryAnswer } from '../messages/watch-rpcs.js'
import type { ReplicaSpanIndex } from '../replica-span-index.js'
import type { ChangeQueryHandler } from '../serving/change-query-handler.js'
import type { WatchContext } from '../watch-context.js'
import { IdleRangePoller } from './idle-range-poller.js'
import { RequestBatcher } from './request-batcher.js'
import type { FrontierSubspan, SpanFrontier } from './span-frontier.js'

/** For each node. Waiting queries share a call, which leaves most of a link's calls to others. */
const BATCHER_LIMITS = { callsMax: 8, requestsPerCallMax: 64 }
/**
 * After this long, a round goes on without a node. Its answer still counts when it comes. So one
 * slow node delays the other ranges of a watch only briefly.
 */
const ROUND_MS = 250

export interface PollRound {
  readonly frontier: SpanFrontier
  readonly target: Version
  readonly values: boolean
  /** The most that the frontier should hold for subspans that are ahead. */
  readonly bytesMax: number
}

/** Asks the nodes of the cluster about the subspans of a frontier that are behind. */
export class ChangePoller {
  queries = 0
  changesReceived = 0
  readonly #context: WatchContext
  readonly #handler: ChangeQueryHandler
  readonly #index: ReplicaSpanIndex
  readonly #batchers = new Map<NodeId, RequestBatcher<ChangeQuery, QueryAnswer>>()
  /** The nodes that still owe a frontier an answer. */
  readonly #owing = new WeakMap<SpanFrontier, Set<NodeId>>()
  /** The watched spans that have many ranges. Their rounds begin with an idle-range poll. */
  readonly #wide = new WeakSet<SpanFrontier['spans']>()
  readonly #idlePoller: IdleRangePoller

  constructor(context: WatchContext, handler: ChangeQueryHandler, index: ReplicaSpanIndex) {
    this.#context = context
    this.#handler = handler
    this.#index = index
    this.#idlePoller = new IdleRangePoller(context)
  }

  async poll({ frontier, target, values, bytesMax }: PollRound): Promise<unknown> {
    if (this.#wide.has(frontier.spans))
      frontier.passIdle(await this.#idlePoller.idleSpans(frontier.reached(target), target), target)
    const { clock, rpc, nodes } = this.#context
    const owing = this.#owing.get(frontier) ?? new Set()
    this.#owing.set(frontier, owing)
    const subspans = frontier.behind(target, bytesMax)
    const end = new Deferred<unknown>()
    const askNode = async (node: NodeId): Promise<void> => {
      const asked = subspans.filter(({ leader }) => leader === node || leader === 0)
      if (asked.length === 0 || owing.has(node) || !rpc.canReach(node)) return
      owing.add(node)
      this.queries++
      const answer = (await this.#batcherOf(node).add(queryOf(asked, target, values))) ?? NO_ANSWER
      owing.delete(node)
      this.changesReceived += answer.changes.length
      frontier.add(node, answer, clock.now())
      if (frontier.rangeCount > this.#context.narrowRangesMax) this.#wide.add(frontier.spans)
      if (frontier.reached(target) === target) end.resolve(undefined)
    }
    Promise.all(nodes().map(askNode)).then(end.resolve, end.reject)
    // Unless its leader brings a subspan further, the next round asks all nodes.
    for (const subspan of subspans) subspan.leader = 0
    return waitAtMost(clock, ROUND_MS, end.promise)
  }

  #batcherOf(node: NodeId): RequestBatcher<ChangeQuery, QueryAnswer> {
    if (!this.#batchers.has(node)) {
      const call = (queries: ChangeQuery[]) => this.#call(node, queries).catch(ignoreCoded)
      this.#batchers.set(node, new RequestBatcher(this.#context.clock, BATCHER_LIMITS, call))
    }
    return this.#batchers.get(node)!
  }

  async #call(node: NodeId, queries: readonly ChangeQuery[]): Promise<QueryAnswer[]> {
    const { rpc } = this.#context
    if (node === rpc.self) return this.#handler.answer(queries, [])
    const terms = this.#index
      .within(joinSpans(queries.flatMap(({ spans }) => spans)))
      .map(({ descriptor, replicaId, term }) => [descriptor.rangeId, replicaId, term] as const)
    return unpackAnswers(rpc, node, await rpc.call(node, CHANGES, { queries, terms }))
  }
}

function queryOf(subspans: readonly FrontierSubspan[], through: Version, values: boolean): ChangeQuery {
  const spans = subspans.map(({ start, end, since }) => ({ start, end, since }))
  return { spans, through, values, asksFollowers: subspans.some(({ missing }) => missing !== undefined) }
}
