import {
  assert,
  badRequest,
  type Cancellation,
  type CordilleraError,
  copyError,
  hasCode,
  type Key,
  keyAfter,
  type Version,
} from '@cordillera/base'
import {
  type LockWaiter,
  runTransaction,
  type TransactionChange,
  type TransactionCounts,
  type TransactionHost,
  type TransactionView,
} from '@cordillera/router'
import { type Fencing, fencingOf } from '../coordination/fencing.js'
import { LevelError } from '../level/level-error.js'
import { checkOnlyOptions, OPTIONS } from '../options/call-options.js'
import { idempotencyInTransaction } from '../options/idempotency.js'
import type { Call, DatabaseStore, StoreTransactions } from '../store/database-store.js'
import { unlessCancelled, untilAborted } from '../waiting.js'
import { LazyTransactionProxy, type ProxiedDatabase, type TransactionProxyDeps } from './lazy-transaction-proxy.js'
import { SelfConflictDetector } from './self-conflict-detector.js'
import { TransactionReader } from './transaction-reader.js'
import { type TransactionOptions, TransactionScope } from './transaction-scope.js'

export interface TransactionDeps<Tx> extends TransactionProxyDeps<Tx> {
  readonly store: DatabaseStore
  afterEarlierReads(
    writes: readonly { readonly key: Key }[],
    cancellation: Cancellation | undefined,
    write: (call?: Call) => Promise<Version>,
    onClear: () => void,
  ): Promise<Version>
  /** Makes `close` wait for the call. */
  track<Result>(call: Promise<Result>): Promise<Result>
}

/** Returns the options that the transaction must go on with. */
export function checkTransaction(run: unknown, options: TransactionOptions | null | undefined): typeof options {
  if (typeof run !== 'function') throw badRequest('the first argument of transaction() must be a function')
  if (options && Reflect.get(Object(options), 'idempotencyKey') !== undefined) throw idempotencyInTransaction()
  options = checkOnlyOptions('transaction()', OPTIONS.transaction, options)
  const { isolation, onVersion } = options ?? {}
  if (isolation !== undefined && isolation !== 'snapshot' && isolation !== 'serializable')
    throw badRequest("isolation must be 'snapshot' or 'serializable'")
  if (onVersion !== undefined && typeof onVersion !== 'function') throw badRequest('onVersion must be a function')
  return options
}

/** Implements `Cordillera.transaction` for an open database. */
export async function transact<Tx extends ProxiedDatabase, Result>(
  deps: TransactionDeps<Tx>,
  run: (tx: Tx) => Result | Promise<Result>,
  options: TransactionOptions,
  counts: TransactionCounts,
): Promise<Result> {
  const { isolation = 'serializable', signal, onVersion } = options
  const { transactions, clock, source } = deps.store
  if (transactions === undefined) throw new LevelError('LEVEL_NOT_SUPPORTED', 'Transactions cannot be nested')
  const fencing = fencingOf(options, source)
  let version = 0
  const retry = async (cancellation: Cancellation | undefined): Promise<Result> => {
    const host = hostOf(transactions, fencing, cancellation)
    let mayHaveCommitted = false
    let latest: TransactionChange | undefined
    const commit: TransactionHost['commit'] = async (change) => {
      assert(!mayHaveCommitted, 'a transaction that may have committed is not repeated')
      mayHaveCommitted = true
      latest = change
      try {
        // Like any write, a commit waits for earlier reads of its keys.
        const write = (call?: Call) => host.commit(change, call)
        version = await deps.afterEarlierReads(change.mutations, cancellation, write, host.releaseLocks)
        return version
      } catch (error) {
        mayHaveCommitted = hasCode(error, 'OUTCOME_UNKNOWN')
        throw error
      }
    }
    let scope!: TransactionScope
    const reader = new TransactionReader(host)
    const get: TransactionHost['get'] = (key, at, call) => reader.get(key, at, call)
    const selfConflicts = new SelfConflictDetector({ ...host, get, commit }, source, isolation === 'serializable')
    const act = (view: TransactionView): Promise<Result> => {
      scope = new TransactionScope(deps.db, clock)
      return selfConflicts.attempt(() => attempt(deps, view, scope, reader, cancellation, run))
    }
    const result = await runTransaction(selfConflicts.host, isolation, act, counts).catch((error) => {
      throw hasCode(error, 'TRANSACTION_CONFLICT') && latest && hasUnwrittenReads(latest)
        ? adviseSnapshot(error)
        : error
    })
    if (options.sync || scope.wantsSync) await deps.store.sync?.()
    scope.emitEvents()
    return result
  }
  const result = await untilAborted(signal, (cancellation) => deps.track(retry(cancellation)))
  if (version > 0) onVersion?.(version)
  return result
}

/** True if snapshot isolation would check less than this commit does. */
function hasUnwrittenReads({ reads, mutations }: TransactionChange): boolean {
  const written = new Set(mutations.map(({ key }) => key))
  return reads.some(({ start, end }) => end !== keyAfter(start) || !written.has(start))
}

function adviseSnapshot(conflict: CordilleraError): CordilleraError {
  const advice = "If the keys that it only reads may change or expire before it commits, pass { isolation: 'snapshot' }"
  return copyError(conflict, `${conflict.message}. ${advice}`)
}

/**
 * The host of one transaction. `releaseLocks` gives up the keys that it holds in its router's
 * queues.
 */
export function hostOf(
  store: StoreTransactions,
  fencing: Fencing | undefined,
  cancellation: Cancellation | undefined,
): StoreTransactions & { releaseLocks(): void } {
  const own = cancellation === undefined ? store : cancellable(store, cancellation)
  const { newLockWaiter } = own
  let lockWaiter: LockWaiter | undefined
  const host = { ...own, releaseLocks: () => lockWaiter?.release() }
  if (newLockWaiter !== undefined) {
    host.newLockWaiter = () => {
      lockWaiter = newLockWaiter()
      return lockWaiter
    }
  }
  return fencing === undefined ? host : fenced(host, fencing)
}

/** A commit brings its own `call`. */
function cancellable(host: StoreTransactions, cancellation: Cancellation): StoreTransactions {
  const { newLockWaiter, reserve } = host
  const call = { cancellation }
  // A read that has its own cancellation also ends with the transaction.
  const read = <Result>(ofRead: Call | undefined, start: (call: Call) => Promise<Result>): Promise<Result> => {
    const own = ofRead?.cancellation
    if (own === undefined) return start(call)
    const stopListening = cancellation.onEnd((error) => own.abort(() => error))
    return start(ofRead!).finally(stopListening)
  }
  return {
    ...host,
    openSnapshot: () => host.openSnapshot(call),
    get: (key, at, ofRead) => read(ofRead, (call) => host.get(key, at, call)),
    scan: (plan, ofRead) => read(ofRead, (call) => host.scan(plan, call)),
    count: (plan, ofRead) => read(ofRead, (call) => host.count(plan, call)),
    ...(newLockWaiter && { newLockWaiter: () => newLockWaiter(call) }),
    ...(reserve && { reserve: (plan) => reserve(plan, call) }),
  }
}

/** The snapshot is fenced too, because a transaction that only reads has no commit. */
function fenced<Host extends StoreTransactions>(host: Host, fencing: Fencing): Host {
  return {
    ...host,
    openSnapshot: () => fencing.openSnapshot(() => host.openSnapshot()),
    commit: (change: TransactionChange, call?: Call) =>
      fencing.write((fence) => host.commit({ fence, ...change }, call)),
  }
}

async function attempt<Tx extends ProxiedDatabase, Result>(
  deps: TransactionDeps<Tx>,
  view: TransactionView,
  scope: TransactionScope,
  reader: TransactionReader,
  cancellation: Cancellation | undefined,
  run: (tx: Tx) => Result | Promise<Result>,
): Promise<Result> {
  const lazy = new LazyTransactionProxy(deps, view, scope)
  const { tx } = lazy
  const runToEnd = async (): Promise<Result> => {
    const returned = await run(tx)
    if (tx.status === 'open') await scope.finish()
    return returned
  }
  try {
    const result = await unlessCancelled(cancellation, runToEnd())
    if (tx.status === 'open') return result
    throw new LevelError('LEVEL_DATABASE_NOT_OPEN', 'The transaction was closed before its function ended')
  } finally {
    reader.endAttempt()
    await lazy.close()
  }
}
