import {
  type Clock,
  CordilleraError,
  every,
  type Key,
  keyAfter,
  type Logger,
  type Random,
  type RangeId,
  sleep,
  type Version,
} from '@cordillera/base'
import {
  BATCH_LIMITS,
  type Command,
  type Fence,
  firstRefusing,
  type Intent,
  LONE_BATCH_LIMITS,
  type Mutation,
  type ScanPlan,
  type ScanResult,
  type Ticket,
  type TransactionId,
  type TransactionStep,
  WHOLE_BATCH_LIMITS,
  type WriteGuard,
  withFence,
} from '@cordillera/ranges'
import type { DecidedReply } from '@cordillera/rpc'
import type { Admission } from './admission.js'
import type { Done, OutcomeQuery } from './batch.js'
import { moveShortestKeyFirst, partsOf, storedBytesOf } from './batch-parts.js'
import { checkBatch, checkLargeBatch } from './check-batch.js'
import { checkAtSnapshot, explainMismatch, withWriteFirst } from './conditions.js'
import { INTENT_PAUSE_MS, LOOKUP_MS, RETRY_MS } from './limits.js'
import type { Numbering } from './numbering.js'
import { isUnchanged, type Rereader, tryReadKeys } from './read-set.js'
import { lacksMemory, refuseForMemory } from './refusals.js'
import { SpentRecords } from './spent-records.js'
import type { TransactionChange } from './transaction-view.js'

/** A transaction waits between one and two times this long for other intents. */
const INTENT_WAIT_MS = 1_000
/** How long the coordinator tries to clean up before it leaves that to the ranges' leaders. */
const CLEANUP_MS = 2_000
/** A commit carries checks for at most this many keys. A larger read set is read again. */
const CHECKS_MAX = 256

/** While it validates reads, a coordinator shows this often that it is alive. */
const HEARTBEAT_MS = 500

/** Limits the attempts of a write that renews its deadline with each part or reread. */
const TRIES_IN_PARTS_MAX = 8
/** The longest pause after a refusal for lack of memory. */
const MEMORY_PAUSE_MS = 250
/** Replaces {@link CLEANUP_MS} for each part, which may have to wait for a flush. */
const PART_CLEANUP_MS = 10_000

export interface TransactionsDeps {
  readonly clock: Clock
  readonly random: Random
  readonly logger: Logger
  readonly numbering: Numbering
  readonly admission: Pick<Admission, 'tryAdmit' | 'onAnswered'>
  /** True if the node has no peers. */
  isLone(): boolean
  /** Returns 0 if the range is unknown. */
  rangeOf(key: Key): RangeId
  send(command: StepCommand, deadlineMs: number, done: Done<Version>): void
  /** Without it, validation reads each key with a scan, which is much slower. */
  get?(key: Key, at: Version, deadlineMs: number): ReturnType<Rereader['get']>
  scan(plan: ScanPlan, deadlineMs: number): Promise<ScanResult>
  askOutcome(asked: OutcomeQuery, deadlineMs: number, done: Done<DecidedReply | undefined>): void
}

type StepCommand = Extract<Command, { kind: 'transaction' }>

export interface DecidedTransaction {
  readonly transaction: TransactionId
  readonly primaryKey: Key
  readonly secondaryKeys: readonly Key[]
  /** 0 if the transaction was aborted. */
  readonly version: Version
}

interface BegunTransaction extends Omit<DecidedTransaction, 'version'> {
  /** A timestamp issued before the transaction began. */
  readonly begunAfter: Version
  readonly ticket?: Ticket | undefined
}

interface LockingTransaction extends BegunTransaction {
  /** The first expiry among the values that its conditions need. The commit must be below it. */
  readonly expiry: { until: Version }
}

interface LockDeadlines {
  /** Until this time, the step is repeated if other intents block it. */
  readonly waitsUntilMs: number
  readonly deadlineMs: number
}

/** The result of lock steps. */
interface Locked {
  readonly failures: readonly unknown[]
  /** The newest version of the steps. The commit must be above it. */
  readonly lockedAt: Version
}

interface PendingWrite {
  mutations: readonly Mutation[]
  deadlineMs: number
  /** Carries the idempotency key. */
  readonly guard?: WriteGuard | undefined
  /** Goes with the step that fixes the version: `group`, `stage`, or else `commit`. */
  readonly fence?: Fence | undefined
  readonly ticket?: Ticket | undefined
  /** Validates the read set at the commit timestamp, once all intents are written. */
  readonly validateReads?: (at: Version, rereader: Rereader) => Promise<boolean>
  /** The mutations check the read set, so a group needs no `validateReads`. */
  readonly hasChecks?: boolean
  /** True once a long validation has moved the deadline. */
  isProlonged?: boolean
  /** True once other transactions have blocked a lock step. */
  wasBlocked?: boolean
  /** Deadline for finding out the outcome after a lost reply. */
  recoverUntilMs: number
  /** Set for a batch in parts. `cleanup` resolves the intents of its latest attempt. */
  readonly parts?: { readonly timeoutMs: number; cleanup?: Promise<void> }
}

/**
 * Coordinates atomic writes.
 *
 * A write within one range is a single command. Otherwise the coordinator writes an intent to every
 * key, and then commits the transaction's record in the range of the primary key. All changes take
 * effect at that moment, and the intents are resolved in the background. A reader that meets an
 * intent looks up the record. If the coordinator dies, other nodes finish its work with
 * {@link abort} and {@link end}. The proof is in `ranges/decisions/0003-transactions.md`.
 */
export class Transactions {
  /** The sequence numbers of the transactions that write intents or wait for their commit. */
  readonly running = new Set<number>()
  readonly spent: SpentRecords
  readonly #deps: TransactionsDeps
  /** Large batches run one at a time, which bounds the intents of one coordinator. */
  #lastInParts: Promise<unknown> = Promise.resolve()

  constructor(deps: TransactionsDeps) {
    this.#deps = deps
    this.spent = new SpentRecords(deps.clock, deps.rangeOf, (key, step) => {
      this.#send(key, step, deps.clock.now() + CLEANUP_MS).catch((error) =>
        deps.logger.debug('transaction-not-forgotten', { error: String(error) }),
      )
    })
  }

  /**
   * Applies all mutations or none, and resolves to their version. The values must not change until
   * then. The last mutation of a key wins, and earlier ones must not have a condition. Writes with
   * the same `idempotency` and keys count as one operation.
   *
   * VERSION_MISMATCH names the key in `details.storedKey`. A batch that only checks keys writes
   * nothing, and resolves to the snapshot at which its conditions held.
   *
   * With a `fence`, it fails with LOCK_LOST unless that version is below the fence.
   *
   * A large batch is written in parts, and each part gets the time that the deadline allowed.
   *
   * Fails like `Router.put`, or with BAD_REQUEST or BATCH_TOO_LARGE. Every error except
   * OUTCOME_UNKNOWN means that nothing was or will be written.
   */
  async write(
    mutations: readonly Mutation[],
    deadlineMs: number,
    idempotency?: Uint8Array,
    fence?: Fence,
  ): Promise<Version> {
    const guard = idempotency === undefined ? undefined : { idempotency }
    const { scan } = this.#deps
    const ordered = withWriteFirst(mutations)
    if (ordered === undefined) {
      const at = await checkAtSnapshot(checkBatch(mutations), (plan) => scan(plan, deadlineMs))
      if (fence !== undefined && at >= fence.until) throw new CordilleraError('LOCK_LOST')
      return at
    }
    try {
      return await this.#admit({ mutations: ordered, deadlineMs, guard, fence, recoverUntilMs: deadlineMs })
    } catch (error) {
      throw await explainMismatch(
        error,
        () => checkBatch(ordered),
        (plan) => scan(plan, deadlineMs),
      )
    }
  }

  /**
   * Commits an interactive transaction, like {@link write}. Rejects with TRANSACTION_CONFLICT if a
   * written key or the read set has changed since the snapshot. It may overrun the deadline by
   * {@link CLEANUP_MS} to avoid an unknown outcome.
   */
  async commit(
    { at: since, mutations, reads, ticket, fence }: TransactionChange,
    deadlineMs: number,
  ): Promise<Version> {
    const guard = { notAfter: since }
    const writes = mutations.map(
      (mutation): Mutation =>
        'guard' in mutation ? { ...mutation, guard: { ...mutation.guard, ...guard } } : { guard, ...mutation },
    )
    const pending = { mutations: writes, ticket, fence, deadlineMs, recoverUntilMs: deadlineMs + CLEANUP_MS }
    try {
      if (reads.length === 0) return await this.#admit(pending)
      const written = new Set(mutations.map(({ key }) => key))
      const checks = tryReadKeys(reads, CHECKS_MAX)
        ?.filter((key) => !written.has(key))
        .map((key): Mutation => ({ kind: 'check', key, guard }))
      const validateReads = (at: Version, rereader: Rereader): Promise<boolean> =>
        isUnchanged(reads, { since, at }, rereader)
      // Within one range, the write itself can validate the reads.
      if (checks !== undefined && this.#isLocal([...writes, ...checks])) {
        return await this.#admit({ validateReads, hasChecks: true, ...pending, mutations: [...writes, ...checks] })
      }
      return await this.#admit({ validateReads, ...pending })
    } catch (error) {
      throw error instanceof CordilleraError && error.code === 'VERSION_MISMATCH' ? transactionConflict(error) : error
    }
  }

  /** Pauses before a retry. Returns false if the first conflict, at `sinceMs`, is too long ago. */
  async backOff(tries: number, sinceMs: number): Promise<boolean> {
    if (this.#deps.clock.now() - sinceMs >= RETRY_MS) return false
    await this.#pause(tries)
    return true
  }

  /**
   * Reads a transaction's record as of `at`, or rejects with UNAVAILABLE. If the transaction is
   * staged at or below `at`, this waits for the decision. It bypasses admission, because admitted
   * reads depend on it.
   */
  async outcomeOf(
    { transaction, primaryKey }: Pick<Intent, 'transaction' | 'primaryKey'>,
    at: Version,
  ): Promise<DecidedReply> {
    const { clock, askOutcome } = this.#deps
    const deadlineMs = clock.now() + LOOKUP_MS
    for (let tries = 0; ; tries++) {
      const reply = await new Promise<DecidedReply>((resolve, reject) => {
        askOutcome({ transaction, primaryKey, at }, deadlineMs, (error, answer) =>
          answer === undefined ? reject(error) : resolve(answer),
        )
      })
      if (reply.state !== 'staged' || reply.version > at) return reply
      await this.#pause(tries)
    }
  }

  /**
   * Aborts a transaction unless it has committed. Resolves to its commit version, or 0 if aborted.
   * `over` means that the range has forgotten it: it cannot start there, and any remaining intents
   * are uncommitted.
   */
  async abort(
    transaction: TransactionId,
    primaryKey: Key,
    deadlineMs: number,
    begunAfter: Version = 0,
  ): Promise<Version | 'over'> {
    try {
      return await this.#send(primaryKey, { step: 'abort', transaction, begunAfter }, deadlineMs)
    } catch (error) {
      if (!(error instanceof CordilleraError)) throw error
      if (error.code === 'CONFLICT') return 0
      if (error.details?.expired === true) return 'over'
      throw error
    }
  }

  /** Each part of the keys gets the time that the deadline allows. */
  async resolve(decided: DecidedTransaction, keys: readonly Key[], deadlineMs: number): Promise<void> {
    const { clock } = this.#deps
    const timeoutMs = deadlineMs - clock.now()
    for (const part of partsOf(keys, (key) => key.length))
      await this.#resolvePart(decided, part, clock.now() + timeoutMs)
  }

  async #resolvePart(decided: DecidedTransaction, keys: readonly Key[], deadlineMs: number): Promise<void> {
    const { transaction, version } = decided
    const resolved = this.#byRange(keys, (key) => key).map(async (group) => {
      try {
        await this.#send(group[0]!, { step: 'resolve', transaction, version, keys: group }, deadlineMs)
      } catch (error) {
        if (!isScattered(error)) throw error
        await this.#resolvePart(decided, group, deadlineMs)
      }
    })
    await Promise.all(resolved)
  }

  /** Resolves all intents of a decided transaction, and only then deletes its record. */
  async end(decided: DecidedTransaction, deadlineMs: number): Promise<void> {
    const { transaction, primaryKey, secondaryKeys } = decided
    await this.resolve(decided, secondaryKeys, deadlineMs)
    await this.#send(primaryKey, { step: 'forget', transaction }, this.#deps.clock.now() + CLEANUP_MS)
  }

  async #admit(pending: PendingWrite): Promise<Version> {
    const { mutations } = pending
    if (mutations.length === 0) throw new CordilleraError('BAD_REQUEST', { detail: 'the batch is empty' })
    let bytes = 0
    for (const mutation of mutations) bytes += storedBytesOf(mutation)
    const isWhole = mutations.length <= WHOLE_BATCH_LIMITS.operationsMax && bytes <= WHOLE_BATCH_LIMITS.bytesMax
    const refusal = this.#deps.admission.tryAdmit(mutations[0]!.key, Math.min(bytes, WHOLE_BATCH_LIMITS.bytesMax))
    if (refusal !== undefined) throw refusal
    try {
      if (!isWhole) return await this.#writeInParts(pending)
      pending.mutations = checkBatch(mutations)
      return await this.#write(pending)
    } catch (error) {
      throw refuseForMemory(error, mutations) ?? error
    } finally {
      this.#deps.admission.onAnswered(1)
    }
  }

  #writeInParts(pending: PendingWrite): Promise<Version> {
    const { clock, isLone } = this.#deps
    const parts = { timeoutMs: pending.deadlineMs - clock.now() }
    const written = this.#lastInParts.then(async () => {
      const mutations = await checkLargeBatch(pending.mutations, isLone() ? LONE_BATCH_LIMITS : BATCH_LIMITS, clock)
      // An idempotency record stays with the key that the user put first.
      if (pending.guard === undefined) moveShortestKeyFirst(mutations)
      return this.#write(this.#renewDeadline({ ...pending, mutations, parts }))
    })
    this.#lastInParts = written.catch(() => {})
    return written
  }

  #renewDeadline(pending: PendingWrite): PendingWrite {
    pending.deadlineMs = this.#deps.clock.now() + pending.parts!.timeoutMs
    pending.recoverUntilMs = pending.deadlineMs + CLEANUP_MS
    return pending
  }

  async #write(pending: PendingWrite): Promise<Version> {
    const { clock } = this.#deps
    const { mutations, parts, validateReads } = pending
    const mayBeGroup =
      (validateReads === undefined || pending.hasChecks) && (parts === undefined || mutations.length === 1)
    const firstDeadlineMs = pending.deadlineMs
    for (let tries = 0; ; tries++) {
      try {
        const isGroup = mayBeGroup && this.#isLocal(mutations)
        const version = isGroup ? await this.#writeGroup(pending) : await this.#writeDistributed(pending)
        if (version !== 'again') return version
        if (
          clock.now() >= pending.deadlineMs ||
          ((parts !== undefined || pending.isProlonged) && tries >= TRIES_IN_PARTS_MAX)
        )
          throw pending.wasBlocked ? contended() : tooSlow()
      } catch (error) {
        // Other transactions free their memory when they end, so a batch that fits alone waits.
        const mayFitLater = lacksMemory(error) && refuseForMemory(error, mutations) === undefined
        if (!mayFitLater || clock.now() + 2 * MEMORY_PAUSE_MS >= firstDeadlineMs) throw error
        await sleep(clock, 1 + this.#deps.random.below(MEMORY_PAUSE_MS))
      } finally {
        // The intents of a large batch would slow down the caller's next operations.
        if (parts !== undefined) await parts.cleanup
      }
      if (parts !== undefined) this.#renewDeadline(pending)
      await this.#pause(tries)
    }
  }

  #isLocal(mutations: readonly Mutation[]): boolean {
    const { rangeOf } = this.#deps
    const first = rangeOf(mutations[0]!.key)
    return first !== 0 && mutations.every(({ key }) => rangeOf(key) === first)
  }

  /** Writes within one range. `again` means that nothing was written and a retry is safe. */
  async #writeGroup(pending: PendingWrite): Promise<Version | 'again'> {
    const { mutations, deadlineMs, recoverUntilMs, ticket } = pending
    const guard = withFence(pending.guard, pending.fence)
    const { outstanding, session, latestSeen: begunAfter } = this.#deps.numbering
    const { key } = mutations[0]!
    // While this sequence number is outstanding, ranges remember the outcomes of all later ones.
    const hold = outstanding.take()
    const sequence = outstanding.take()
    try {
      return await this.#send(key, withTicket({ step: 'group', mutations }, ticket), deadlineMs, { sequence, guard })
    } catch (error) {
      // An earlier attempt may have been applied, even before a split. The range of the first key
      // either knows the outcome or makes sure that the write never applies.
      const begun = { transaction: { sequence, ...session }, primaryKey: key, secondaryKeys: [], begunAfter }
      if (isScattered(error)) return await this.#recoverOutcome(begun, deadlineMs, unknownAfterSplit(error))
      if (isUnknown(error)) return await this.#recoverOutcome(begun, recoverUntilMs, error)
      throw error
    } finally {
      outstanding.onAnswered(hold)
    }
  }

  async #writeDistributed(pending: PendingWrite): Promise<Version | 'again'> {
    const { outstanding, session, latestSeen: begunAfter } = this.#deps.numbering
    const { mutations, deadlineMs, guard } = pending
    const primaryKey = mutations[0]!.key
    const before = guard === undefined ? undefined : await this.#recall(primaryKey, guard, deadlineMs)
    if (before !== undefined) return before
    // As in `#writeGroup`: ranges must remember the outcomes of the lock steps and the commit.
    const hold = outstanding.take()
    const transaction: TransactionId = { sequence: outstanding.take(), ...session }
    const secondaryKeys = pending.parts === undefined ? mutations.slice(1).map(({ key }) => key) : []
    const expiry = { until: Number.POSITIVE_INFINITY }
    const begun = { transaction, primaryKey, secondaryKeys, begunAfter, ticket: pending.ticket, expiry }
    this.running.add(transaction.sequence)
    try {
      const { failures, lockedAt } =
        pending.parts === undefined ? await this.#lockAll(begun, pending) : await this.#lockInParts(begun, pending)
      if (failures.length === 0) return await this.#commit(begun, pending, lockedAt)
      this.#endLater(pending, begun)
      pending.wasBlocked ||= failures.some(isLocked)
      const final = failures.find((error) => !isRetryable(error))
      if (final !== undefined && guard !== undefined) return await this.#refuseOnce(primaryKey, final, pending)
      if (final !== undefined) throw final
      return 'again'
    } finally {
      this.running.delete(transaction.sequence)
      outstanding.onAnswered(hold)
    }
  }

  async #commit(begun: LockingTransaction, pending: PendingWrite, lockedAt: Version): Promise<Version | 'again'> {
    const { deadlineMs, guard, validateReads } = pending
    const { transaction, primaryKey, expiry } = begun
    const fence = expiry.until < (pending.fence?.until ?? Number.POSITIVE_INFINITY) ? expiry : pending.fence
    try {
      if (validateReads !== undefined) {
        const staged = await this.#send(primaryKey, { step: 'stage', transaction, lockedAt }, deadlineMs, {
          guard: withFence(undefined, fence),
        })
        if (!(await this.#whileStaged(begun, pending, (rereader) => validateReads(staged - 1, rereader))))
          throw transactionConflict(undefined)
      }
      const version = await this.#send(primaryKey, { step: 'commit', transaction, lockedAt }, pending.deadlineMs, {
        guard: withFence(guard, fence),
      })
      // With an idempotency key, the version may belong to an earlier transaction.
      this.#endLater(pending, guard === undefined ? { version, ...begun } : begun)
      return version
    } catch (error) {
      if (isUnknown(error)) {
        const settled = await this.#recoverOutcome(begun, pending.recoverUntilMs, error)
        this.#endLater(pending, { version: settled === 'again' ? 0 : settled, ...begun })
        return settled
      }
      this.#endLater(pending, begun)
      // Another node considered the transaction abandoned and aborted it.
      if (error instanceof CordilleraError && error.code === 'CONFLICT') return 'again'
      // A value has expired since it was locked. The next attempt reports the failed condition.
      if (error instanceof CordilleraError && error.code === 'LOCK_LOST' && fence === expiry) return 'again'
      throw error
    }
  }

  /**
   * Runs the validation, and repeats the `stage` step as a heartbeat meanwhile. Each read gets the
   * time that was left for the first, so that a read set of any size can commit.
   */
  async #whileStaged(
    { transaction, primaryKey }: BegunTransaction,
    pending: PendingWrite,
    validate: (rereader: Rereader) => Promise<boolean>,
  ): Promise<boolean> {
    const { clock, get, scan } = this.#deps
    let aborted: CordilleraError | undefined
    const heartbeat = every(clock, HEARTBEAT_MS, () => {
      this.#send(primaryKey, { step: 'stage', transaction }, clock.now() + CLEANUP_MS).catch((error) => {
        // A lost heartbeat does no harm, because the commit fails if the record was aborted.
        if (error instanceof CordilleraError && error.code === 'CONFLICT') aborted = error
      })
    })
    let renewedAtMs = clock.now()
    const nextDeadline = (): number => {
      if (aborted !== undefined) throw aborted
      const elapsedMs = clock.now() - renewedAtMs
      if (elapsedMs >= HEARTBEAT_MS) {
        renewedAtMs += elapsedMs
        pending.deadlineMs += elapsedMs
        pending.recoverUntilMs += elapsedMs
        pending.isProlonged = true
      }
      return pending.deadlineMs
    }
    try {
      const isValid = await validate({
        get: async (key, at) => {
          if (get !== undefined) return get(key, at, nextDeadline())
          const plan = { start: key, end: keyAfter(key), reverse: false, limit: 1, bytesMax: 1, values: false, at }
          return (await scan(plan, nextDeadline())).entries[0]
        },
        scan: async (plan) => scan(plan, nextDeadline()),
      })
      if (isValid) nextDeadline()
      return isValid
    } finally {
      heartbeat.cancel()
    }
  }

  /**
   * Stores a failed condition as the outcome of an idempotency key, and throws it. If another
   * attempt stored its outcome first, that one counts: its writes may be why the condition failed.
   */
  async #refuseOnce(primaryKey: Key, refusal: unknown, pending: PendingWrite): Promise<Version> {
    if (!(refusal instanceof CordilleraError) || refusal.code !== 'VERSION_MISMATCH') throw refusal
    const { mutations, guard, deadlineMs } = pending
    const { storedKey, version } = refusal.details as { storedKey?: Key; version?: Version }
    const position = mutations.findIndex(({ key }) => key === storedKey)
    // A repeat must blame the same key, so the outcome refers to the whole batch, as a group's does.
    const isClear = position < 0 || (version !== undefined && firstRefusing(mutations, version) === position)
    const mismatch = isClear ? { version: version ?? 0 } : { position }
    return this.#send(primaryKey, { step: 'recall', mismatch }, deadlineMs, { guard })
  }

  /** Finds out the outcome after a lost reply, or throws `unknown`. */
  async #recoverOutcome(
    { transaction, primaryKey, begunAfter }: BegunTransaction,
    untilMs: number,
    unknown: unknown,
  ): Promise<Version | 'again'> {
    const known = await this.abort(transaction, primaryKey, untilMs, begunAfter).catch(() => 'over' as const)
    if (known === 'over') throw unknown
    return known > 0 ? known : 'again'
  }

  /**
   * Writes the intents, with one command per range. The first try goes to all ranges in parallel
   * and does not wait for other intents. Once those have blocked it, later tries wait, and visit
   * the ranges in key order so that they cannot deadlock. A slow range may take until the deadline.
   */
  async #lockAll(begun: LockingTransaction, { mutations, deadlineMs, wasBlocked }: PendingWrite): Promise<Locked> {
    const { clock, random } = this.#deps
    const isOrdered = wasBlocked === true
    const waitsUntilMs = isOrdered ? clock.now() + INTENT_WAIT_MS + random.below(INTENT_WAIT_MS) : 0
    const until = { waitsUntilMs, deadlineMs }
    const groups = this.#byRange(mutations, ({ key }) => key)
    if (!isOrdered) return settleLocks(groups.map((group) => this.#lockGroup(begun, group, until)))
    const lowest = (group: readonly Mutation[]): Key =>
      group.reduce((low, { key }) => (key < low ? key : low), group[0]!.key)
    let lockedAt = 0
    for (const group of groups.sort((a, b) => (lowest(a) < lowest(b) ? -1 : 1))) {
      try {
        lockedAt = Math.max(lockedAt, await this.#lockGroup(begun, group, until))
      } catch (error) {
        return { failures: [error], lockedAt }
      }
    }
    return { failures: [], lockedAt }
  }

  /**
   * Like {@link #lockAll}, but part by part. The first part creates the record, and the others
   * add their keys to it and to `begun`. See `ranges/decisions/0005-large-batches.md`.
   */
  async #lockInParts(begun: LockingTransaction & { secondaryKeys: Key[] }, pending: PendingWrite): Promise<Locked> {
    const { clock, random } = this.#deps
    const { transaction, primaryKey } = begun
    let lockedAt = 0
    for (const part of partsOf(pending.mutations, storedBytesOf)) {
      const { deadlineMs } = pending
      const isFirst = part[0]!.key === primaryKey
      const secondaryKeys = part.slice(isFirst ? 1 : 0).map(({ key }) => key)
      begun.secondaryKeys.push(...secondaryKeys)
      // In a deadlock, a small transaction gives up first, because its retry costs less.
      const until = { waitsUntilMs: clock.now() + 2 * INTENT_WAIT_MS + random.below(INTENT_WAIT_MS), deadlineMs }
      const groups = this.#byRange(part, ({ key }) => key)
      const steps = groups.map((group) => this.#lockGroup({ ...begun, secondaryKeys }, group, until))
      if (!isFirst) steps.push(this.#send(primaryKey, { step: 'enlist', transaction, secondaryKeys }, deadlineMs))
      const locked = await settleLocks(steps)
      if (locked.failures.length > 0) return locked
      lockedAt = Math.max(lockedAt, locked.lockedAt)
      this.#renewDeadline(pending)
    }
    return { failures: [], lockedAt }
  }

  #lockGroup(begun: LockingTransaction, mutations: readonly Mutation[], until: LockDeadlines): Promise<Version> {
    const { transaction, primaryKey, begunAfter } = begun
    const hasPrimaryKey = mutations.some(({ key }) => key === primaryKey)
    const secondaryKeys = hasPrimaryKey ? begun.secondaryKeys : []
    const step = withTicket(
      { step: 'lock', transaction, begunAfter, primaryKey, mutations, secondaryKeys },
      begun.ticket,
    )
    if (hasPrimaryKey) return this.#lock(primaryKey, step, transaction.sequence, until, begun.expiry)
    return this.#lock(mutations[0]!.key, step, undefined, until, begun.expiry)
  }

  /**
   * Retries a lock step while other intents block it. The dedup table does not record a blocked
   * attempt, so all attempts share one sequence number. Otherwise a delayed copy could write
   * intents after the transaction has ended.
   */
  async #lock(
    key: Key,
    step: TransactionStep,
    reserved: number | undefined,
    until: LockDeadlines,
    expiry: LockingTransaction['expiry'],
  ): Promise<Version> {
    const { clock, numbering } = this.#deps
    const sequence = reserved ?? numbering.outstanding.take()
    this.spent.sendWith(key)
    for (;;) {
      try {
        const guard = Number.isFinite(expiry.until) ? { before: expiry.until } : undefined
        return await this.#send(key, step, until.deadlineMs, { sequence, guard })
      } catch (error) {
        const expiresAt = error instanceof CordilleraError ? error.details?.expiresAt : undefined
        if (typeof expiresAt === 'number') {
          expiry.until = Math.min(expiry.until, expiresAt)
          continue
        }
        if (!isLocked(error) || clock.now() >= until.waitsUntilMs) throw error
        await this.#pause(0)
      }
    }
  }

  #byRange<Item>(items: readonly Item[], keyOf: (item: Item) => Key): Item[][] {
    const groups = new Map<RangeId, Item[]>()
    for (const item of items) {
      const rangeId = this.#deps.rangeOf(keyOf(item))
      const group = groups.get(rangeId)
      if (group === undefined) groups.set(rangeId, [item])
      else group.push(item)
    }
    return [...groups.values()]
  }

  /** Returns the version of an earlier write with the same idempotency key, if any. */
  async #recall(primaryKey: Key, guard: WriteGuard, deadlineMs: number): Promise<Version | undefined> {
    try {
      return await this.#send(primaryKey, { step: 'recall' }, deadlineMs, { guard })
    } catch (error) {
      if (error instanceof CordilleraError && error.code === 'CONFLICT') return undefined
      throw error
    }
  }

  /** Cleans up in the background. If this fails, the ranges' leaders finish the job later. */
  #endLater({ parts }: PendingWrite, begun: BegunTransaction & { readonly version?: Version }): void {
    const { clock, logger } = this.#deps
    const deadlineMs = clock.now() + (parts === undefined ? CLEANUP_MS : PART_CLEANUP_MS)
    const { transaction, primaryKey, secondaryKeys, begunAfter, version } = begun
    const decided =
      version === undefined ? this.abort(transaction, primaryKey, deadlineMs, begunAfter) : Promise.resolve(version)
    const cleanup = decided
      .then(async (known) => {
        const ended = { transaction, primaryKey, secondaryKeys, version: known === 'over' ? 0 : known }
        // The record of a large batch takes memory that the next one may need.
        if (parts !== undefined) return this.end(ended, deadlineMs)
        await this.resolve(ended, secondaryKeys, deadlineMs)
        this.spent.add(ended)
      })
      .catch((error) => logger.debug('transaction-not-resolved', { error: String(error) }))
    if (parts !== undefined) parts.cleanup = cleanup
  }

  #send(
    key: Key,
    step: TransactionStep,
    deadlineMs: number,
    options: { readonly sequence?: number; readonly guard?: WriteGuard | undefined } = {},
  ): Promise<Version> {
    const { send, numbering } = this.#deps
    const { sequence = numbering.outstanding.take(), guard } = options
    const command: StepCommand = { kind: 'transaction', sequence, key, step, ...(guard === undefined ? {} : { guard }) }
    return new Promise((resolve, reject) => {
      send(command, deadlineMs, (error, version) => (error === undefined ? resolve(version) : reject(error)))
    })
  }

  #pause(tries: number): Promise<void> {
    const { clock, random } = this.#deps
    const pauseMaxMs = INTENT_PAUSE_MS * 2 ** Math.min(tries, 5)
    return new Promise((resolve) => clock.after(1 + random.below(pauseMaxMs), resolve))
  }
}

function withTicket(step: Extract<TransactionStep, { mutations: unknown }>, ticket?: Ticket): TransactionStep {
  return ticket === undefined ? step : { ticket, ...step }
}

function isUnknown(error: unknown): boolean {
  return error instanceof CordilleraError && error.code === 'OUTCOME_UNKNOWN'
}

function transactionConflict(cause: unknown): CordilleraError {
  const detail = 'another write changed a key that this transaction uses; nothing was written. Run it again'
  return new CordilleraError('TRANSACTION_CONFLICT', { detail, cause })
}

function isScattered(error: unknown): boolean {
  return error instanceof CordilleraError && error.details?.scattered === true
}

function isLocked(error: unknown): boolean {
  return error instanceof CordilleraError && error.details?.locked === true
}

function tooSlow(): CordilleraError {
  const detail = 'a range did not answer in time; nothing was written. Try again'
  return new CordilleraError('UNAVAILABLE', { detail })
}

function contended(): CordilleraError {
  const detail = 'other transactions blocked this one for too long; nothing was written. Try again'
  return new CordilleraError('UNAVAILABLE', { detail })
}

function unknownAfterSplit(cause: unknown): CordilleraError {
  const detail = 'the range was split during the write, and the outcome is unknown; read before you write again'
  return new CordilleraError('OUTCOME_UNKNOWN', { detail, cause })
}

/** Even an unknown outcome of a lock step allows a retry, because the transaction is aborted. */
function isRetryable(error: unknown): boolean {
  if (!(error instanceof CordilleraError)) return false
  return error.code === 'UNAVAILABLE' || error.code === 'OUTCOME_UNKNOWN' || error.code === 'CONFLICT'
}

async function settleLocks(steps: readonly Promise<Version>[]): Promise<Locked> {
  const failures: unknown[] = []
  let lockedAt = 0
  for (const step of await Promise.allSettled(steps)) {
    if (step.status === 'rejected') failures.push(step.reason)
    else lockedAt = Math.max(lockedAt, step.value)
  }
  return { failures, lockedAt }
}
