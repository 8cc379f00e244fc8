import { hasCode, type Key, keyAfter, RESERVATION_MS_MAX, sleep } from '@cordillera/base'
import {
  clipSpans,
  joinSpans,
  type KeySpan,
  PREFIXED_KEY_BYTES_MAX,
  RESERVED_SPANS_MAX,
  type ReservationTicket,
  shortenBound,
  type TransactionStep,
} from '@cordillera/ranges'
import { isQueued, type StepOutcome } from '../commit/step-outcome.js'
import type { TransactionStepSender } from '../commit/transaction-step-sender.js'
import { CONFLICT_TIMEOUT_MS } from '../limits.js'
import type { WaitLimits } from './lock-wait-queues.js'
import type { TransactionChange } from './transaction-view.js'

/** Ranges are asked one after the other. The keys in any further ones stay unreserved. */
const RANGES_MAX = 32
/** Reserved keys lie idle until the next waiter asks again, so the pause is short. */
const POLL_MS = 3
/**
 * The longest wait behind other reservations. A leader keeps 256 and ends each in time, so only a
 * waiter that keeps losing its place gets this far.
 */
const QUEUED_MS_MAX = 256 * RESERVATION_MS_MAX

export interface ReservationPlan {
  /** The lost attempt, whose reads and writes are reserved. */
  readonly change: Pick<TransactionChange, 'mutations' | 'reads'>
  readonly holdMs: number
}

export interface Reservation {
  readonly ticket: ReservationTicket
  /** Idempotent. */
  release(): void
}

/**
 * Asks leaders to keep other writers off the keys of a transaction that keeps losing. The commit
 * checks for conflicts as always, so a reservation that is missing or lost only costs an attempt.
 */
export class KeyReserver {
  readonly #stepSender: TransactionStepSender
  readonly #endOfRange: (key: Key) => Key | null | undefined
  #lastTicket = 0

  /** `endOfRange` returns undefined if the range is unknown. */
  constructor(stepSender: TransactionStepSender, endOfRange: (key: Key) => Key | null | undefined) {
    this.#stepSender = stepSender
    this.#endOfRange = endOfRange
  }

  /**
   * Resolves once the keys are reserved, so that a new snapshot includes all earlier writes to
   * them. Never rejects: after an error, at a limit, or if intents stay in the way, it reserves less.
   */
  async reserve({ change, holdMs }: ReservationPlan, limits: WaitLimits = {}): Promise<Reservation> {
    const spans = spansOf(change)
    const ticket = ++this.#lastTicket
    const asked: Key[] = []
    // Like lock steps, reservations go in key order so that they cannot deadlock.
    for (let rest = spans; rest.length > 0 && asked.length < RANGES_MAX;) {
      const { start } = rest[0]!
      const end = this.#endOfRange(start)
      if (end === undefined) break
      asked.push(start)
      const step = { step: 'reserve', ticket, spans: clipSpans(rest, { start, end }), holdMs } as const
      if (!(await this.#acquire(step, limits))) break
      rest = end === null ? [] : clipSpans(rest, { start: end, end: null })
    }
    const release = (): void => {
      timer.cancel()
      for (const key of asked.splice(0)) void this.#send(key, { step: 'release', ticket })
    }
    const timer = this.#stepSender.deps.clock.after(holdMs, release)
    return { ticket, release }
  }

  /** Returns false if it gave up waiting. */
  async #acquire(step: Extract<TransactionStep, { step: 'reserve' }>, limits: WaitLimits): Promise<boolean> {
    const { clock, random, contention } = this.#stepSender.deps
    let notedAtMs: number | undefined
    let polledAtMs = clock.now()
    let blockedMs = 0
    const untilMs = Math.min(limits.deadlineMs ?? Number.POSITIVE_INFINITY, polledAtMs + QUEUED_MS_MAX)
    for (;;) {
      const outcome = await this.#send(step.spans[0]!.start, step)
      if (outcome.kind === 'refused' && hasCode(outcome.error, 'PERMISSION_DENIED')) {
        // A user may reserve single keys that it can read, but only spans that it can write.
        const spans = step.spans.filter(({ start, end }) => end === keyAfter(start))
        if (spans.length > 0 && spans.length < step.spans.length) return this.#acquire({ ...step, spans }, limits)
      }
      if (outcome.kind === 'locked' || notedAtMs !== undefined)
        notedAtMs = contention.noteWait(step.spans[0]!.start, notedAtMs)
      if (outcome.kind !== 'locked') return true
      // The leader's queue always moves, but intents may stay.
      if (!isQueued(outcome)) blockedMs += clock.now() - polledAtMs
      polledAtMs = clock.now()
      if (blockedMs >= CONFLICT_TIMEOUT_MS || polledAtMs >= untilMs || limits.cancellation?.isAborted) return false
      await sleep(clock, 1 + random.below(POLL_MS))
    }
  }

  #send(start: Key, step: TransactionStep): Promise<StepOutcome> {
    // A bound can be one byte longer than a key.
    const key = start.slice(0, PREFIXED_KEY_BYTES_MAX)
    return this.#stepSender.send(key, step, this.#stepSender.deps.clock.now() + RESERVATION_MS_MAX)
  }
}

/** Leaves out reads without an end, which no keyspace can make. */
function spansOf({ mutations, reads }: ReservationPlan['change']): KeySpan[] {
  const spans = mutations.map(({ key }) => ({ start: key, end: keyAfter(key) }))
  for (const { start, end } of reads) if (end !== null) spans.push({ start, end })
  const shortened = spans.map(({ start, end }) => ({ start: shortenBound(start), end: shortenBound(end) }))
  return joinSpans(
    shortened.filter(({ start, end }) => start < end),
    RESERVED_SPANS_MAX,
  )
}
