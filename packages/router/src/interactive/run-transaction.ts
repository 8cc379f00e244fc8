import { CordilleraError, needsNewSnapshot, type Version } from '@cordillera/base'
import { RESERVATION_MS_MAX, type Ticket } from '@cordillera/ranges'
import type { Reservation, ReservationPlan } from './reserver.js'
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

/** See `Snapshots.open`, `Transactions` and `Reserver.reserve` for the contracts. */
export interface TransactionHost {
  openSnapshot(): Promise<{ readonly version: Version; close(): void }>
  readonly get: TransactionViewDeps['get']
  readonly scan: TransactionViewDeps['scan']
  commit(change: TransactionChange): Promise<Version>
  backOff(tries: number, sinceMs: number): Promise<boolean>
  /** Without it, a transaction may lose every attempt. */
  reserve?(plan: ReservationPlan): Promise<Reservation>
  now(): number
}

/** The facts from which the next attempt plans its reservation. */
interface Attempt {
  readonly ticket: Ticket | undefined
  /** Set when the commit begins. */
  ended?: { readonly change: TransactionChange; readonly atMs: number }
}

/**
 * Runs `act` in an interactive transaction, and commits its writes when it resolves.
 *
 * After a conflict or an expired snapshot, `act` runs again on a new snapshot until the host gives
 * up. Any other error ends the transaction. In particular, OUTCOME_UNKNOWN is never retried.
 *
 * A transaction that keeps losing, or loses to a reservation, reserves the keys of its last attempt
 * before it runs again.
 */
export async function runTransaction<Result>(
  host: TransactionHost,
  isolation: Isolation,
  act: (view: TransactionView) => Promise<Result>,
): Promise<Result> {
  let sinceMs: number | undefined
  let plan: ReservationPlan | undefined
  for (let tries = 0; ; tries++) {
    const reservation = plan && (await host.reserve?.(plan))
    const attempt: Attempt = { ticket: reservation?.ticket }
    const startMs = host.now()
    try {
      return await runOnce(host, isolation, act, attempt)
    } catch (error) {
      if (!needsNewSnapshot(error)) throw error
      reservation?.release()
      sinceMs ??= host.now()
      // Luck cannot beat a line, and further tries would only take time from the holder.
      if (metReservation(error)) tries = Math.max(tries, TRIES_UNRESERVED - 1)
      const { ended } = attempt
      const reservations = tries + 1 - TRIES_UNRESERVED
      // If the function outlasts every reservation, one would only delay the other writers.
      if (host.reserve && ended && reservations >= 0 && ended.atMs - startMs < RESERVATION_MS_MAX) {
        const holdMs = (2 * (host.now() - startMs) + SLACK_MS) * 2 ** reservations
        plan = { change: ended.change, sinceMs, holdMs: Math.min(Math.ceil(holdMs), RESERVATION_MS_MAX) }
      } else plan = undefined
      if (!(await host.backOff(plan === undefined ? tries : 0, sinceMs))) throw error
    } finally {
      reservation?.release()
    }
  }
}

async function runOnce<Result>(
  host: TransactionHost,
  isolation: Isolation,
  act: (view: TransactionView) => Promise<Result>,
  attempt: Attempt,
): Promise<Result> {
  const snapshot = await host.openSnapshot()
  try {
    const view = new TransactionView({
      at: snapshot.version,
      isolation,
      get: (key, at, call) => host.get(key, at, call),
      scan: (plan, call) => host.scan(plan, call),
    })
    const result = await act(view)
    const change = view.end()
    if (change === undefined) return result
    const { ticket } = attempt
    attempt.ended = { change, atMs: host.now() }
    await host.commit(ticket === undefined ? change : { ticket, ...change })
    return result
  } finally {
    snapshot.close()
  }
}

function metReservation(error: unknown): boolean {
  return error instanceof Error && error.cause instanceof CordilleraError && error.cause.details?.reserved === true
}
