import type { Key } from '@cordillera/base'
import {
  blockEpochVersion,
  decodeWriteBlock,
  isFrozen,
  meetsOnlyClosedIntents,
  OUTCOME_LOCKED,
  SYSTEM_RANGE_ID,
  spanContains,
} from '@cordillera/ranges'
import type { GetsRequest, RangeReply, RangeRequest, RefusedReply, TermsRequest, WriteRequest } from '@cordillera/rpc'
import { answerTimestamps, type LeadershipCheck } from '@cordillera/timestamps'
import { checkProposal } from './check-proposal.js'
import type { ReplicaContext } from './context.js'
import type { PendingBlock, ReplyTo } from './pending-proposals.js'
import type { ReplicaReadHandler } from './reads/replica-read-handler.js'
import type { WriteProposer } from './write-proposer.js'

/** The store itself answers the requests that name many ranges. */
export type ReplicaRequest = Exclude<RangeRequest, GetsRequest | TermsRequest>

/** Sees each accepted request before it takes effect, to sample the load. It must not throw. */
export interface RequestSampler {
  onRequest(request: RangeRequest): void
  /** Sees each key that `MultiRangeGetHandler` has served. */
  onGet(key: Key): void
}

/**
 * Keeps the listing off the path of most reads. A hot range still reaches this many times a second.
 */
const READS_PER_LISTING = 64

/** The request path also measures the load of its replica. */
interface ServingReplica extends ReplicaContext, Omit<LeadershipCheck, 'refused'> {
  readonly isMember: boolean
  readonly counts: { reads: number; writes: number; readBytes: number; writeBytes: number }
  readonly sampler: RequestSampler | undefined
  requestsSinceTick: number
  listAsAwake(): void
}

/** Refuses the requests that a replica cannot serve, and counts and hands on the others. */
export class ReplicaRequestHandler {
  readonly #replica: ServingReplica
  readonly #proposer: WriteProposer
  readonly #reads: ReplicaReadHandler

  constructor(replica: ServingReplica, proposer: WriteProposer, reads: ReplicaReadHandler) {
    this.#replica = replica
    this.#proposer = proposer
    this.#reads = reads
  }

  /** Calls `reply` exactly once, possibly before returning. */
  execute(request: ReplicaRequest, reply: ReplyTo): void {
    try {
      this.#execute(request, reply)
    } catch (error) {
      this.#replica.onRequestFailed(error, reply)
    }
  }

  #execute(request: ReplicaRequest, reply: ReplyTo): void {
    const replica = this.#replica
    const refusal = this.#decideRefusal(request)
    if (refusal !== undefined) {
      reply(replica.refused(refusal))
      return
    }
    if (request.kind === 'read' || (request.kind === 'scan' && !request.isBackground)) noteUserWork(replica)
    replica.sampler?.onRequest(request)
    switch (request.kind) {
      case 'write':
        replica.requestsSinceTick++
        replica.counts.writes += request.count
        replica.counts.writeBytes += request.block.length
        if (replica.shared.reservations.mayConcern(request)) this.#writeUnreserved(request, reply)
        else this.#write(request, reply)
        return
      case 'timestamps':
        answerTimestamps(request, replica, replica.shared.oracle, reply)
        return
      case 'index':
        this.#reads.addIndex(request, reply)
        return
      default:
        if (request.kind === 'read' || request.kind === 'scan')
          this.#countReads(request.kind === 'read' ? request.keys.length : 1)
        if (request.kind === 'read' && request.staleMs !== undefined && request.at === 0)
          this.#reads.addStale(request, request.staleMs, reply)
        else this.#reads.add(request, reply)
    }
  }

  /**
   * Records a get that has arrived at `MultiRangeGetHandler`, so that no later write of its key
   * uses a timestamp from before it. Returns false if the get must be deferred, because this
   * replica cannot serve the key now or a write of the key may already have its timestamp.
   */
  tryBeginGet(key: Key): boolean {
    const replica = this.#replica
    const { descriptor } = replica.state
    if (!replica.isReadyLeader || !replica.isServing || isFrozen(descriptor) || !spanContains(descriptor, key))
      return false
    this.#proposer.onGet(key)
    return !this.#proposer.isWriting(key)
  }

  onGetServed(key: Key, bytes: number): void {
    this.#replica.sampler?.onGet(key)
    this.#replica.counts.readBytes += bytes
    this.#countReads(1)
  }

  /** Reads wake no group, but placement must not wait for a sweep to see a hot range. */
  #countReads(count: number): void {
    const replica = this.#replica
    const isDue = (replica.counts.reads % READS_PER_LISTING) + count >= READS_PER_LISTING
    replica.counts.reads += count
    if (isDue) replica.listAsAwake()
  }

  #writeUnreserved(request: WriteRequest, reply: ReplyTo): void {
    const replica = this.#replica
    const range = {
      epochVersion: replica.state.descriptor.epoch.version,
      transactions: replica.state.metadata.transactions,
      hasUnproposedWrites: !this.#proposer.isEmpty,
    }
    replica.shared.reservations.filter(range, request, reply, (rest, done) => this.#write(rest, done))
  }

  #write(request: WriteRequest, reply: ReplyTo): void {
    const replica = this.#replica
    checkProposal(request)
    // Such a write could get its timestamp before a merge, and take effect after it.
    if (blockEpochVersion(request.block) > replica.state.descriptor.epoch.version) {
      reply(replica.refused('epoch-mismatch'))
      return
    }
    const position = replica.shared.reservations.nextPosition()
    if (this.#meetsOnlyClosedIntents(request)) {
      reply(this.#locked(request, new Array<number>(request.count).fill(OUTCOME_LOCKED), position))
      return
    }
    let isAnswered = false
    const done: ReplyTo = (answer) => {
      isAnswered = true
      const isLocked = answer.kind === 'written' && answer.outcomes.includes(OUTCOME_LOCKED)
      reply(isLocked ? this.#locked(request, answer.outcomes, position) : answer)
    }
    const block: PendingBlock = { block: request.block, count: request.count, reply: done }
    const first = replica.shared.piggybacked.onArrived(request)
    try {
      if (first === 0) this.#proposer.add(block)
      else this.#proposer.addWithTimestamps(block, first)
    } catch (error) {
      // The block may be in the log already. A replica that fails answers only what it has queued.
      replica.onFailed(error)
      if (!isAnswered) reply({ kind: 'unknown' })
    }
  }

  #locked(request: WriteRequest, outcomes: readonly number[], position: number): RangeReply {
    const { state, shared } = this.#replica
    return { kind: 'written', outcomes: shared.reservations.onLocked(state.metadata, request, outcomes, position) }
  }

  /** Blocked writers poll. Answering them here saves a log entry per poll. */
  #meetsOnlyClosedIntents({ block }: WriteRequest): boolean {
    const { transactions } = this.#replica.state.metadata
    return transactions.hasIntents && meetsOnlyClosedIntents(decodeWriteBlock(block), transactions)
  }

  #decideRefusal(request: ReplicaRequest): RefusedReply['reason'] | undefined {
    const replica = this.#replica
    if (replica.isClosed) return 'closing'
    const { descriptor } = replica.state
    const { limits } = replica.shared
    const mayFollow = (request.kind === 'read' || request.kind === 'scan') && request.byFollower
    if (replica.core.role !== 'leader' && !(mayFollow && replica.isMember)) return 'not-leader'
    if (isFrozen(descriptor) && request.kind !== 'index') return 'merging'
    if (request.kind === 'write') {
      return this.#proposer.bytes + request.block.length > limits.pendingBytesMax ? 'overloaded' : undefined
    }
    if (this.#reads.size >= limits.readsMax) return 'overloaded'
    if (request.kind === 'timestamps') return request.rangeId === SYSTEM_RANGE_ID ? undefined : 'not-ready'
    if (request.kind === 'index') return undefined
    return request.epochVersion === descriptor.epoch.version ? undefined : 'epoch-mismatch'
  }
}

/** Tells the store's background work that users are active. The system range does not count. */
export function noteUserWork({ state, shared }: ReplicaContext): void {
  if (state.descriptor.rangeId !== SYSTEM_RANGE_ID) shared.stateStore.background.onUserWork()
}
