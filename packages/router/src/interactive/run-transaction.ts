import { CordilleraError, type Key, keyAfter, needsNewSnapshot, type Version } from '@cordillera/base'
import { RESERVATION_MS_MAX, type ReservationTicket, spanContains } from '@cordillera/ranges'
import { transactionConflict } from '../commit/two-phase-commit-attempt.js'
import { forkKeyOf } from './fork-key.js'
import type { Reservation, ReservationPlan } from './key-reserver.js'
import { LOCKED_KEYS_MAX, type LockWaiter } from './lock-wait-queues.js'
import {
  type Isolation,
  type TransactionChange,
  TransactionView,
  type TransactionViewDeps,
} from './transaction-view.js'

/** Reservations cost throughput, so a transaction first relies on luck. */
const TRIES_UNRESERVED = 3
/**
 * A reservation lasts twice as long as the lost attempt, plus this. The slack covers a hiccup in an
 * attempt that took only milliseconds.
 */
const SLACK_MS = 100
/**
 * This many lock waits do not count against the time for retries. Most transactions need one or
 * two, but one that loses whenever its wait is over must end too.
 */
const FREE_WAITS = 16

/**
 * See `ReadSnapshotTracker.open`, `TransactionCoordinator`, `LockWaitQueues` and
 * `KeyReserver.reserve` for the contracts.
 */
export interface TransactionHost {
  openSnapshot(): Promise<{ readonly version: Version; close(): void }>
  readonly get: TransactionViewDeps['get']
  readonly scan: TransactionViewDeps['scan']
  commit(change: TransactionChange): Promise<Version>
  backOff(tries: number, sinceMs: number): Promise<boolean>
  /** Without it, the transactions of one router race each other through the leaders. */
  newLockWaiter?(): LockWaiter
  /** Without it, a transaction may lose every attempt. */
  reserve?(plan: ReservationPlan): Promise<Reservation>
  now(): number
}

/** Shows why a transaction was slow. It is updated while the transaction runs. */
export interface TransactionCounts {
  attempts: number
  conflicts: number
  waitedMs: number
}

/** The facts from which the next attempt is planned. */
interface Attempt {
  readonly ticket: ReservationTicket | undefined
  readonly lockWaiter: LockWaiter | undefined
  /** How long the previous attempt took, or 0. */
  readonly expectedMs: number
  /** Set when the function has returned, and has written something. */
  ended?: { readonly change: TransactionChange; readonly atMs: number }
  /** The commit was not sent, because another transaction holds or awaits one of its keys. */
  hasYielded?: true
}

/**
 * Runs `act` in an interactive transaction, and commits its writes when it resolves.
 *
 * This is optimistic concurrency control (Kung and Robinson, 1981). Under snapshot isolation, the
 * first committer wins (Berenson et al., 1995). A serializable transaction also validates its read
 * set, by reading it again instead of comparing it with the write sets of other transactions.
 *
 * After a conflict or an expired snapshot, `act` runs again on a new snapshot until the host gives
 * up. Any other error ends the transaction. In particular, OUTCOME_UNKNOWN is never retried.
 *
 * Before it runs again, a transaction waits in its router's lock wait queues for the keys that it
 * wrote, and for the spans that it both read and wrote into. If it keeps losing to other writers, or
 * loses to a reservation, it also reserves its keys at their leaders. These waits do not count as
 * time spent on retries.
 */
export async function runTransaction<Result>(
  host: TransactionHost,
  isolation: Isolation,
  act: (view: TransactionView) => Promise<Result>,
  counts: TransactionCounts = { attempts: 0, conflicts: 0, waitedMs: 0 },
): Promise<Result> {
  let sinceMs: number | undefined
  let lockWaiter = host.newLockWaiter?.()
  let reservation: Reservation | undefined
  let tries = 0
  let waits = 0
  let expectedMs = 0
  try {
    for (;;) {
      const attempt: Attempt = { ticket: reservation?.ticket, lockWaiter, expectedMs }
      const startMs = host.now()
      let plan: ReservationPlan | undefined
      counts.attempts++
      try {
        const result = await runOnce(host, isolation, act, attempt)
        lockWaiter?.noteSuccess()
        return result
      } catch (error) {
        if (!needsNewSnapshot(error)) throw error
        counts.conflicts++
        reservation?.release()
        reservation = undefined
        sinceMs ??= host.now()
        expectedMs = host.now() - startMs
        // Luck cannot beat a queue, and further tries would only take time from the holder.
        if (metReservation(error)) tries = Math.max(tries, TRIES_UNRESERVED - 1)
        if (!attempt.hasYielded) tries++
        plan = host.reserve && planReservation(attempt, tries - TRIES_UNRESERVED, startMs, host.now())
        // A slow function cannot reserve its keys and may lose again, so the others go first.
        if (attempt.hasYielded || !isQuick(attempt, startMs)) lockWaiter?.release()
        if (!(await host.backOff(plan !== undefined || attempt.hasYielded ? 0 : tries - 1, sinceMs))) throw error
      }
      if (attempt.ended === undefined || lockWaiter?.hasOverrun) {
        lockWaiter = undefined
        continue
      }

      const waitStartMs = host.now()
      const keys = keysOf(attempt.ended.change, plan !== undefined)
      lockWaiter ??= host.newLockWaiter?.()
      const mustWait = lockWaiter !== undefined && !lockWaiter.tryHold(keys)
      if (mustWait && !(await lockWaiter!.wait(keys))) lockWaiter = undefined
      else if (plan !== undefined) reservation = await host.reserve?.(plan)
      const waitedMs = host.now() - waitStartMs
      counts.waitedMs += waitedMs
      if ((mustWait || plan !== undefined) && waits++ < FREE_WAITS) sinceMs += waitedMs
    }
  } finally {
    reservation?.release()
    lockWaiter?.release()
  }
}

async function runOnce<Result>(
  host: TransactionHost,
  isolation: Isolation,
  act: (view: TransactionView) => Promise<Result>,
  attempt: Attempt,
): Promise<Result> {
  const { ticket, lockWaiter, expectedMs } = attempt
  const snapshot = await host.openSnapshot()
  let limit = lockWaiter?.limitHold(expectedMs)
  try {
    const view = new TransactionView({
      at: snapshot.version,
      isolation,
      get: (key, at, call) => host.get(key, at, call),
      scan: (plan, call) => host.scan(plan, call),
    })
    const result = await act(view)
    limit?.cancel()
    const change = view.end()
    if (change === undefined) return result
    attempt.ended = { change, atMs: host.now() }
    // If slow functions yielded to those that got the keys from them, none would ever commit.
    if (lockWaiter !== undefined && !lockWaiter.hasOverrun && !lockWaiter.tryHold(keysOf(change, false))) {
      attempt.hasYielded = true
      throw transactionConflict(undefined)
    }
    // A commit may follow earlier calls of its database, and one of those may wait in this queue.
    limit = lockWaiter?.limitHold()
    await host.commit(ticket === undefined ? change : { ticket, ...change })
    return result
  } finally {
    limit?.cancel()
    lockWaiter?.noteAttempt(attempt.ended !== undefined)
    snapshot.close()
  }
}

/** `earlier` counts the transaction's reservations, and is negative while it relies on luck. */
function planReservation(
  attempt: Attempt,
  earlier: number,
  startMs: number,
  nowMs: number,
): ReservationPlan | undefined {
  const { ended } = attempt
  // If the function outlasts every reservation, one would only delay the other writers.
  if (ended === undefined || earlier < 0 || !isQuick(attempt, startMs)) return undefined
  const holdMs = (2 * (nowMs - startMs) + SLACK_MS) * 2 ** earlier
  return { change: ended.change, holdMs: Math.min(Math.ceil(holdMs), RESERVATION_MS_MAX) }
}

/** True if the function has returned its writes within the time of a reservation. */
function isQuick({ ended }: Attempt, startMs: number): boolean {
  return ended !== undefined && ended.atMs - startMs < RESERVATION_MS_MAX
}

/** A reservation covers reads too. Locking those lets only one waiter poll their leader. */
function keysOf({ mutations, reads }: TransactionChange, withReads: boolean): Key[] {
  const written = bothEnds(mutations).map(({ key }) => key)
  if (reads.length === 0) return written
  const spans = reads.slice(0, LOCKED_KEYS_MAX)
  // Transactions that scan a span and write into it conflict, even if they write different keys.
  const scanned = spans.filter(
    (span) => span.end !== keyAfter(span.start) && written.some((key) => spanContains(span, key)),
  )
  const keys = bothEnds([...new Set([...scanned.map(forkKeyOf), ...written])])
  return withReads ? [...new Set([...keys, ...spans.map(({ start }) => start)])].slice(0, LOCKED_KEYS_MAX) : keys
}

/** A large transaction usually writes its busy key first or last, such as the total of new rows. */
function bothEnds<Item>(items: readonly Item[]): Item[] {
  const half = LOCKED_KEYS_MAX / 2
  return items.length > LOCKED_KEYS_MAX ? [...items.slice(0, half), ...items.slice(-half)] : [...items]
}

function metReservation(error: unknown): boolean {
  return error instanceof Error && error.cause instanceof CordilleraError && error.cause.details?.reserved === true
}
