import {
  type Cancellation,
  CordilleraError,
  every,
  hasCode,
  type Key,
  TRANSACTION_HEARTBEAT_MS,
  type Version,
} from '@cordillera/base'
import type { Fence, Mutation, ReservationTicket, TransactionId, TransactionStep, WriteGuard } from '@cordillera/ranges'
import { withFence } from '@cordillera/ranges'
import type { ValidationReader } from '../interactive/read-set.js'
import type { CommitDeadline } from './commit-deadline.js'
import { failureOf, isQueued, type StepFailure, type StepOutcome } from './step-outcome.js'
import { CLEANUP_MS, type TransactionStepSender } from './transaction-step-sender.js'

export interface TransactionWrite {
  /** The first key is the primary key. */
  readonly mutations: readonly Mutation[]
  /** Carries the idempotency key. */
  readonly guard?: WriteGuard | undefined
  /** A second record of the idempotency key, which must be stored first. See `recordKeysOf`. */
  readonly claim?: { readonly key: Key; readonly guard: WriteGuard } | undefined
  /** Goes with the step that fixes the version: `group`, `stage`, or else `commit`. */
  readonly fence?: Fence | undefined
  readonly ticket?: ReservationTicket | undefined
  /** Validates the read set at the commit timestamp, once all intents are written. */
  readonly validateReads?: (at: Version, reader: ValidationReader) => Promise<boolean>
  /** The mutations check the read set, so a one-phase commit needs no `validateReads`. */
  readonly hasChecks?: boolean
  /** Withdraws the steps up to the commit. The cleanup goes on. */
  readonly cancellation?: Cancellation | undefined
}

/** One run of the two-phase commit. A retry is a new transaction, with a new id. */
export class TwoPhaseCommitAttempt {
  readonly primaryKey: Key
  /** The other keys that may have an intent. */
  readonly secondaryKeys: Key[] = []
  /** The newest version of the lock steps. The commit must be above it. */
  #lockedAt: Version = 0
  /** The first expiry among the values that the conditions need. The commit must be below it. */
  #expiresAt = Number.POSITIVE_INFINITY
  /** The outcome of a commit that went with a lock step, if it has or may have taken effect. */
  #earlyCommit: StepOutcome | undefined

  constructor(
    readonly stepSender: TransactionStepSender,
    readonly write: TransactionWrite,
    readonly deadline: CommitDeadline,
    readonly transaction: TransactionId,
    /** A timestamp issued before the transaction began. */
    readonly begunAfter: Version,
  ) {
    this.primaryKey = write.mutations[0]!.key
  }

  /** Notes the keys before they are locked, and returns those that are secondary. */
  addKeys(mutations: readonly Mutation[]): Key[] {
    const keys = mutations.map(({ key }) => key).filter((key) => key !== this.primaryKey)
    for (const key of keys) this.secondaryKeys.push(key)
    return keys
  }

  /**
   * Writes the intents of one range. With the primary key, it creates a record that lists `listed`.
   *
   * It retries until `waitsUntilMs` while other intents block it. Time in the leader's queue does not
   * count, because the leader limits that, and a new attempt would go to its end. The dedup table
   * does not record a blocked step, so all tries share one sequence number. Otherwise a delayed copy
   * could write intents after the transaction has ended.
   */
  lock(mutations: readonly Mutation[], listed: readonly Key[], waitsUntilMs: number): Promise<StepOutcome> {
    return this.#lock(mutations, listed, waitsUntilMs, false)
  }

  /**
   * Like {@link lock}, for the primary key's range, once all other intents are written. A commit
   * follows each try at once. It finds no record, and so does nothing, unless the try has succeeded.
   * {@link commit} reports its outcome. The write must have no reads to validate.
   */
  lockAndCommit(mutations: readonly Mutation[], listed: readonly Key[], waitsUntilMs: number): Promise<StepOutcome> {
    return this.#lock(mutations, listed, waitsUntilMs, true)
  }

  async #lock(
    mutations: readonly Mutation[],
    listed: readonly Key[],
    waitsUntilMs: number,
    commits: boolean,
  ): Promise<StepOutcome> {
    const { stepSender, transaction, primaryKey, begunAfter, write } = this
    const { key } = mutations[0]!
    const secondaryKeys = key === primaryKey ? listed : []
    const sequence = key === primaryKey ? transaction.sequence : stepSender.deps.dedup.outstanding.take()
    const step = withTicket({ step: 'lock', transaction, begunAfter, primaryKey, mutations, secondaryKeys }, write)
    stepSender.recordCleaner.sendWith(key)
    const { clock, contention } = stepSender.deps
    let blockedAtMs: number | undefined
    let untilMs = waitsUntilMs
    for (;;) {
      const guard = Number.isFinite(this.#expiresAt) ? { before: this.#expiresAt } : undefined
      const locking = stepSender.send(key, step, this.deadline.atMs, {
        sequence,
        guard,
        cancellation: write.cancellation,
      })
      const committed = commits ? await this.commit() : undefined
      const outcome = await locking
      // Even if the lock step has failed, a copy of it may have been applied before the commit.
      if (committed?.kind === 'done' || committed?.kind === 'unknown') {
        this.#earlyCommit = committed
        return { kind: 'done', version: 0 }
      }
      if (isQueued(outcome) && blockedAtMs !== undefined) untilMs += clock.now() - blockedAtMs
      if (outcome.kind === 'locked' || blockedAtMs !== undefined) blockedAtMs = contention.noteWait(key, blockedAtMs)
      if (outcome.kind === 'expiring') this.#expiresAt = Math.min(this.#expiresAt, outcome.expiresAt)
      else if (outcome.kind === 'locked' && clock.now() < untilMs) await stepSender.pause(0)
      else return outcome
    }
  }

  /** Waits for all of these lock steps, and returns their failures. */
  async settle(locks: readonly Promise<StepOutcome>[]): Promise<StepFailure[]> {
    const failures: StepFailure[] = []
    for (const outcome of await Promise.all(locks)) {
      if (outcome.kind === 'done') this.#lockedAt = Math.max(this.#lockedAt, outcome.version)
      else failures.push(outcome)
    }
    return failures
  }

  /** Call this once all intents are written. */
  async commit(): Promise<StepOutcome> {
    if (this.#earlyCommit !== undefined) return this.#earlyCommit
    const { transaction, write } = this
    const lockedAt = this.#lockedAt
    const expiresFirst = this.#expiresAt < (write.fence?.until ?? Number.POSITIVE_INFINITY)
    const fence = expiresFirst ? { until: this.#expiresAt } : write.fence
    let outcome: StepOutcome | undefined
    if (write.validateReads !== undefined) {
      const staged = await this.sendToRecord({ step: 'stage', transaction, lockedAt }, withFence(undefined, fence))
      outcome = staged.kind === 'done' ? await this.#validate(staged.version - 1) : staged
    }
    outcome ??= await this.sendToRecord({ step: 'commit', transaction, lockedAt }, withFence(write.guard, fence))
    if (outcome.kind !== 'refused' || !expiresFirst || !hasCode(outcome.error, 'LOCK_LOST')) return outcome
    // A value has expired since it was locked. The next attempt reports the failed condition.
    return { kind: 'aborted', error: outcome.error }
  }

  sendToRecord(step: TransactionStep, guard?: WriteGuard): Promise<StepOutcome> {
    return this.stepSender.send(this.primaryKey, step, this.deadline.atMs, {
      guard,
      cancellation: this.write.cancellation,
    })
  }

  /**
   * Runs the validation, and repeats the `stage` step as a heartbeat meanwhile. Each read gets the
   * time that was left for the first, so that a read set of any size can commit.
   */
  async #validate(at: Version): Promise<StepFailure | undefined> {
    const { stepSender, deadline, transaction, primaryKey } = this
    const { clock, get, scan, validations } = stepSender.deps
    const { cancellation } = this.write
    let aborted: StepFailure | undefined
    const heartbeat = every(clock, TRANSACTION_HEARTBEAT_MS, async () => {
      const heartbeatOutcome = await stepSender
        .send(primaryKey, { step: 'stage', transaction }, clock.now() + CLEANUP_MS)
        .catch(failureOf)
      // A lost heartbeat does no harm, because the commit fails if the record was aborted.
      if (heartbeatOutcome.kind === 'aborted') aborted = heartbeatOutcome
    })
    const leftMs = deadline.atMs - clock.now()
    const nextDeadline = (): number => {
      if (aborted !== undefined) throw aborted.error
      if (clock.now() + leftMs >= deadline.atMs + TRANSACTION_HEARTBEAT_MS) deadline.atMs = clock.now() + leftMs
      return deadline.atMs
    }
    validations.add(at)
    try {
      const isValid = await this.write.validateReads!(at, {
        get: async (key) => get(key, at, nextDeadline(), cancellation),
        scan: async (plan) => scan(plan, nextDeadline(), cancellation),
      })
      if (!isValid) return { kind: 'refused', error: transactionConflict(undefined) }
      nextDeadline()
      return undefined
    } catch (error) {
      return failureOf(error)
    } finally {
      validations.delete(at)
      heartbeat.cancel()
    }
  }
}

export function withTicket(
  step: Extract<TransactionStep, { mutations: unknown }>,
  { ticket }: TransactionWrite,
): TransactionStep {
  return ticket === undefined ? step : { ticket, ...step }
}

export function transactionConflict(cause: unknown): CordilleraError {
  const detail = 'another write changed a key that this transaction uses; nothing was written. Run it again'
  return new CordilleraError('TRANSACTION_CONFLICT', { detail, cause })
}
