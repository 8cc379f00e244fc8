import { assert, type Clock, type NodeId, type RangeId, type Timer } from '@cordillera/base'
import { type Descriptor, type ReplicaDescriptor, SYSTEM_RANGE_ID } from '@cordillera/ranges'
import {
  CLIENT_KEYS_MAX,
  DEFERRED,
  type PeerLinks,
  type RangeReply,
  type RangeRequest,
  type RangeSender,
  REQUEST_GAP_MS,
  type ReplicaTerm,
} from '@cordillera/rpc'

/** The pause before a late node or a missing replica is asked again. No read waits for that. */
export const PROBE_PAUSE_MS = 1_000
/**
 * The most ranges of one request that a client confirms. Each costs it CPU time, and a client with
 * that many gets in flight is more likely to lack that than to wait for the network.
 */
export const CONFIRMED_RANGES_MAX = 16
const NO_RANGES: readonly RangeId[] = []

type OnReply = (reply: RangeReply | undefined) => void

export interface ConfirmingSenderDeps {
  readonly clock: Clock
  readonly links: Pick<PeerLinks, 'isUp' | 'roundTripMs' | 'lagMsOf'>
  readonly send: RangeSender['send']
  descriptorOf(rangeId: RangeId): Descriptor | undefined
  /** A node lacks the replica that the range's cached descriptor lists. */
  onMoved(rangeId: RangeId): void
}

/** A follower's last answer, and the node that was taken for the leader then. */
interface ExpectedTerm extends ReplicaTerm {
  readonly leader: NodeId
}

/** Asks one follower for its term. */
interface Question {
  readonly rangeId: RangeId
  readonly leader: NodeId
  readonly follower: ReplicaDescriptor
  /** Both are undefined if the answer only tells later reads what to expect. */
  readonly expected: ExpectedTerm | undefined
  onAnswer: ((question: Question, isAsExpected: boolean) => void) | undefined
}

/**
 * Sends a client's requests, and confirms the leader while it reads. That saves the round trip in
 * which the leader would ask a follower itself (decision 0015 of `replicas`).
 *
 * A read, or a request for timestamps, names a follower and the term that it reported last time.
 * The client asks that follower again, and passes the leader's reply on only if the answer is the
 * same. Otherwise it sends the request once more without a term, so that the leader runs a round.
 *
 * "Confirming without a round" in `LeaderTimestampOrder` has the proof. The clock only decides whom
 * to ask, and when to stop waiting.
 */
export class ConfirmingSender {
  readonly #deps: ConfirmingSenderDeps
  /** An entry goes when its descriptor leaves the client's cache, which bounds the memory. */
  readonly #expected = new WeakMap<ReplicaDescriptor, ExpectedTerm>()
  /** When a follower whose term is unknown may be asked for it. Infinity until it has answered. */
  readonly #learnAtMs = new WeakMap<ReplicaDescriptor, number>()
  /** A question never joins a request that has left, because the answer may predate its read. */
  readonly #unsent = new Map<NodeId, Question[]>()
  /** The nodes that have failed to answer in time, and when to probe each of them. */
  readonly #avoided = new Map<NodeId, number>()

  constructor(deps: ConfirmingSenderDeps) {
    this.#deps = deps
  }

  /** See `RangeSender.send`. Only a request that writes nothing may be sent twice. */
  send(leader: NodeId, request: RangeRequest, onReply: OnReply): boolean {
    const questions = this.#tryPlan(leader, rangesToConfirm(request))
    if (questions === undefined) return this.#deps.send(leader, request, onReply)
    const { clock, links, send } = this.#deps
    const awaited = new Set(questions.values())
    const confirmed = new Set<RangeId>()
    let unconfirmed: RangeReply | undefined
    let timer: Timer | undefined

    const end = (): void => {
      const reply = unconfirmed
      if (reply === undefined) return
      unconfirmed = undefined
      timer?.cancel()
      for (const { follower } of awaited) this.#avoid(follower.nodeId)
      if (confirmed.size === questions.size) onReply(reply)
      else if (confirmed.size > 0 && request.kind === 'gets' && reply.kind === 'values') {
        // The round of a range that has lost its followers must not hold up the other ranges.
        const values = reply.values.map((value, row) => (confirmed.has(request.rangeIds[row]!) ? value : DEFERRED))
        onReply({ kind: 'values', values })
      } else if (!send(leader, request, onReply)) onReply(undefined)
    }
    const onAnswer: Question['onAnswer'] = (question, isAsExpected) => {
      assert(awaited.delete(question), 'a question is answered once')
      if (isAsExpected) confirmed.add(question.rangeId)
      if (awaited.size === 0) end()
    }
    for (const question of awaited) {
      question.onAnswer = onAnswer
      this.#enqueue(question)
    }
    return send(leader, withTerms(request, questions), (reply) => {
      if (reply === undefined || reply.kind === 'refused') return onReply(reply)
      unconfirmed = reply
      if (awaited.size === 0) return end()
      const tripMs = links.roundTripMs(leader)
      // Timers run before sockets are read, so a busy client takes one more turn to find the answer.
      timer = clock.after(patienceMs(tripMs) - tripMs, () => clock.defer(end))
    })
  }

  /**
   * Returns one question for each range, or undefined if the leader should confirm itself. If even
   * one range needs a round, the whole request waits for it, and questions would gain nothing.
   */
  #tryPlan(leader: NodeId, rangeIds: readonly RangeId[]): Map<RangeId, Question> | undefined {
    // A busy leader shares one round among all its clients, which takes less CPU time in total.
    if (rangeIds.length === 0 || this.#deps.links.lagMsOf(leader) >= REQUEST_GAP_MS) return undefined
    const distinct = new Set<RangeId>()
    for (const rangeId of rangeIds) if (distinct.add(rangeId).size > CONFIRMED_RANGES_MAX) return undefined
    const questions = new Map<RangeId, Question>()
    let isComplete = true
    for (const rangeId of distinct) {
      const follower = this.#chooseFollower(leader, rangeId)
      const expected = follower && this.#expected.get(follower)
      if (follower === undefined) isComplete = false
      else questions.set(rangeId, { rangeId, leader, follower, expected, onAnswer: undefined })
    }
    return isComplete ? questions : undefined
  }

  /**
   * The nearest follower whose term is known, and that is likely to be in time. Asks the others in
   * the background, so that later reads can choose them.
   */
  #chooseFollower(leader: NodeId, rangeId: RangeId): ReplicaDescriptor | undefined {
    const { links, descriptorOf } = this.#deps
    const descriptor = descriptorOf(rangeId)
    if (descriptor === undefined || !isPairAQuorum(descriptor)) return undefined
    const limitMs = patienceMs(links.roundTripMs(leader))
    let nearest: ReplicaDescriptor | undefined
    let nearestMs = limitMs
    for (const follower of descriptor.replicas) {
      const { type, nodeId } = follower
      if (type === 'learner' || nodeId === leader) continue
      const tripMs = links.roundTripMs(nodeId)
      if (tripMs >= nearestMs || !links.isUp(nodeId)) continue
      if (this.#avoided.has(nodeId)) this.#probeIfDue(nodeId, rangeId, limitMs)
      else if (this.#expected.get(follower)?.leader !== leader) this.#learnIfDue(leader, rangeId, follower)
      else {
        nearest = follower
        nearestMs = tripMs
      }
    }
    return nearest
  }

  #learnIfDue(leader: NodeId, rangeId: RangeId, follower: ReplicaDescriptor): void {
    if (this.#deps.clock.now() < (this.#learnAtMs.get(follower) ?? 0)) return
    this.#learnAtMs.set(follower, Number.POSITIVE_INFINITY)
    this.#enqueue({ rangeId, leader, follower, expected: undefined, onAnswer: undefined })
  }

  /** The questions of a turn share one request per node. */
  #enqueue(question: Question): void {
    if (this.#unsent.size === 0) this.#deps.clock.defer(() => this.#flush())
    this.#unsent.getOrInsertComputed(question.follower.nodeId, () => []).push(question)
  }

  #flush(): void {
    const unsent = [...this.#unsent]
    this.#unsent.clear()
    for (const [node, questions] of unsent) {
      while (questions.length > 0) {
        const asked = questions.splice(0, CLIENT_KEYS_MAX)
        const rangeIds = asked.map(({ rangeId }) => rangeId)
        this.#askTerms(node, rangeIds, (answers) => {
          for (let i = 0; i < asked.length; i++) this.#onAnswer(asked[i]!, answers?.[i])
        })
      }
    }
  }

  #askTerms(node: NodeId, rangeIds: RangeId[], onAnswers: (answers?: readonly ReplicaTerm[]) => void): void {
    const rangeId = rangeIds.includes(SYSTEM_RANGE_ID) ? SYSTEM_RANGE_ID : rangeIds[0]!
    const onReply: OnReply = (reply) => onAnswers(reply?.kind === 'terms' ? reply.peers : undefined)
    if (!this.#deps.send(node, { kind: 'terms', rangeId, rangeIds }, onReply)) onAnswers()
  }

  #onAnswer(question: Question, answer: ReplicaTerm | undefined): void {
    const { rangeId, leader, follower, expected } = question
    const isFromFollower = answer?.replicaId === follower.replicaId
    const isAsExpected = isFromFollower && answer.term === expected?.term
    if (!isFromFollower) {
      this.#expected.delete(follower)
      this.#learnAtMs.set(follower, this.#deps.clock.now() + PROBE_PAUSE_MS)
      if (answer === undefined) this.#avoid(follower.nodeId)
      else this.#deps.onMoved(rangeId)
    } else if (!isAsExpected) {
      this.#learnAtMs.delete(follower)
      this.#expected.set(follower, { replicaId: answer.replicaId, term: answer.term, leader })
    }
    question.onAnswer?.(question, isAsExpected)
  }

  #avoid(node: NodeId): void {
    if (!this.#avoided.has(node)) this.#avoided.set(node, this.#deps.clock.now() + PROBE_PAUSE_MS)
  }

  /** A node stays avoided until it answers a probe in time, so it delays reads only once. */
  #probeIfDue(node: NodeId, rangeId: RangeId, limitMs: number): void {
    const { clock } = this.#deps
    const sentAtMs = clock.now()
    if (sentAtMs < this.#avoided.get(node)!) return
    this.#avoided.set(node, Number.POSITIVE_INFINITY)
    this.#askTerms(node, [rangeId], (answers) => {
      this.#avoided.delete(node)
      if (answers === undefined || clock.now() - sentAtMs > limitMs) this.#avoid(node)
    })
  }
}

/**
 * True if any two voters are a quorum, or will be after a joint configuration, which the client may
 * have cached long ago. The leader checks that again, in its own configuration.
 */
function isPairAQuorum({ replicas }: Descriptor): boolean {
  return replicas.filter(({ type }) => type === 'voter' || type === 'incoming').length <= 3
}

/** How long a follower may take if the leader takes `tripMs`. After that, a round is quicker. */
function patienceMs(tripMs: number): number {
  return 2 * tripMs + REQUEST_GAP_MS
}

/**
 * Leaves out background reads, and those that a follower may serve. A mere report to the oracle
 * counts, because the next request for timestamps may wait for its reply.
 */
function rangesToConfirm(request: RangeRequest): readonly RangeId[] {
  switch (request.kind) {
    case 'gets':
      return request.rangeIds
    case 'timestamps':
      return [request.rangeId]
    case 'read':
      return request.keys.length > 0 && !request.byFollower ? [request.rangeId] : NO_RANGES
    case 'scan':
      return request.isBackground || request.byFollower ? NO_RANGES : [request.rangeId]
    default:
      return NO_RANGES
  }
}

function withTerms(request: RangeRequest, questions: ReadonlyMap<RangeId, Question>): RangeRequest {
  const termOf = (rangeId: RangeId): ReplicaTerm => questions.get(rangeId)!.expected!
  if (request.kind === 'gets') return { senderReplicas: request.rangeIds.map(termOf), ...request }
  const senderReplica = termOf(request.rangeId)
  if (request.kind === 'timestamps') return { ...request, replicaId: senderReplica.replicaId, term: senderReplica.term }
  assert(request.kind === 'read' || request.kind === 'scan', 'only a request that writes nothing may be sent twice')
  return { senderReplica, ...request }
}
