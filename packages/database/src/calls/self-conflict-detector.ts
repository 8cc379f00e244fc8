import { AsyncLocalStorage } from 'node:async_hooks'
import { CordilleraError, type Key, keyAfter } from '@cordillera/base'
import { isUnconditionalAdd, type Mutation, type Span } from '@cordillera/ranges'

/** The keys that one attempt of a transaction has read through `tx`, and written without it. */
interface Trace {
  readonly source: object
  readonly written: Set<Key>
  readonly read: Span[]
  /** A timer that the function has started keeps its context, and must not fill `written`. */
  isRunning: boolean
}

const traces = new AsyncLocalStorage<Trace>()

/**
 * Call this for every write outside a transaction, with the `source` of its store. The databases
 * of one directory in a thread have one source, and keys include their keyspace.
 */
export function noteWrite(source: object, key: Key): void {
  const trace = traces.getStore()
  if (trace?.isRunning && trace.source === source) trace.written.add(key)
}

/** Like {@link noteWrite}, for a batch. */
export function noteWrites(source: object, writes: readonly { readonly key: Key }[]): void {
  if (traces.getStore() !== undefined) for (const { key } of writes) noteWrite(source, key)
}

/**
 * Ends the retries of a transaction whose function writes one of its keys through the database
 * instead of `tx`. Such a transaction conflicts with itself in every attempt.
 *
 * `AsyncLocalStorage` tells the function's writes from concurrent ones. Only retries are traced.
 */
export class SelfConflictDetector {
  readonly #source: object
  readonly #checksReads: boolean
  #attempts = 0
  #trace: Trace | undefined
  #isFound = false

  constructor(source: object, checksReads: boolean) {
    this.#source = source
    this.#checksReads = checksReads
  }

  /** True once {@link explain} has found such a conflict. */
  get isFound(): boolean {
    return this.#isFound
  }

  noteGet(key: Key): void {
    if (this.#trace !== undefined) this.noteScan({ start: key, end: keyAfter(key) })
  }

  noteScan(span: Span): void {
    if (this.#checksReads) this.#trace?.read.push(span)
  }

  attempt<Result>(run: () => Promise<Result>): Promise<Result> {
    if (this.#attempts++ === 0) return run()
    const trace: Trace = { source: this.#source, written: new Set(), read: [], isRunning: true }
    this.#trace = trace
    return traces.run(trace, run).finally(() => {
      trace.isRunning = false
    })
  }

  /** Returns the error for a commit that has failed. */
  explain(cause: CordilleraError, mutations: readonly Mutation[]): CordilleraError {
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
