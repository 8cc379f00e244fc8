import { CordilleraError, type Version } from '@cordillera/base'
import {
  type Isolation,
  type TransactionChange,
  TransactionView,
  type TransactionViewDeps,
} from './transaction-view.js'

/** See `Snapshots.open`, `Transactions.commit` and `Transactions.backOff` for the contracts. */
export interface TransactionHost {
  openSnapshot(): Promise<{ readonly version: Version; close(): void }>
  readonly get: TransactionViewDeps['get']
  readonly scan: TransactionViewDeps['scan']
  commit(change: TransactionChange): Promise<Version>
  backOff(tries: number, sinceMs: number): Promise<boolean>
  now(): number
}

/**
 * Runs `act` in an interactive transaction, and commits its writes when it resolves.
 *
 * After a conflict or an expired snapshot, `act` runs again on a new snapshot until the host gives
 * up. Any other error ends the transaction. In particular, OUTCOME_UNKNOWN is never retried.
 */
export async function runTransaction<Result>(
  host: TransactionHost,
  isolation: Isolation,
  act: (view: TransactionView) => Promise<Result>,
): Promise<Result> {
  let sinceMs: number | undefined
  for (let tries = 0; ; tries++) {
    try {
      return await runOnce(host, isolation, act)
    } catch (error) {
      if (!isRetryable(error)) throw error
      sinceMs ??= host.now()
      if (!(await host.backOff(tries, sinceMs))) throw error
    }
  }
}

async function runOnce<Result>(
  host: TransactionHost,
  isolation: Isolation,
  act: (view: TransactionView) => Promise<Result>,
): Promise<Result> {
  const snapshot = await host.openSnapshot()
  try {
    const view = new TransactionView({
      at: snapshot.version,
      isolation,
      get: (key, at) => host.get(key, at),
      scan: (plan) => host.scan(plan),
    })
    const result = await act(view)
    const change = view.end()
    if (change !== undefined) await host.commit(change)
    return result
  } finally {
    snapshot.close()
  }
}

function isRetryable(error: unknown): boolean {
  return (
    error instanceof CordilleraError && (error.code === 'TRANSACTION_CONFLICT' || error.code === 'SNAPSHOT_EXPIRED')
  )
}
