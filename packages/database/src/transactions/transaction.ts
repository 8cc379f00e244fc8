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
import type { ScanPage, ScanPlan, VersionedValue } from '@cordillera/ranges'
import {
  type CountPlan,
  type Isolation,
  type ReadResult,
  runTransaction,
  type TransactionChange,
  type TransactionCounts,
  type TransactionView,
} from '@cordillera/router'
import { noteWrites, SelfConflictDetector } from '../calls/self-conflict-detector.js'
import { type TransactionOptions, TransactionScope } from '../calls/transaction-scope.js'
import { LevelError } from '../level-error.js'
import { type Fencing, fencingOf } from '../locks/fencing.js'
import { checkOnlyOptions, OPTIONS } from '../options/call-options.js'
import { idempotencyInTransaction } from '../options/idempotency.js'
import type { Call, DatabaseStore } from '../store/database-store.js'
import { nameOfKey } from '../store/entry-errors.js'
import { unlessCancelled, untilAborted } from '../waiting.js'
import { CallHost } from './call-host.js'
import { LazyTransactionProxy, type ProxiedDatabase, type TransactionProxyDeps } from './lazy-transaction-proxy.js'
import { TransactionReader } from './transaction-reader.js'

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
  const { transactions, source } = deps.store
  if (transactions === undefined) throw new LevelError('LEVEL_NOT_SUPPORTED', 'Transactions cannot be nested')
  const fencing = fencingOf(options, source)
  let running!: RunningTransaction<Tx>
  const result = await untilAborted(signal, (cancellation) => {
    running = new RunningTransaction(deps, isolation, fencing, cancellation)
    return deps.track(running.run(run, options.sync, counts))
  })
  if (running.version > 0) onVersion?.(running.version)
  return result
}

/** One call of `transaction`, with all its attempts. */
class RunningTransaction<Tx extends ProxiedDatabase> extends CallHost {
  /** The version of the commit, or 0 without one. */
  version: Version = 0
  readonly #deps: TransactionDeps<Tx>
  readonly #isolation: Isolation
  readonly #cancellation: Cancellation | undefined
  readonly #reader: TransactionReader
  readonly #selfConflicts: SelfConflictDetector
  #counts: TransactionCounts | undefined
  #latest: TransactionChange | undefined
  #mayHaveCommitted = false

  constructor(
    deps: TransactionDeps<Tx>,
    isolation: Isolation,
    fencing: Fencing | undefined,
    cancellation: Cancellation | undefined,
  ) {
    const transactions = deps.store.transactions!
    super(transactions, fencing, cancellation)
    this.#deps = deps
    this.#isolation = isolation
    this.#cancellation = cancellation
    // The reader has its own host, because its prefetches do not count as the function's reads.
    this.#reader = new TransactionReader(new CallHost(transactions, undefined, cancellation))
    this.#selfConflicts = new SelfConflictDetector(deps.store.source, isolation === 'serializable')
  }

  async run<Result>(
    run: (tx: Tx) => Result | Promise<Result>,
    sync: boolean | undefined,
    counts: TransactionCounts,
  ): Promise<Result> {
    const { db, store } = this.#deps
    this.#counts = counts
    let scope!: TransactionScope
    const act = (view: TransactionView): Promise<Result> => {
      scope = new TransactionScope(db, store.clock)
      return this.#selfConflicts.attempt(() => this.#attempt(view, scope, run))
    }
    let result: Result
    try {
      result = await runTransaction(this, this.#isolation, act, counts)
    } catch (error) {
      // An attempt that fails has skipped the turn of the event loop at its end.
      await this.pause()
      const needsAdvice = hasCode(error, 'TRANSACTION_CONFLICT') && this.#latest && hasUnwrittenReads(this.#latest)
      throw needsAdvice ? adviseSnapshot(error as CordilleraError) : error
    }
    if (sync || scope.wantsSync) await store.sync?.()
    scope.emitEvents()
    return result
  }

  override get(key: Key, at: Version, call?: Call): ReadResult<VersionedValue> {
    this.#selfConflicts.noteGet(key)
    return this.#reader.get(key, at, call)
  }

  override scan(plan: ScanPlan, call?: Call): Promise<ScanPage> {
    this.#selfConflicts.noteScan(plan)
    return super.scan(plan, call)
  }

  override count(plan: CountPlan, call?: Call): Promise<number> {
    this.#selfConflicts.noteScan(plan)
    return super.count(plan, call)
  }

  override async commit(change: TransactionChange): Promise<Version> {
    assert(!this.#mayHaveCommitted, 'a transaction that may have committed is not repeated')
    this.#mayHaveCommitted = true
    this.#latest = change
    const { mutations } = change
    try {
      // Like any write, a commit waits for earlier reads of its keys.
      const write = (call?: Call) => super.commit(change, call)
      this.version = await this.#deps.afterEarlierReads(mutations, this.#cancellation, write, () => this.releaseLocks())
    } catch (error) {
      this.#mayHaveCommitted = hasCode(error, 'OUTCOME_UNKNOWN')
      throw this.#selfConflicts.explain(error as CordilleraError, mutations)
    }
    noteWrites(this.#deps.store.source, mutations)
    return this.version
  }

  /** The counts are the message of the tracing channel. */
  onConflict(key: Key): void {
    Object.assign(this.#counts!, { conflictKey: nameOfKey(key) })
  }

  override async backOff(tries: number, sinceMs: number): Promise<boolean> {
    return !this.#selfConflicts.isFound && super.backOff(tries, sinceMs)
  }

  async #attempt<Result>(
    view: TransactionView,
    scope: TransactionScope,
    run: (tx: Tx) => Result | Promise<Result>,
  ): Promise<Result> {
    const lazy = new LazyTransactionProxy(this.#deps, view, scope)
    try {
      const returned = run(lazy.tx)
      const result = await (this.#cancellation?.race(Promise.resolve(returned)) ?? returned)
      if (lazy.isOpen) await unlessCancelled(this.#cancellation, scope.finish())
      if (lazy.isOpen) return result
      throw new LevelError('LEVEL_DATABASE_NOT_OPEN', 'The transaction was closed before its function ended')
    } finally {
      this.#reader.endAttempt()
      const closing = lazy.close()
      if (closing !== undefined) await closing
    }
  }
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
