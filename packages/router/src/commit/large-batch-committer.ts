import { partsOf, storedBytesOf } from './batch-parts.js'
import { CommitDeadline } from './commit-deadline.js'
import type { StepFailure } from './step-outcome.js'
import { INTENT_WAIT_MS, TransactionCommitter } from './transaction-committer.js'
import { CLEANUP_MS, type DecidedTransaction, type TransactionStepSender } from './transaction-step-sender.js'
import type { TransactionWrite, TwoPhaseCommitAttempt } from './two-phase-commit-attempt.js'

export interface BatchPartTiming {
  readonly partMs: number
  /** How long the batch has waited for others that made no progress. Its first part gets less. */
  readonly lostMs: number
  onPart(): void
}

/**
 * Gives each part of a large batch `partMs`. The first part creates the transaction's record, and
 * each later one adds its keys with an `enlist` step. The commit follows all of them, so a
 * committed record lists every key.
 */
export class LargeBatchCommitter extends TransactionCommitter {
  /** Each part may have to wait for a flush. */
  protected override readonly cleanupMs = 10_000
  readonly #partMs: number
  readonly #onPart: () => void

  constructor(stepSender: TransactionStepSender, write: TransactionWrite, { partMs, lostMs, onPart }: BatchPartTiming) {
    super(stepSender, write, new CommitDeadline(stepSender.deps.clock.now() + partMs - lostMs, CLEANUP_MS))
    this.#partMs = partMs
    this.#onPart = onPart
  }

  protected override isOnePhase(): boolean {
    return this.write.mutations.length === 1 && super.isOnePhase()
  }

  /** The first part creates the record, and the others add their keys to it. */
  protected override async lock(attempt: TwoPhaseCommitAttempt): Promise<StepFailure[]> {
    const { clock, random } = this.stepSender.deps
    const { transaction, primaryKey } = attempt
    for (const part of partsOf(this.write.mutations, storedBytesOf)) {
      const secondaryKeys = attempt.addKeys(part)
      // In a deadlock, a small transaction gives up first, because its retry costs less.
      const waitsUntilMs = clock.now() + 2 * INTENT_WAIT_MS + random.below(INTENT_WAIT_MS)
      const groups = this.stepSender.byRange(part, ({ key }) => key)
      const locks = groups.map((group) => attempt.lock(group, secondaryKeys, waitsUntilMs))
      if (part[0]!.key !== primaryKey) locks.push(attempt.sendToRecord({ step: 'enlist', transaction, secondaryKeys }))
      const failures = await attempt.settle(locks)
      if (failures.length > 0) return failures
      this.deadline.atMs = clock.now() + this.#partMs
      this.#onPart()
    }
    return []
  }

  /** The record takes memory that the next batch may need, so it is deleted at once. */
  protected override end(decided: DecidedTransaction, deadlineMs: number): Promise<void> {
    return this.stepSender.end(decided, deadlineMs)
  }

  protected override async afterAttempt(): Promise<void> {
    const { clock } = this.stepSender.deps
    // The intents would slow down the caller's next operations, but the deadline comes first.
    if (clock.now() < this.deadline.atMs) await this.cleanup
    this.deadline.atMs = clock.now() + this.#partMs
  }
}
