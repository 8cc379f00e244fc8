import { CordilleraError, type Key, sleep, type Version } from '@cordillera/base'
import { firstRefusing, type Mutation, withFence } from '@cordillera/ranges'
import { refuseForMemory } from '../dispatch/refusals.js'
import { Attempt, type Write, withTicket } from './attempt.js'
import type { Deadline } from './deadline.js'
import type { StepFailure, StepOutcome } from './step-outcome.js'
import { CLEANUP_MS, type DecidedTransaction, type Steps } from './steps.js'

/**
 * A transaction waits between one and two times this long for other intents. The random part keeps
 * two that block each other from giving up together.
 */
export const INTENT_WAIT_MS = 1_000
/**
 * The longest pause after a refusal for lack of memory. Other transactions need time to finish, but
 * many attempts still fit into a timeout.
 */
const MEMORY_PAUSE_MS = 250

/** Nothing was written, and a retry is safe. */
const AGAIN = { kind: 'again' } as const
type Attempted = StepOutcome | typeof AGAIN
type Begun = Pick<Attempt, 'transaction' | 'primaryKey' | 'begunAfter'>

/**
 * Repeats a write until it takes effect, is refused, or runs out of time.
 *
 * A write within one range is a single command. Otherwise the coordinator writes an intent to every
 * key, and then commits the transaction's record in the range of the primary key. All changes take
 * effect at that moment, and the intents are resolved in the background. A reader that meets an
 * intent looks up the record. The proof is in `ranges/decisions/0003-transactions.md`.
 */
export class AtomicWrite {
  protected readonly cleanupMs: number = CLEANUP_MS
  /** Resolves the intents of the latest attempt. */
  protected cleanup: Promise<void> | undefined
  /** True once other transactions have blocked a lock step. */
  #wasBlocked = false

  constructor(
    protected readonly steps: Steps,
    protected readonly write: Write,
    protected readonly deadline: Deadline,
  ) {}

  async run(): Promise<Version> {
    const { clock, random } = this.steps.deps
    for (let tries = 0; ; tries++) {
      try {
        const outcome = await (this.isGroup() ? this.#writeGroup() : this.#writeDistributed())
        if (outcome.kind === 'done') return outcome.version
        if (this.write.cancellation?.isAborted) throw outOfTime(false)
        if (outcome.kind === 'no-memory') {
          // Other transactions free their memory when they end, so a batch that fits alone waits.
          const tooLarge = refuseForMemory(outcome.error, this.write.mutations)
          if (tooLarge || clock.now() + 2 * MEMORY_PAUSE_MS >= this.deadline.firstMs) throw tooLarge ?? outcome.error
          await sleep(clock, 1 + random.below(MEMORY_PAUSE_MS))
        } else if (outcome.kind !== 'again') throw outcome.error
        else if (!this.deadline.allowsRetry(tries, clock.now())) throw outOfTime(this.#wasBlocked)
      } finally {
        if (this.afterAttempt !== undefined) await this.afterAttempt()
      }
      await this.steps.pause(tries)
    }
  }

  protected afterAttempt?(): Promise<void>

  /** True if one command can carry the whole write. */
  protected isGroup(): boolean {
    const { mutations, validateReads, hasChecks = false } = this.write
    return (validateReads === undefined || hasChecks) && this.steps.isLocal(mutations)
  }

  async #writeGroup(): Promise<Attempted> {
    const { steps, write, deadline } = this
    const { outstanding, session, latestSeen: begunAfter } = steps.deps.numbering
    const { key } = write.mutations[0]!
    const step = withTicket({ step: 'group', mutations: write.mutations }, write)
    // While this sequence number is outstanding, ranges remember the outcomes of all later ones.
    const hold = outstanding.take()
    const sequence = outstanding.take()
    try {
      const outcome = await steps.send(key, step, deadline.atMs, {
        sequence,
        guard: withFence(write.guard, write.fence),
        cancellation: write.cancellation,
      })
      if (outcome.kind !== 'unknown' && outcome.kind !== 'scattered') return outcome
      // An earlier attempt may have been applied, even before a split. The range of the first key
      // either knows the outcome or makes sure that the write never applies.
      const begun = { transaction: { sequence, ...session }, primaryKey: key, begunAfter }
      if (outcome.kind === 'unknown') return await this.#recover(begun, deadline.recoverUntilMs, outcome.error)
      return await this.#recover(begun, deadline.atMs, unknownAfterSplit(outcome.error))
    } finally {
      outstanding.onAnswered(hold)
    }
  }

  async #writeDistributed(): Promise<Attempted> {
    const { steps, write, deadline } = this
    if (write.guard !== undefined || steps.deps.numbering.lacksTimestamp) {
      // An earlier write with the same idempotency key may have an outcome. A new client waits here
      // for its first timestamp, because a range that has evicted sessions refuses undated locks.
      const earlier = await steps.send(write.mutations[0]!.key, { step: 'recall' }, deadline.atMs, {
        guard: write.guard,
        cancellation: write.cancellation,
      })
      if (earlier.kind !== 'aborted') return earlier
    }
    const { outstanding, session, latestSeen: begunAfter } = steps.deps.numbering
    // As in `#writeGroup`: ranges must remember the outcomes of the lock steps and the commit.
    const hold = outstanding.take()
    const attempt = new Attempt(steps, write, deadline, { sequence: outstanding.take(), ...session }, begunAfter)
    steps.running.add(attempt.transaction.sequence)
    try {
      const failures = await this.lock(attempt)
      if (failures.length === 0) return await this.#commit(attempt)
      this.#endLater(attempt, undefined)
      this.#wasBlocked ||= failures.some(({ kind }) => kind === 'locked')
      // Even an unknown outcome of a lock step allows a retry, because the transaction is aborted.
      const final = failures.find(({ kind }) => kind === 'refused' || kind === 'no-memory')
      return final === undefined ? AGAIN : await this.#refuseOnce(attempt, final)
    } finally {
      steps.running.delete(attempt.transaction.sequence)
      outstanding.onAnswered(hold)
    }
  }

  /**
   * Writes the intents, with one command per range. The first try goes to all ranges in parallel
   * and does not wait for other intents. Once those have blocked it, later tries wait, and visit
   * the ranges in key order so that they cannot deadlock. A slow range may take until the deadline.
   */
  protected async lock(attempt: Attempt): Promise<StepFailure[]> {
    const { clock, random } = this.steps.deps
    const keys = attempt.addKeys(this.write.mutations)
    const groups = this.steps.byRange(this.write.mutations, ({ key }) => key)
    if (!this.#wasBlocked) return attempt.settle(groups.map((group) => attempt.lock(group, keys, 0)))
    const waitsUntilMs = clock.now() + INTENT_WAIT_MS + random.below(INTENT_WAIT_MS)
    const lowest = (group: readonly Mutation[]): Key =>
      group.reduce((low, { key }) => (key < low ? key : low), group[0]!.key)
    for (const group of groups.sort((a, b) => (lowest(a) < lowest(b) ? -1 : 1))) {
      const failures = await attempt.settle([attempt.lock(group, keys, waitsUntilMs)])
      if (failures.length > 0) return failures
    }
    return []
  }

  async #commit(attempt: Attempt): Promise<Attempted> {
    const outcome = await attempt.commit()
    if (outcome.kind === 'unknown') {
      const known = await this.#recover(attempt, this.deadline.recoverUntilMs, outcome.error)
      this.#endLater(attempt, known.kind === 'done' ? known.version : 0)
      return known
    }
    // With an idempotency key, the version may belong to an earlier transaction.
    this.#endLater(attempt, outcome.kind === 'done' && this.write.guard === undefined ? outcome.version : undefined)
    // Another node may have considered the transaction abandoned, and aborted it.
    return outcome.kind === 'aborted' ? AGAIN : outcome
  }

  /**
   * Stores a failed condition as the outcome of the idempotency key, if there is one. If another
   * attempt stored its outcome first, that one counts: its writes may be why the condition failed.
   */
  async #refuseOnce(attempt: Attempt, failure: StepFailure): Promise<StepOutcome> {
    const { mutations, guard } = this.write
    const { error } = failure
    if (guard === undefined || !(error instanceof CordilleraError) || error.code !== 'VERSION_MISMATCH') return failure
    const { storedKey, version } = error.details as { storedKey?: Key; version?: Version }
    const position = mutations.findIndex(({ key }) => key === storedKey)
    // A repeat must blame the same key, so the outcome refers to the whole batch, as a group's does.
    const isClear = position < 0 || (version !== undefined && firstRefusing(mutations, version) === position)
    return attempt.sendToRecord({ step: 'recall', mismatch: isClear ? { version: version ?? 0 } : { position } }, guard)
  }

  /** Finds out the outcome after a lost reply, or throws `unknown`. */
  async #recover(
    { transaction, primaryKey, begunAfter }: Begun,
    untilMs: number,
    unknown: unknown,
  ): Promise<Attempted> {
    const version = await this.steps.abort(transaction, primaryKey, untilMs, begunAfter).catch(() => 'over' as const)
    if (version === 'over') throw unknown
    return version > 0 ? { kind: 'done', version } : AGAIN
  }

  /** Cleans up in the background. If this fails, the ranges' leaders finish the job later. */
  #endLater({ transaction, primaryKey, secondaryKeys, begunAfter }: Attempt, version: Version | undefined): void {
    const { clock, logger } = this.steps.deps
    const untilMs = clock.now() + this.cleanupMs
    this.cleanup = Promise.resolve(version ?? this.steps.abort(transaction, primaryKey, untilMs, begunAfter))
      .then((known) =>
        this.end({ transaction, primaryKey, secondaryKeys, version: known === 'over' ? 0 : known }, untilMs),
      )
      .catch((error) => logger.debug('transaction-not-resolved', { error: String(error) }))
  }

  protected async end(decided: DecidedTransaction, deadlineMs: number): Promise<void> {
    await this.steps.resolve(decided, decided.secondaryKeys, deadlineMs)
    this.steps.spent.add(decided)
  }
}

function outOfTime(wasBlocked: boolean): CordilleraError {
  const cause = wasBlocked ? 'other transactions blocked this one for too long' : 'a range did not answer in time'
  return new CordilleraError('UNAVAILABLE', { detail: `${cause}; nothing was written. Try again` })
}

function unknownAfterSplit(cause: unknown): CordilleraError {
  const detail = 'the range was split during the write; repeat it only if it has an idempotency key or a condition'
  return new CordilleraError('OUTCOME_UNKNOWN', { detail, cause })
}
