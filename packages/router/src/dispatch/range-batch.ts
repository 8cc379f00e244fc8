import {
  assert,
  type Clock,
  CordilleraError,
  type Done,
  type Key,
  type Logger,
  logInternalError,
  type NodeId,
  type Version,
} from '@cordillera/base'
import {
  bytesOfMutations,
  mayRunAgain,
  needsDiskSpace,
  OUTCOME_FORGOTTEN,
  OUTCOME_LOCKED,
  OUTCOME_RESERVED,
  type OutcomeCode,
  outcomeKind,
  type ScanPlan,
  type TransactionStep,
  type VersionedValue,
  type WriteBlockBuilder,
  type WriteGuard,
} from '@cordillera/ranges'
import type { DecidedReply, OutcomeRequest, RangeRequest, ScannedReply } from '@cordillera/rpc'
import { blameKey } from '../commit/conditions.js'
import type { ContentionMeter } from '../contention-meter.js'
import type { DedupSession } from './dedup-session.js'
import { PendingOperations } from './pending-operations.js'
import type { RangeRoute } from './range-route.js'
import type { Lane, RequestLaneBacklog, UnfinishedRequest } from './request-lane-backlog.js'

export type AnyBatch = WriteRequestBatch | ReadRequestBatch | ScanRequestBatch | TransactionLookupBatch
export type BatchRoute = RangeRoute<AnyBatch>

/** `RequestDispatcher` describes these states. */
type BatchState = 'held' | 'waiting' | 'in-flight' | 'parked' | 'finished'

/** Operations of one kind for one range, which travel as one request. */
abstract class RangeBatch<Item, Result> extends PendingOperations<Item, Result> implements UnfinishedRequest {
  abstract readonly lane: Lane
  /** The epoch in which all keys were in the route's range. The batch is sent in no other. */
  readonly epochVersion: number
  /** The result that accompanies an error. */
  protected abstract readonly absent: Result
  #state: BatchState = 'held'
  #queuedAtMs = 0
  #node: NodeId = 0
  #tenure = 0
  #sentAtMs = 0
  #attempts = 0
  #silences = 0
  #mayBeProposed = false
  #proposedTo: NodeId = 0

  constructor(
    readonly route: BatchRoute,
    readonly id: number,
    logger: Logger,
  ) {
    super(logger)
    this.epochVersion = route.epochVersion
  }

  get state(): BatchState {
    return this.#state
  }

  /** When it first joined a queue. */
  get queuedAtMs(): number {
    return this.#queuedAtMs
  }

  /** The target of the latest attempt, which `tenure` and `sentAtMs` describe too. */
  get node(): NodeId {
    return this.#node
  }

  get tenure(): number {
    return this.#tenure
  }

  get sentAtMs(): number {
    return this.#sentAtMs
  }

  /** Only the reply to the latest attempt counts, and only while the batch is in flight. */
  get attempts(): number {
    return this.#attempts
  }

  /** The attempts that got no reply in time. */
  get silences(): number {
    return this.#silences
  }

  /** An earlier attempt of this write may have been proposed. Once true, it stays true. */
  get mayBeProposed(): boolean {
    return this.#mayBeProposed
  }

  /** The node of the latest such attempt. Later attempts may have gone to nodes that refused it. */
  get proposedTo(): NodeId {
    return this.#proposedTo
  }

  get load(): RequestLaneBacklog {
    return this.route.loadOf(this.lane)
  }

  /** Only the route calls this and {@link onDequeued}, so that the state agrees with its queues. */
  onQueued(clock: Clock): void {
    assert(this.#state !== 'waiting' && this.#state !== 'finished', 'a batch is queued once, and never when finished')
    this.#state = 'waiting'
    if (this.#attempts === 0) this.#queuedAtMs = clock.now()
  }

  onDequeued(): void {
    assert(this.#state === 'waiting', 'a queued batch is waiting')
    this.#state = 'held'
  }

  /** Returns the attempt's number. */
  startAttempt(node: NodeId, nowMs: number): number {
    assert(this.#state === 'held', 'only a batch that was taken from its queue is sent')
    this.#state = 'in-flight'
    this.#node = node
    this.#tenure = this.route.leader.tenure
    this.#sentAtMs = nowMs
    return ++this.#attempts
  }

  onSilence(): void {
    assert(this.#silences < this.#attempts, 'an attempt is given up at most once')
    this.#silences++
  }

  markMayBeProposed(node: NodeId): void {
    assert(this.lane === 'write', 'only writes are proposed')
    this.#mayBeProposed = true
    this.#proposedTo = node
  }

  park(): void {
    assert(this.#state === 'in-flight' && this.live > 0, 'a batch is parked by a reply that leaves work to do')
    this.#state = 'parked'
  }

  /** A batch may be finished already, because one of its callbacks can close the router. */
  finish(): void {
    assert(this.#state !== 'waiting', 'a batch leaves its queue before it finishes')
    this.#state = 'finished'
  }

  /** Keeps a request that nobody waits for in flight until `untilMs`. */
  awaitLateReply(untilMs: number): void {
    assert(this.live === 0, 'the deadline of an unanswered operation is never postponed')
    this.deadlineMinMs = untilMs
  }

  /** Fails the unanswered rows that `isAffected` selects, and returns their number. */
  fail(error: CordilleraError, isAffected: (row: number, deadlineMs: number) => boolean): number {
    return this.takeWhere(isAffected, (_item, _deadlineMs, done) => this.callBack(done, error, this.absent))
  }
}

/** The value of a put, a step of a transaction, or undefined for a delete. */
export type WritePayload = Uint8Array | TransactionStep | undefined

/** An estimate of a command's encoded size without its key and value. */
const COMMAND_OVERHEAD_BYTES = 64
/** Charged for each key of a step, so that a request of 1 MiB stays within `BLOCK_KEYS_MAX`. */
const KEY_OVERHEAD_BYTES = 16

export class WriteRequestBatch extends RangeBatch<Key, Version> {
  readonly kind = 'write'
  readonly lane = 'write'
  sequences: number[] = []
  payloads: WritePayload[] = []
  guards: (WriteGuard | undefined)[] = []
  protected readonly absent = 0
  readonly #dedup: DedupSession
  #chained: Set<number> | undefined = undefined
  #sentAfter: Version | undefined
  #leaderlessMs = 0
  /** When an intent or a reservation last turned it away. */
  #blockedAtMs: number | undefined

  /** `sentAfter` is set only for rerouted writes that may have been proposed. */
  constructor(route: BatchRoute, id: number, logger: Logger, dedup: DedupSession, sentAfter: Version | undefined) {
    super(route, id, logger)
    this.#dedup = dedup
    this.#sentAfter = sentAfter
    if (sentAfter !== undefined) this.markMayBeProposed(0)
  }

  /** See `WriteBlockHeader.sentAfter`. */
  get sentAfter(): Version | undefined {
    return this.#sentAfter
  }

  /** True if any row, answered or not, is a step of a transaction. */
  get hasSteps(): boolean {
    return this.payloads.some(isStep)
  }

  renewSentAfter(): void {
    assert(!this.mayBeProposed, 'sentAfter never changes once a batch may have been proposed')
    this.#sentAfter = this.#dedup.latestSeen
  }

  /** Returns for how long the range has had no known leader, given the time since the last call. */
  trackLeaderlessMs(elapsedMs: number): number {
    this.#leaderlessMs = this.route.leader.settledNode === 0 ? this.#leaderlessMs + elapsedMs : 0
    return this.#leaderlessMs
  }

  /** True if the write must share a request with the row before it. */
  isChained(sequence: number): boolean {
    return this.#chained?.has(sequence) ?? false
  }

  /** Completes the row that {@link add} has begun. */
  addCommand(sequence: number, payload: WritePayload, guard: WriteGuard | undefined, isChained: boolean): void {
    if (isChained) this.#chained = (this.#chained ?? new Set()).add(sequence)
    this.sequences.push(sequence)
    this.payloads.push(payload)
    this.guards.push(guard)
  }

  toRequest(): RangeRequest {
    const { outstanding, latestSeen } = this.#dedup
    const { route, count } = this
    const builder = this.#dedup.builder(this.epochVersion, this.bytes + count * COMMAND_OVERHEAD_BYTES)
    this.#encode(builder, 0, count)
    this.#sentAfter ??= latestSeen
    return { kind: 'write', rangeId: route.rangeId, count, block: builder.take(outstanding.lowest, this.#sentAfter) }
  }

  #encode(builder: WriteBlockBuilder, start: number, end: number): void {
    const { items, sequences, payloads, guards } = this
    for (let row = start; row < end; row++) {
      const payload = payloads[row]
      if (payload === undefined) builder.delete(sequences[row]!, items[row]!, guards[row])
      else if (isStep(payload)) builder.transact(sequences[row]!, items[row]!, payload, guards[row])
      else builder.put(sequences[row]!, items[row]!, payload, guards[row])
    }
  }

  /** Fails the overdue steps that clean up after a decided transaction, and returns their number. */
  failCleanups(error: CordilleraError, nowMs: number): number {
    return this.fail(error, (row, deadlineMs) => {
      const payload = this.payloads[row]
      if (deadlineMs > nowMs || payload === undefined || !isStep(payload)) return false
      return payload.step === 'resolve' || payload.step === 'forget'
    })
  }

  /**
   * Fails the writes whose encoder throws, and returns their number. They cannot have been sent
   * before, because the protocol only rises.
   */
  failUnencodable(): number {
    const before = this.live
    for (let row = 0; row < this.count; row++) {
      try {
        this.#encode(this.#dedup.builder(this.epochVersion, 0), row, row + 1)
      } catch (error) {
        const isCoded = error instanceof CordilleraError
        if (!isCoded) logInternalError(this.logger, error, { rangeId: this.route.rangeId, request: 'write' })
        this.callBack(this.settle(row), isCoded ? error : new CordilleraError('INTERNAL', { cause: error }), 0)
      }
    }
    return before - this.live
  }

  /**
   * Answers each write, or keeps it for a retry. It is kept if it met an intent, or if the range
   * evicted this session and no earlier attempt can have been applied. `lock` and `reserve` steps
   * are always answered, because their coordinator decides how long to wait.
   *
   * An interactive commit that meets a reservation fails at once, because the holder is about to
   * change its keys. It must wait instead if an earlier attempt may have been applied, or if the
   * reserved key may be a counter that it only adds to.
   */
  answerOutcomes(
    outcomes: readonly OutcomeCode[],
    errorOf: (outcome: OutcomeCode, batch: WriteRequestBatch) => CordilleraError,
    contention: ContentionMeter,
  ): void {
    const blockedAtMs = this.#blockedAtMs
    for (let row = 0; row < outcomes.length; row++) {
      const outcome = outcomes[row]!
      const payload = this.payloads[row]
      if (outcome === OUTCOME_RESERVED && !this.mayBeProposed && isInteractive(payload)) {
        const detail = 'another transaction has reserved a key'
        this.callBack(
          this.settle(row),
          new CordilleraError('VERSION_MISMATCH', { detail, details: { reserved: true } }),
          0,
        )
        continue
      }
      const isBlocked = outcome === OUTCOME_LOCKED || outcome === OUTCOME_RESERVED
      const mayRetry = isBlocked || (outcome === OUTCOME_FORGOTTEN && !this.mayBeProposed)
      if (mayRetry && !(isStep(payload) && (payload.step === 'lock' || payload.step === 'reserve'))) {
        if (isBlocked) this.#blockedAtMs = contention.noteWait(this.items[row]!, blockedAtMs)
        continue
      }
      if (outcome <= 0 && outcomeKind(outcome) === 'mismatch' && this.#expectsVersion(row))
        contention.note(this.items[row]!, { conflicts: 1 })
      if (outcome > 0) this.callBack(this.settle(row), undefined, outcome)
      else if (isStep(payload) && 'mutations' in payload)
        this.callBack(this.settle(row), blameKey(errorOf(outcome, this), payload.mutations), 0)
      else this.callBack(this.settle(row), errorOf(outcome, this), 0)
    }
  }

  /** True for a compare-and-set. An interactive transaction counts its conflicts itself. */
  #expectsVersion(row: number): boolean {
    const payload = this.payloads[row]
    const guards =
      isStep(payload) && 'mutations' in payload ? payload.mutations.map(({ guard }) => guard) : [this.guards[row]]
    return guards.some((guard) => Boolean(guard?.ifVersion) && guard?.notAfter === undefined)
  }

  /** The outcome of the last command, unless that is a sum. */
  lastVersionOf(outcomes: readonly OutcomeCode[]): Version {
    const last = this.payloads[outcomes.length - 1]
    return isStep(last) && last.step === 'add' ? 0 : outcomes[outcomes.length - 1]!
  }

  /** Fails the lock steps, and returns their number. */
  failLocks(error: CordilleraError): number {
    return this.fail(error, (row) => {
      const payload = this.payloads[row]
      return isStep(payload) && payload.step === 'lock'
    })
  }

  /** Fails the writes that carry a value, or all writes if none does. Returns their number. */
  failValues(error: CordilleraError): number {
    return this.fail(error, (row) => hasValue(this.payloads[row])) || this.fail(error, () => true)
  }

  override dropAnswered(): void {
    this.sequences = this.unanswered(this.sequences)
    this.payloads = this.unanswered(this.payloads)
    this.guards = this.unanswered(this.guards)
    super.dropAnswered()
  }

  protected override settle(row: number): Done<Version> | undefined {
    const done = super.settle(row)
    if (done !== undefined) this.#dedup.outstanding.onAnswered(this.sequences[row]!)
    return done
  }
}

/** Point reads at the snapshot `at`, or of the latest values if `at` is 0. */
export class ReadRequestBatch extends RangeBatch<Key, VersionedValue | undefined> {
  readonly kind = 'read'
  readonly lane: 'point' | 'large'
  readonly at: Version
  protected readonly absent = undefined

  constructor(route: BatchRoute, id: number, logger: Logger, at: Version, lane: ReadRequestBatch['lane']) {
    super(route, id, logger)
    this.at = at
    this.lane = lane
  }

  toRequest(): RangeRequest {
    const { epochVersion, at } = this
    return { kind: 'read', rangeId: this.route.rangeId, epochVersion, at, byFollower: false, keys: this.items }
  }
}

/** A page and the span that it was read from, or `moved` if the range has changed. */
export type PageResult = { readonly kind: 'page'; readonly span: ScanPlan; readonly page: ScannedReply } | 'moved'

/** A single page of a scan. */
export class ScanRequestBatch extends RangeBatch<ScanPlan, PageResult> {
  readonly kind = 'scan'
  readonly lane = 'bulk'
  readonly at: Version
  protected readonly absent = 'moved'

  constructor(route: BatchRoute, id: number, logger: Logger, at: Version) {
    super(route, id, logger)
    this.at = at
  }

  toRequest(): RangeRequest {
    const { rangeId } = this.route
    return { kind: 'scan', rangeId, epochVersion: this.epochVersion, byFollower: false, ...this.items[0]! }
  }
}

export type OutcomeQuery = Pick<OutcomeRequest, 'transaction' | 'primaryKey' | 'at'>

/** A single lookup of a transaction's record. */
export class TransactionLookupBatch extends RangeBatch<OutcomeQuery, DecidedReply | undefined> {
  readonly kind = 'outcome'
  readonly lane = 'outcome'
  protected readonly absent = undefined

  toRequest(): RangeRequest {
    return { kind: 'outcome', rangeId: this.route.rangeId, epochVersion: this.epochVersion, ...this.items[0]! }
  }
}

export function isStep(payload: WritePayload): payload is TransactionStep {
  return payload !== undefined && !ArrayBuffer.isView(payload)
}

function isInteractive(payload: WritePayload): boolean {
  return isStep(payload) && 'mutations' in payload && mayRunAgain(payload.mutations)
}

export function hasValue(payload: WritePayload): boolean {
  return isStep(payload) ? needsDiskSpace(payload) : payload !== undefined
}

export function payloadBytes(payload: WritePayload): number {
  if (!isStep(payload)) return payload?.length ?? 0
  let bytes = 0
  if (payload.step === 'group' || payload.step === 'lock')
    bytes += KEY_OVERHEAD_BYTES * payload.mutations.length + bytesOfMutations(payload.mutations)
  if (payload.step === 'lock' || payload.step === 'enlist')
    for (const key of payload.secondaryKeys) bytes += KEY_OVERHEAD_BYTES + key.length
  if (payload.step === 'resolve') for (const key of payload.keys) bytes += KEY_OVERHEAD_BYTES + key.length
  if (payload.step === 'reserve')
    for (const { start, end } of payload.spans) bytes += KEY_OVERHEAD_BYTES + start.length + end.length
  return bytes
}
