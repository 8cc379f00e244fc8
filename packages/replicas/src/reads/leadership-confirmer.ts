import type { NodeId, ReplicaId, Term } from '@cordillera/base'
import type { RaftGroup } from '@cordillera/raft-core'
import { type Descriptor, SYSTEM_RANGE_ID } from '@cordillera/ranges'
import { REQUEST_GAP_MS, type ReplicaTerm } from '@cordillera/rpc'
import type { MultiRaftCounters, MultiRaftOptions } from '../multi-raft-options.js'

/** Only a sole voter is confirmed by this. */
export const NO_SENDER_REPLICA: ReplicaTerm = { replicaId: 0, term: 0 }

interface Leader {
  readonly core: RaftGroup
  readonly state: { readonly descriptor: Descriptor }
  readonly isClosed: boolean
  wake(): void
  onFailed(error: unknown): void
}

/** One attempt to confirm one leader. */
interface Round {
  readonly leader: Leader
  readonly term: Term
  readonly onEnded: (isConfirmed: boolean) => void
  /** The peers that were in `term` after the confirmed requests were sent. */
  readonly agreeing: ReplicaId[]
  hasAskedAll: boolean
  ageTicks: number
}

interface PeerNode {
  /** When each unanswered request left, oldest first. */
  readonly sentAtMs: number[]
  lastDelayMs: number
}

/**
 * Confirms a store's leaders by the terms of their peers (decision 0015). All rounds of a turn
 * share one request per node, and no group wakes. The proof is in `LeaderTimestampOrder`.
 *
 * A round first asks just enough voters for a quorum. It asks all if one of them fails to confirm,
 * and again at every tick. The clock only decides whom to ask.
 *
 * This is the quorum check of ReadIndex (Raft thesis, 6.4), batched over all ranges. The thesis
 * uses a round of heartbeats in each group instead.
 */
export class LeadershipConfirmer {
  readonly #options: MultiRaftOptions
  readonly #counts: MultiRaftCounters
  readonly #pending = new Set<Round>()
  /** A round never joins a request that has left, because the reply may be older than the round. */
  readonly #unsent = new Map<NodeId, Round[]>()
  readonly #nodes = new Map<NodeId, PeerNode>()

  constructor(options: MultiRaftOptions, counts: MultiRaftCounters) {
    this.#options = options
    this.#counts = counts
  }

  /**
   * Call {@link send} afterwards. A sole voter is confirmed at once. If the leader steps down or
   * closes first, the round ends unconfirmed by the next tick.
   *
   * Returns the milliseconds that the round is likely to take, or Infinity if the links to a quorum
   * are down. `agreeing` lists the peers whose term the caller already knows to be the leader's.
   */
  begin(leader: Leader, onEnded: Round['onEnded'], agreeing: ReplicaId[] = []): number {
    const { core } = leader
    const round: Round = { leader, term: core.term, onEnded, agreeing, hasAskedAll: false, ageTicks: 0 }
    if (core.isConfirmedByAll(round.agreeing, round.term)) {
      onEnded(true)
      return 0
    }
    this.#pending.add(round)
    return this.#askQuorum(round)
  }

  send(): void {
    // A request that cannot be sent adds entries for other nodes, and the loop visits those too.
    for (const [nodeId, rounds] of this.#unsent) {
      this.#unsent.delete(nodeId)
      this.#sendTo(nodeId, rounds)
    }
  }

  onTick(): void {
    for (const round of this.#pending) {
      if (this.#tryEnd(round)) continue
      // Only a leader that is awake steps down without a quorum, and then refuses its reads.
      if (++round.ageTicks >= this.#options.limits.electionTimeoutTicks / 2) round.leader.wake()
      this.#askAll(round)
    }
    this.send()
  }

  /**
   * Among equally fast nodes, the next ids after this node's go first. That spreads the load.
   * Returns the delay of the slowest node that it has asked.
   */
  #askQuorum(round: Round): number {
    const { nodeId: self, clock } = this.#options
    const nowMs = clock.now()
    const asked = [...round.agreeing]
    let slowestMs = 0
    do {
      let best: Descriptor['replicas'][number] | undefined
      let bestRank = Number.POSITIVE_INFINITY
      for (const member of round.leader.state.descriptor.replicas) {
        if (member.type === 'learner' || member.nodeId === self || asked.includes(member.replicaId)) continue
        // Delays count in steps, so that noise does not scatter a turn's rounds over nodes.
        const slowness = Math.floor(this.#delayMsOf(member.nodeId, nowMs) / REQUEST_GAP_MS)
        const rank = slowness + ((member.nodeId - self) >>> 0) / 2 ** 32
        if (rank >= bestRank) continue
        best = member
        bestRank = rank
      }
      if (best === undefined) return Number.POSITIVE_INFINITY
      slowestMs = Math.max(slowestMs, this.#delayMsOf(best.nodeId, nowMs))
      asked.push(best.replicaId)
      this.#ask(best.nodeId, round)
    } while (!round.leader.core.isConfirmedByAll(asked, round.term))
    return slowestMs
  }

  /** How long the node is likely to take for an answer. */
  #delayMsOf(nodeId: NodeId, nowMs: number): number {
    const { links } = this.#options
    if (!links.isUp(nodeId)) return Number.POSITIVE_INFINITY
    const { sentAtMs, lastDelayMs } = this.#nodeOf(nodeId)
    const silentMs = sentAtMs.length === 0 ? 0 : nowMs - sentAtMs[0]!
    return Math.max(lastDelayMs, silentMs, links.roundTripMs?.(nodeId) ?? 0)
  }

  #askAll(round: Round): void {
    round.hasAskedAll = true
    for (const { type, nodeId, replicaId } of round.leader.state.descriptor.replicas) {
      if (type !== 'learner' && nodeId !== this.#options.nodeId && !round.agreeing.includes(replicaId))
        this.#ask(nodeId, round)
    }
  }

  #ask(nodeId: NodeId, round: Round): void {
    const rounds = this.#unsent.get(nodeId)
    if (rounds === undefined) this.#unsent.set(nodeId, [round])
    else rounds.push(round)
  }

  #sendTo(nodeId: NodeId, rounds: readonly Round[]): void {
    const { links, clock } = this.#options
    const node = this.#nodeOf(nodeId)
    const rangeIds = rounds.map(({ leader }) => leader.state.descriptor.rangeId)
    const rangeId = rangeIds.includes(SYSTEM_RANGE_ID) ? SYSTEM_RANGE_ID : rangeIds[0]!
    const isSent = links.sendRequest(nodeId, { kind: 'terms', rangeId, rangeIds }, (reply) => {
      node.lastDelayMs = clock.now() - node.sentAtMs.shift()!
      const peers = reply?.kind === 'terms' ? reply.peers : undefined
      if (peers !== undefined) this.#counts.raftMessagesReceived++
      for (let i = 0; i < rounds.length; i++) this.#onAnswer(rounds[i]!, peers?.[i])
      this.send()
    })
    if (isSent) {
      node.sentAtMs.push(clock.now())
      this.#counts.raftMessagesSent++
    } else for (const round of rounds) this.#onAnswer(round, undefined)
  }

  #onAnswer(round: Round, peer: ReplicaTerm | undefined): void {
    if (!this.#pending.has(round)) return
    const agrees = peer?.term === round.term
    if (agrees) round.agreeing.push(peer.replicaId)
    if (this.#tryEnd(round) || agrees) return
    // The leader was deposed in its sleep. The replies to its heartbeats will tell it so.
    if (peer !== undefined && peer.term > round.term) round.leader.wake()
    if (!round.hasAskedAll) this.#askAll(round)
  }

  #tryEnd(round: Round): boolean {
    const { leader, term, agreeing } = round
    const isLeading = !leader.isClosed && leader.core.role === 'leader' && leader.core.term === term
    if (isLeading && !leader.core.isConfirmedByAll(agreeing, term)) return false
    this.#pending.delete(round)
    try {
      round.onEnded(isLeading)
    } catch (error) {
      leader.onFailed(error)
    }
    return true
  }

  #nodeOf(nodeId: NodeId): PeerNode {
    let node = this.#nodes.get(nodeId)
    if (node === undefined) {
      node = { sentAtMs: [], lastDelayMs: 0 }
      this.#nodes.set(nodeId, node)
    }
    return node
  }
}
