import type { CordilleraError, Key, LogIndex, Version } from '@cordillera/base'
import type { RaftGroup } from '@cordillera/raft-core'
import {
  type Intent,
  isFrozen,
  type SeenThrough,
  scanThrough,
  spanContains,
  type VersionedValue,
} from '@cordillera/ranges'
import type {
  Asker,
  IndexRequest,
  OutcomeRequest,
  RangeReply,
  ReadRequest,
  RefusedReply,
  ScanRequest,
} from '@cordillera/rpc'
import { isReadFailure, type ReplicaState, type StateStore } from '@cordillera/storage'
import type { ReplyTo } from '../proposals.js'
import type { ReplicaHost } from '../replica-host.js'
import type { TimestampOrder } from '../timestamp-order.js'
import { FollowerReads } from './follower-reads.js'
import { IntentDecisions, intentsAt, intentsWithin, isChanging, seenThrough } from './lock-decisions.js'
import { type WaitingRead, WaitingReads } from './waiting-reads.js'

/**
 * What is asked of one replica and changes nothing: it waits for the confirmation that somebody leads, here or elsewhere, in a
 * round begun after it arrived, then for the state to have applied as much as that says, and is answered. What the range is
 * may have changed by then: the epoch and the span are looked at last.
 */
export interface ReplicaReadsParts {
  readonly core: RaftGroup
  readonly state: ReplicaState
  readonly store: StateStore
  readonly order: TimestampOrder
  /** Asks the leader, elsewhere; false: nobody is known to lead, or it cannot be reached. */
  askLeader(request: IndexRequest, onReply: (reply: RangeReply | undefined) => void): boolean
  readonly host: Pick<ReplicaHost, 'askTimestamps' | 'askOutcome'>
  /** Stored data cannot be read. Returns the reason for refusing the reader. */
  onUnreadable(error: CordilleraError): RefusedReply['reason']
  /** A read failed because of a defect. */
  onFailed(error: unknown): void
  /** {@link ReplicaReads.ask} is to be called. */
  wake(): void
  refused(reason: RefusedReply['reason']): RefusedReply
  /** `restoring`: the state is being replaced, and is nothing at the moment. */
  phase(): 'serving' | 'restoring' | 'closed'
}

/** Values in one reply to a read; well below the limit of a frame. */
const VALUES_BYTES_MAX = 4 << 20
/** Look-ups at a timestamp that are under way together for one read: their values are in memory before they are counted. */
const LOOK_UPS_MAX = 32
const NOBODY: Asker = { replicaId: 0, term: 0 }

export class ReplicaReads {
  readonly #parts: ReplicaReadsParts
  readonly #waiting = new WaitingReads()
  /** Reads that wait for a new timestamp. */
  readonly #untimed = new Set<ReplyTo>()
  /** Undefined until the first: most replicas never serve any. */
  #byFollower: FollowerReads | undefined

  constructor(parts: ReplicaReadsParts) {
    this.#parts = parts
  }

  /** Not yet answered. */
  get size(): number {
    return this.#waiting.size + this.#untimed.size + (this.#byFollower?.size ?? 0)
  }

  /** Takes a request of a leader; as a follower, a read or scan that may be served by one. */
  add(request: WaitingRead['request'], reply: ReplyTo, decisions?: IntentDecisions): void {
    const { core, order } = this.#parts
    const isFollowed = (request.kind === 'read' || request.kind === 'scan') && core.role !== 'leader'
    if (isFollowed) {
      this.#byFollower ??= this.#followerReads()
      this.#byFollower.add(request, reply, decisions)
    } else {
      if (request.at > 0) order.raiseFloor(request.at)
      const indexMin = request.at > 0 ? core.lastIndex : 0
      this.#waiting.add({ request, reply, indexMin, ...(decisions === undefined ? {} : { decisions }) })
    }
  }

  /**
   * Takes a read of the newest values from a node whose replica confirms, by the term that it was in after the read had come to it,
   * that this one leads: no round is needed. False: it does not, or this one may not know yet what is committed.
   */
  tryAddConfirmed(request: ReadRequest, reply: ReplyTo): boolean {
    const { core, state, phase } = this.#parts
    const { replicaId, term } = request.asker ?? NOBODY
    if (request.at > 0 || phase() !== 'serving' || !core.isConfirmedBy(replicaId, term)) return false
    const read: WaitingRead = { request, reply, indexMin: 0 }
    if (state.appliedIndex >= core.commitIndex) this.#answer(read)
    else this.#waiting.addConfirmed(core.commitIndex, [read])
    return true
  }

  /** Replies `indexed` once a new round has confirmed leadership and `indexMin` is applied. */
  confirm(indexMin: LogIndex, reply: ReplyTo): void {
    const { rangeId } = this.#parts.state.descriptor
    this.#waiting.add({ request: { kind: 'index', rangeId, at: 0 }, reply, indexMin })
  }

  /** Asks for the confirmation of all that has gathered. */
  ask(): void {
    this.#byFollower?.flush()
    if (!this.#waiting.hasGathered) return
    const result = this.#parts.core.requestRead()
    if (result.kind === 'asked') this.#waiting.onAsked(result.readId)
    else this.#refuse(this.#waiting.takeDropped(undefined), 'not-leader')
  }

  onConfirmed(readId: number, index: LogIndex): void {
    this.#waiting.onConfirmed(readId, index)
  }

  onDropped(readId: number): void {
    this.#refuse(this.#waiting.takeDropped(readId), 'not-leader')
  }

  /** Answers what has been confirmed and applied. */
  serve(): void {
    const { state, phase } = this.#parts
    if (phase() !== 'serving') return
    for (;;) {
      const reads = this.#waiting.tryTake(state.appliedIndex)
      if (reads === undefined) return
      for (const read of reads) this.#answer(read)
    }
  }

  /** What somebody else was asked about ends with that answer. */
  refuseAll(reason: RefusedReply['reason']): void {
    this.refuseTimestampWaiters(reason)
    this.#refuse([...this.#waiting.takeAll(), ...(this.#byFollower?.takeGathered() ?? [])], reason)
  }

  /** Refuses the reads that wait for a new timestamp. */
  refuseTimestampWaiters(reason: RefusedReply['reason']): void {
    if (this.#untimed.size === 0) return
    const refusal = this.#parts.refused(reason)
    const replies = [...this.#untimed]
    this.#untimed.clear()
    for (const reply of replies) reply(refusal)
  }

  #followerReads(): FollowerReads {
    const parts = this.#parts
    return new FollowerReads({
      rangeId: () => parts.state.descriptor.rangeId,
      ask: (request, onReply) => parts.askLeader(request, onReply),
      onIndexed: (index, reads) => {
        this.#waiting.addConfirmed(index, reads)
        if (parts.phase() === 'closed') this.refuseAll('closing')
        else this.serve()
      },
      onRefused: (reads) => this.#refuse(reads, 'not-leader'),
    })
  }

  #refuse(reads: readonly WaitingRead[], reason: RefusedReply['reason']): void {
    if (reads.length === 0) return
    const refusal = this.#parts.refused(reason)
    for (const read of reads) read.reply(refusal)
  }

  #answer({ request, reply, decisions }: WaitingRead): void {
    const { state } = this.#parts
    if (request.kind === 'index') reply({ kind: 'indexed', index: state.appliedIndex })
    else {
      const refusal = this.#refusalOf(request)
      if (refusal !== undefined) reply(refusal)
      else if (request.kind === 'outcome') reply(this.#outcomeOf(request))
      else this.#readPast(request, reply, decisions)
    }
  }

  /** The range may have changed since the request came. */
  #refusalOf(request: ReadRequest | ScanRequest | OutcomeRequest): RefusedReply | undefined {
    const { state, store, refused } = this.#parts
    if (request.epochVersion !== state.descriptor.epoch.version) return refused('epoch-mismatch')
    if (isFrozen(state.descriptor)) return refused('merging')
    const isLate = request.kind !== 'outcome' && request.at > 0 && request.at < store.safePoint
    return isLate ? refused('snapshot-expired') : undefined
  }

  #outcomeOf({ transaction }: OutcomeRequest): RangeReply {
    const record = this.#parts.state.dedupTable.transactions.recordOf(transaction)
    return { kind: 'decided', state: record?.state ?? 'absent', version: record?.version ?? 0 }
  }

  /** Serves the read, once it is known what the locks in its way have come to. */
  #readPast(request: ReadRequest | ScanRequest, reply: ReplyTo, earlier: IntentDecisions | undefined): void {
    const { transactions } = this.#parts.state.dedupTable
    if (!transactions.hasIntents) {
      if (request.kind === 'scan') this.#scan(request, reply)
      else if (request.at > 0) void this.#readValuesAt(request, reply)
      else this.#readNewest(request, reply)
      return
    }
    if (earlier === undefined && request.kind === 'read' && request.at === 0) {
      if (isChanging(transactions, request.keys)) this.#decideNow(request, reply)
      else this.#readNewest(request, reply)
      return
    }
    const decisions = earlier ?? new IntentDecisions(request.at)
    const intents =
      request.kind === 'read'
        ? intentsAt(transactions, request.keys, decisions)
        : intentsWithin(transactions, request, decisions)
    const unknown = decisions.unknown(intents)
    if (unknown.length > 0) {
      this.#askDecisions(unknown, request, reply, decisions)
      return
    }
    const seen = seenThrough(intents, decisions)
    if (request.kind === 'scan') this.#scan(request, reply, seen)
    else if (request.at > 0) void this.#readValuesAt(request, reply, seen)
    else this.#readNewest(request, reply, seen)
  }

  /**
   * Transactions that share a key may commit in another order than that of their versions. So what the newest is behind a lock is decided as of a
   * fresh timestamp: what has a lower version than something that was acknowledged before has committed by then, or never does.
   */
  #decideNow(request: ReadRequest, reply: ReplyTo): void {
    this.#atNow(reply, (at) => this.#answer({ request, reply, indexMin: 0, decisions: new IntentDecisions(at) }))
  }

  #askDecisions(
    intents: readonly Intent[],
    request: ReadRequest | ScanRequest,
    reply: ReplyTo,
    decisions: IntentDecisions,
  ): void {
    const { host, refused, phase, wake } = this.#parts
    Promise.all(intents.map((intent) => host.askOutcome(intent, decisions.at))).then(
      (outcomes) => {
        let isStale = false
        for (const [i, outcome] of outcomes.entries())
          isStale = decisions.add(intents[i]!.transaction, outcome) || isStale
        if (phase() !== 'serving') reply(refused(phase() === 'closed' ? 'closing' : 'not-ready'))
        else if (isStale) {
          this.add(request, reply, decisions)
          wake()
        } else this.#answer({ request, reply, indexMin: 0, decisions })
      },
      () => reply(refused('overloaded')),
    )
  }

  /** At least one value; then as many as fit in a reply. The reader asks again for the rest. */
  #readNewest(request: ReadRequest, reply: ReplyTo, seen?: SeenThrough): void {
    const { state, store, refused } = this.#parts
    const values: (VersionedValue | undefined)[] = []
    let bytes = 0
    for (const key of request.keys) {
      if (!spanContains(state.descriptor, key)) {
        reply(refused('epoch-mismatch'))
        return
      }
      let value: ReturnType<StateStore['get']>
      try {
        value = seen?.has(key) ? seen.get(key) : store.get(key)
      } catch (error) {
        this.#onReadFailed(error, reply, values)
        return
      }
      if (value?.expiresAt !== undefined) {
        this.#readNow(request, reply)
        return
      }
      bytes += value?.value.length ?? 0
      if (bytes > VALUES_BYTES_MAX && values.length > 0) break
      values.push(value)
    }
    reply({ kind: 'values', values })
  }

  /** Whether a value that expires is still there depends on the time: the newest is what a fresh timestamp shows. */
  #readNow(request: ReadRequest, reply: ReplyTo): void {
    this.#atNow(reply, (at) => {
      // Nobody has said that it is being read at: so late an answer may find it collected.
      const onRead: ReplyTo = (answer) => {
        if (answer.kind === 'refused' && answer.reason === 'snapshot-expired') this.#readNow(request, reply)
        else reply(answer)
      }
      this.add({ ...request, at }, onRead)
      this.#parts.wake()
    })
  }

  /** Goes on with a fresh timestamp, unless the replica serves nothing any more. */
  #atNow(reply: ReplyTo, goOn: (at: Version) => void): void {
    const { host, refused, phase } = this.#parts
    // Two reads of one caller may have the same callback.
    const waiting: ReplyTo = (refusal) => reply(refusal)
    this.#untimed.add(waiting)
    const grant = (at: Version): void => {
      if (!this.#untimed.delete(waiting)) return
      if (phase() === 'serving') goOn(at)
      else reply(refused(phase() === 'closed' ? 'closing' : 'not-ready'))
    }
    const isAsked = host.askTimestamps({
      claim: () => (this.#untimed.has(waiting) ? { count: 1, grant, release: () => {} } : undefined),
    })
    if (!isAsked) this.refuseTimestampWaiters('no-timestamps')
  }

  /** As {@link #readValues}, at a timestamp. What lies in the past may have to be looked for. */
  async #readValuesAt(request: ReadRequest, reply: ReplyTo, seen?: SeenThrough): Promise<void> {
    const { state, refused, phase } = this.#parts
    const { keys, at } = request
    for (const key of keys) {
      if (spanContains(state.descriptor, key)) continue
      reply(refused('epoch-mismatch'))
      return
    }
    const values: (VersionedValue | undefined)[] = []
    let bytes = 0
    for (let from = 0; from < keys.length && bytes <= VALUES_BYTES_MAX; from += LOOK_UPS_MAX) {
      // The data at a timestamp never changes, unless the range was split or merged. In that case
      // the reader asks again for the rest.
      if (from > 0 && (phase() !== 'serving' || this.#refusalOf(request) !== undefined)) break
      const part = keys.slice(from, from + LOOK_UPS_MAX)
      const found = await Promise.all(part.map((key) => this.#lookUp(key, at, seen)))
      for (const value of found) {
        if (value instanceof FailedRead) {
          this.#onReadFailed(value.error, reply, values)
          return
        }
        bytes += value?.value.length ?? 0
        if (bytes > VALUES_BYTES_MAX && values.length > 0) break
        values.push(value)
      }
    }
    reply({ kind: 'values', values })
  }

  /** Never throws or rejects, because each look-up can fail separately. */
  #lookUp(key: Key, at: Version, seen: SeenThrough | undefined): LookedUp | Promise<LookedUp> {
    if (seen?.has(key)) return seen.get(key)
    try {
      const found = this.#parts.store.getAt(key, at)
      return found instanceof Promise ? found.catch((error) => new FailedRead(error)) : found
    } catch (error) {
      return new FailedRead(error)
    }
  }

  #scan(request: ScanRequest, reply: ReplyTo, seen?: SeenThrough): void {
    const { state, store, refused } = this.#parts
    const { start, end } = state.descriptor
    const inside = request.start >= start && (end === null || (request.end !== null && request.end <= end))
    if (!inside) {
      reply(refused('epoch-mismatch'))
      return
    }
    const scan = (part: Parameters<StateStore['scan']>[0]): ReturnType<StateStore['scan']> => store.scan(part)
    const scanned = seen === undefined || seen.size === 0 ? scan(request) : scanThrough(scan, request, seen)
    scanned.then(
      ({ entries, more }) => reply({ kind: 'scanned', entries, more }),
      (error) => this.#onReadFailed(error, reply),
    )
  }

  /**
   * Answer with the values found so far. The reader asks again for the rest and then gets the
   * error.
   */
  #onReadFailed(error: unknown, reply: ReplyTo, found: readonly (VersionedValue | undefined)[] = []): void {
    const { refused, phase, onUnreadable, onFailed } = this.#parts
    if (phase() === 'closed') reply(refused('closing'))
    else if (found.length > 0) reply({ kind: 'values', values: found })
    else if (isReadFailure(error)) reply(refused(onUnreadable(error)))
    else {
      reply(refused('closing'))
      onFailed(error)
    }
  }
}

class FailedRead {
  constructor(readonly error: unknown) {}
}

type LookedUp = VersionedValue | undefined | FailedRead
