import { Deferred, ignoreCoded, type NodeId, type Version, waitAtMost } from '@cordillera/base'
import { joinSpans } from '@cordillera/ranges'
import type { ChangeSource } from '../answers/change-source.js'
import type { Frontier, Piece } from '../feeds/frontier.js'
import { unpackAnswers } from '../messages/parcels.js'
import { type Answer, CHANGES, NO_ANSWER, type Question } from '../messages/watch-calls.js'
import type { ReplicaIndex } from '../replica-index.js'
import type { WatchContext } from '../watch-context.js'
import { CallQueue } from './call-queue.js'
import { InventoryTaker } from './inventory-taker.js'

/** For each node. Waiting questions share a call, which leaves most of a link's calls to others. */
const QUEUE_LIMITS = { callsMax: 8, requestsPerCallMax: 64 }
/**
 * After this long, a round goes on without a node. Its answer still counts when it comes. So one
 * slow node delays the other ranges of a watch only briefly.
 */
const ROUND_MS = 250

export interface Round {
  readonly frontier: Frontier
  readonly target: Version
  readonly values: boolean
  /** The most that the frontier should hold for pieces that are ahead. */
  readonly bytesMax: number
}

/** Asks the nodes of the cluster about the pieces of a frontier that are behind. */
export class Questioner {
  questions = 0
  changesReceived = 0
  readonly #context: WatchContext
  readonly #source: ChangeSource
  readonly #index: ReplicaIndex
  readonly #queues = new Map<NodeId, CallQueue<Question, Answer>>()
  /** The nodes that still owe a frontier an answer. */
  readonly #owing = new WeakMap<Frontier, Set<NodeId>>()
  /** The watched spans that have many ranges. Their rounds begin with an inventory. */
  readonly #wide = new WeakSet<Frontier['spans']>()
  readonly #inventory: InventoryTaker

  constructor(context: WatchContext, source: ChangeSource, index: ReplicaIndex) {
    this.#context = context
    this.#source = source
    this.#index = index
    this.#inventory = new InventoryTaker(context)
  }

  async ask({ frontier, target, values, bytesMax }: Round): Promise<unknown> {
    if (this.#wide.has(frontier.spans))
      frontier.passIdle(await this.#inventory.idleSpans(frontier.reached(target), target), target)
    const { clock, rpc, nodes } = this.#context
    const owing = this.#owing.get(frontier) ?? new Set()
    this.#owing.set(frontier, owing)
    const pieces = frontier.behind(target, bytesMax)
    const end = new Deferred<unknown>()
    const askNode = async (node: NodeId): Promise<void> => {
      const asked = pieces.filter(({ leader }) => leader === node || leader === 0)
      if (asked.length === 0 || owing.has(node) || !rpc.canReach(node)) return
      owing.add(node)
      this.questions++
      const answer = (await this.#queueOf(node).ask(questionOf(asked, target, values))) ?? NO_ANSWER
      owing.delete(node)
      this.changesReceived += answer.changes.length
      frontier.add(node, answer, clock.now())
      if (frontier.size > this.#context.narrowRangesMax) this.#wide.add(frontier.spans)
      if (frontier.reached(target) === target) end.resolve(undefined)
    }
    Promise.all(nodes().map(askNode)).then(end.resolve, end.reject)
    // Unless its leader brings a piece further, the next round asks all nodes.
    for (const piece of pieces) piece.leader = 0
    return waitAtMost(clock, ROUND_MS, end.promise)
  }

  #queueOf(node: NodeId): CallQueue<Question, Answer> {
    if (!this.#queues.has(node)) {
      const call = (questions: Question[]) => this.#call(node, questions).catch(ignoreCoded)
      this.#queues.set(node, new CallQueue(this.#context.clock, QUEUE_LIMITS, call))
    }
    return this.#queues.get(node)!
  }

  async #call(node: NodeId, questions: readonly Question[]): Promise<Answer[]> {
    const { rpc } = this.#context
    if (node === rpc.self) return this.#source.answer(questions, [])
    const terms = this.#index
      .within(joinSpans(questions.flatMap(({ spans }) => spans)))
      .map(({ descriptor, replicaId, term }) => [descriptor.rangeId, replicaId, term] as const)
    return unpackAnswers(rpc, node, await rpc.call(node, CHANGES, { questions, terms }))
  }
}

function questionOf(pieces: readonly Piece[], through: Version, values: boolean): Question {
  const spans = pieces.map(({ start, end, since }) => ({ start, end, since }))
  return { spans, through, values, asksFollowers: pieces.some(({ missing }) => missing !== undefined) }
}
