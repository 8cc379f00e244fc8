import { AsyncLocalStorage } from 'node:async_hooks'
import { CordilleraError, type Key, keyAfter } from '@cordillera/base'
import { isUnconditionalAdd, type Mutation } from '@cordillera/ranges'
import type { TransactionHost } from '@cordillera/router'
import type { StoreTransactions } from '../store/database-store.js'

const tracedWrites = new AsyncLocalStorage<{ readonly source: object; readonly written: Set<Key> }>()
// All databases share these counters, which only decide when to trace, and never what was found.
let tracedAttempts = 0
let plainWrites = 0

/** A transaction that keeps losing is traced this often, even without a plain write in sight. */
const TRACE_EVERY_ATTEMPTS = 6

/** Call this for every write outside a transaction, with the `source` of its store. */
export function noteWrite(source: object, key: Key): void {
  plainWrites++
  if (tracedAttempts > 0) traceWrite(source, key)
}

/** The databases of one directory in a thread have one source, and keys include their keyspace. */
function traceWrite(source: object, key: Key): void {
  const trace = tracedWrites.getStore()
  if (trace?.source === source) trace.written.add(key)
}

/**
 * Ends the retries of a transaction whose function writes one of its keys through the database
 * instead of `tx`. Such a transaction conflicts with itself in every attempt.
 *
 * Only `AsyncLocalStorage` can tell the function's writes from concurrent ones, and on Node.js 20
 * it slows every promise. So it is on only for the first retry after a conflict that a plain write
 * of this thread may have caused.
 */
export class SelfConflictDetector {
  readonly host: TransactionHost
  readonly #source: object
  #attempts = 0
  #plainWritesAtStart = 0
  #wasTraced = false
  #trace: { written: Set<Key>; read: { start: Key; end: Key | null }[] } | undefined
  #isFound = false

  constructor(host: StoreTransactions, source: object, checksReads: boolean) {
    this.#source = source
    this.host = {
      ...host,
      get: (key, ...rest) => {
        if (checksReads) this.#trace?.read.push({ start: key, end: keyAfter(key) })
        return host.get(key, ...rest)
      },
      scan: (plan, call) => {
        if (checksReads) this.#trace?.read.push(plan)
        return host.scan(plan, call)
      },
      count: (plan, call) => {
        if (checksReads) this.#trace?.read.push(plan)
        return host.count(plan, call)
      },
      commit: (change) =>
        host.commit(change).then(
          (version) => {
            if (tracedAttempts > 0) for (const { key } of change.mutations) traceWrite(source, key)
            return version
          },
          (error) => Promise.reject(this.#explain(error, change.mutations)),
        ),
      backOff: async (...args) => !this.#isFound && host.backOff(...args),
    }
  }

  attempt<Result>(run: () => Promise<Result>): Promise<Result> {
    const isSuspect = this.#attempts++ > 0 && !this.#wasTraced && plainWrites !== this.#plainWritesAtStart
    this.#plainWritesAtStart = plainWrites
    this.#trace = undefined
    if (!isSuspect && this.#attempts % TRACE_EVERY_ATTEMPTS !== 0) return run()
    this.#wasTraced = true
    this.#trace = { written: new Set(), read: [] }
    tracedAttempts++
    return tracedWrites.run({ source: this.#source, written: this.#trace.written }, run).finally(() => {
      if (--tracedAttempts === 0) tracedWrites.disable()
    })
  }

  #explain(cause: CordilleraError, mutations: readonly Mutation[]): CordilleraError {
    if (this.#trace === undefined || cause.code !== 'TRANSACTION_CONFLICT') return cause
    const { written, read } = this.#trace
    const wasRead = (key: Key): boolean => read.some(({ start, end }) => key >= start && (end === null || key < end))
    const isOverwritten = (mutation: Mutation): boolean => !isUnconditionalAdd(mutation) && written.has(mutation.key)
    this.#isFound = mutations.some(isOverwritten) || [...written].some(wasRead)
    if (!this.#isFound) return cause
    const detail = 'the transaction conflicts with a write that its own function made through db; write through tx'
    return new CordilleraError('TRANSACTION_CONFLICT', { detail, cause })
  }
}
