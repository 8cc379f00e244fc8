import { assert, badRequest, hasCode, type Key, type Version } from '@cordillera/base'
import { runTransaction, type TransactionHost, type TransactionView } from '@cordillera/router'
import { type Fencing, fencingOf } from '../coordination/fencing.js'
import { AbortError, LevelError } from '../level/level-error.js'
import { checkOnlyOptions, OPTIONS } from '../options/call-options.js'
import { idempotencyInTransaction } from '../options/idempotency.js'
import type { DatabaseStore } from '../store/database-store.js'
import { untilAborted } from '../waiting.js'
import { LazyView, type LazyViewDeps, type Viewed } from './lazy-view.js'
import { OuterWrites } from './outer-writes.js'
import { type TransactionOptions, TransactionScope } from './transaction-scope.js'

export interface TransactionDeps<Tx> extends LazyViewDeps<Tx> {
  readonly store: DatabaseStore
  afterEarlierReads(writes: readonly { readonly key: Key }[], write: () => Promise<Version>): Promise<Version>
  /** Makes `close` wait for the call. */
  track<Result>(call: Promise<Result>): Promise<Result>
}

export function checkTransaction(run: unknown, options: TransactionOptions | null | undefined): void {
  if (typeof run !== 'function') throw badRequest('the first argument of transaction() must be a function')
  if (options && Reflect.get(Object(options), 'idempotencyKey') !== undefined) throw idempotencyInTransaction()
  checkOnlyOptions('transaction()', OPTIONS.transaction, options)
  const { isolation = 'snapshot', onVersion } = options ?? {}
  if (isolation !== 'snapshot' && isolation !== 'serializable')
    throw badRequest("isolation must be 'snapshot' or 'serializable'")
  if (onVersion !== undefined && typeof onVersion !== 'function') throw badRequest('onVersion must be a function')
}

/** Implements `Cordillera.transaction` for an open database. */
export async function transact<Tx extends Viewed, Result>(
  deps: TransactionDeps<Tx>,
  run: (tx: Tx) => Result | Promise<Result>,
  options: TransactionOptions,
): Promise<Result> {
  const { isolation = 'snapshot', signal, onVersion } = options
  const { transactions, clock, source } = deps.store
  if (transactions === undefined) throw new LevelError('LEVEL_NOT_SUPPORTED', 'Transactions cannot be nested')
  const fencing = fencingOf(options, source)
  const host = fencing === undefined ? transactions : fenced(transactions, fencing)
  let version = 0
  let mayHaveCommitted = false
  const commit: TransactionHost['commit'] = async (change) => {
    if (signal?.aborted) throw new AbortError(signal.reason)
    assert(!mayHaveCommitted, 'a transaction that may have committed is not repeated')
    mayHaveCommitted = true
    try {
      // Like any write, a commit waits for earlier reads of its keys.
      version = await deps.afterEarlierReads(change.mutations, () => host.commit(change))
      return version
    } catch (error) {
      mayHaveCommitted = hasCode(error, 'OUTCOME_UNKNOWN')
      throw error
    }
  }
  const retry = async (): Promise<Result> => {
    let scope!: TransactionScope
    const outerWrites = new OuterWrites({ ...host, commit }, isolation === 'serializable')
    const result = await runTransaction(outerWrites.host, isolation, (view) => {
      scope = new TransactionScope(deps.db, clock)
      return outerWrites.attempt(() => attempt(deps, view, scope, signal, run))
    })
    if (options.sync || scope.wantsSync) await deps.store.sync?.()
    scope.emitEvents()
    return result
  }
  const result = await untilAborted(
    signal,
    () => deps.track(retry()),
    () => mayHaveCommitted,
  )
  if (version > 0) onVersion?.(version)
  return result
}

/** The snapshot is fenced too, because a transaction that only reads has no commit. */
function fenced(host: TransactionHost, fencing: Fencing): TransactionHost {
  return {
    ...host,
    openSnapshot: () => fencing.openSnapshot(() => host.openSnapshot()),
    commit: (change) => fencing.write((fence) => host.commit({ fence, ...change })),
  }
}

async function attempt<Tx extends Viewed, Result>(
  deps: TransactionDeps<Tx>,
  view: TransactionView,
  scope: TransactionScope,
  signal: AbortSignal | undefined,
  run: (tx: Tx) => Result | Promise<Result>,
): Promise<Result> {
  const lazy = new LazyView(deps, view, scope)
  const { tx } = lazy
  try {
    const result = await untilAborted(signal, async () => {
      const returned = await run(tx)
      if (tx.status === 'open') await scope.finish()
      return returned
    })
    if (tx.status === 'open') return result
    throw new LevelError('LEVEL_DATABASE_NOT_OPEN', 'The transaction was closed before its function ended')
  } finally {
    await lazy.close()
  }
}
