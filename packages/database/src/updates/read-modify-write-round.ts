import { Cancellation, hasCode, type Key, promised, type Version } from '@cordillera/base'
import { type Mutation, TIMESTAMPS_PER_MS } from '@cordillera/ranges'
import { runTransaction, type TransactionChange, TransactionView, type ViewedValue } from '@cordillera/router'
import { TransactionScope } from '../calls/transaction-scope.js'
import { storedValueOf } from '../encodings/formats.js'
import { isObserved, type Level } from '../level/guarded-level.js'
import { AbortError } from '../level-error.js'
import { fencingOf } from '../locks/fencing.js'
import { parseWriteOptions } from '../options/write-options.js'
import { type Call, type DatabaseStore, getManyAt, type WriteOperation } from '../store/database-store.js'
import { CallHost } from '../transactions/call-host.js'
import {
  LazyTransactionProxy,
  type ProxiedDatabase,
  type TransactionProxyDeps,
} from '../transactions/lazy-transaction-proxy.js'
import { abort } from '../waiting.js'
import { lifetimeOf, runChange, type UpdateCall } from './update-call.js'

/** The view of a transaction, through which a round runs hooks. */
export type HookedView = ProxiedDatabase & Pick<Level, 'put'>

export interface RoundDeps {
  readonly views: TransactionProxyDeps<HookedView>
  readonly store: DatabaseStore
  /** When the calls were made, which starts the deadline of their read. */
  readonly sinceMs: number
  /** Waits for the earlier reads of the keys that hooks have added. See `UpdateTurn`. */
  afterEarlierReads(keys: readonly Key[], onClear: () => void): Promise<number>
}

/** The result of one call. It counts only once the round's write has succeeded. */
export type UpdateOutcome =
  | { readonly kind: 'written'; readonly value: unknown; readonly events: readonly (() => void)[] }
  | { readonly kind: 'unchanged' }
  | { readonly kind: 'failed'; readonly error: unknown }

const NO_EVENTS: readonly never[] = []
/**
 * A round ends once its calls have handled this many bytes. Each call decodes and encodes the whole
 * value without a pause, and its result stays in memory until the write has succeeded.
 */
const ROUND_BYTES_MAX = 4 << 20

/**
 * One read and one write of a key, on behalf of several calls of `update`. Their functions run one
 * after the other on a buffer, as if each call were a `get` and a `put` in the same transaction.
 */
export class ReadModifyWriteRound {
  /** The outcomes of the latest attempt. Calls without one were aborted, or must wait another round. */
  readonly outcomes = new Map<UpdateCall, UpdateOutcome>()
  readonly #deps: RoundDeps
  readonly #calls: readonly UpdateCall[]
  readonly #key: Key
  /** Only if a call has a signal. */
  readonly #cancellation: Cancellation | undefined
  #call: Call
  /** True once the latest attempt has come as far as its write. */
  hasTriedToWrite = false
  /** A hook has set the option `sync`. */
  #wantsSync = false

  /** The calls have the same key and the same `while`. */
  constructor(deps: RoundDeps, calls: readonly UpdateCall[]) {
    this.#deps = deps
    this.#calls = calls
    this.#key = calls[0]!.storedKey
    this.#cancellation = calls.some(({ cancellation }) => cancellation) ? new Cancellation() : undefined
    this.#call = { sinceMs: deps.sinceMs, cancellation: this.#cancellation }
  }

  /** Call this once all calls are aborted. */
  abort(): void {
    if (this.#cancellation !== undefined) abort(this.#cancellation)
  }

  /**
   * Reads the key and writes it on the condition that it still has that version, which takes at
   * most two requests. Returns the new version, or undefined if no call wrote anything.
   */
  async runConditionally(): Promise<Version | undefined> {
    const [found] = await getManyAt(this.#deps.store, [this.#key], 0, (entry) => entry, this.#call)
    const ifVersion = found?.version ?? 0
    const get = () => found
    const view = new TransactionView({ at: ifVersion, isolation: 'snapshot', get, scan: this.#deps.store.scan })
    await this.#apply(view)
    const change = view.end()
    return change && this.#commit(change, () => this.#writeIf(ifVersion, change.mutations))
  }

  /** Takes one request more, but a transaction reserves its key if it keeps losing. */
  async runAsTransaction(): Promise<Version | undefined> {
    const { store } = this.#deps
    const transactions = store.transactions!
    let isFirst = true
    const openSnapshot = () => {
      // Later attempts follow an answer of the cluster, so they get a deadline of their own.
      const call = isFirst ? this.#call : { cancellation: this.#cancellation }
      isFirst = false
      return transactions.openSnapshot(call)
    }
    const fencing = fencingOf(this.#calls[0]!, store.source)
    const host = new CallHost({ ...transactions, openSnapshot }, fencing, this.#cancellation)
    const send = host.commit.bind(host)
    let version: Version | undefined
    host.commit = async (change: TransactionChange): Promise<Version> => {
      version = await this.#commit(
        change,
        () => send(change, { cancellation: this.#cancellation }),
        () => host.releaseLocks(),
      )
      return version
    }
    // Snapshot isolation would miss that the key has expired, or changed if a hook writes another.
    await runTransaction(host, 'serializable', (view) => this.#apply(view))
    return version
  }

  async #apply(view: TransactionView): Promise<void> {
    this.outcomes.clear()
    this.hasTriedToWrite = false
    let found = await view.read(this.#key)
    let hooked: { readonly lazy: LazyTransactionProxy<HookedView>; readonly scope: TransactionScope } | undefined
    let bytes = 0
    for (const call of this.#calls) {
      if (call.cancellation?.isAborted) continue
      const { context, level } = call
      try {
        const value = context.runInAsyncScope(runChange, undefined, call, found)
        if (value === undefined) this.outcomes.set(call, { kind: 'unchanged' })
        else {
          const lifetime = lifetimeOf(call, found)
          if (isObserved(level)) {
            hooked ??= this.#openView(view)
            const { tx } = hooked.lazy
            const options = { ...call.putOptions, ...lifetime, sublevel: level }
            await context.runInAsyncScope(() => tx.put(call.key(), value, options))
          } else view.write(this.#key, storedValueOf(call.valueEncoding.encode(value)), parseWriteOptions(lifetime))
          // A hook may have changed the value or its expiry.
          found = await view.read(this.#key)
          this.outcomes.set(call, { kind: 'written', value, events: hooked?.scope.takeEvents() ?? NO_EVENTS })
          if (this.#seemsExpired(found, view)) break
        }
      } catch (error) {
        // A hook cannot put a counter after an earlier call of this round has added to it with a
        // bound. So the call starts the next round, where any refusal is its own.
        const isRefused = hooked !== undefined && hasCode(error, 'BAD_REQUEST')
        if (isRefused && this.outcomes.values().some(({ kind }) => kind === 'written')) break
        this.outcomes.set(call, { kind: 'failed', error })
      }
      bytes += found?.value.length ?? 0
      if (bytes >= ROUND_BYTES_MAX) break
    }
    this.#wantsSync = hooked?.scope.wantsSync === true
    if (hooked !== undefined) await hooked.lazy.close()
  }

  /** A later call must not build on a value that expires at once, so it asks the store again. */
  #seemsExpired(written: ViewedValue | undefined, { at }: TransactionView): boolean {
    if (written?.expiresAt === undefined || written.ttlMs !== undefined) return false
    // The view has moved an earlier expiry to just after its own version.
    return written.expiresAt <= Math.max(at + 1, this.#deps.store.clock.wallMs() * TIMESTAMPS_PER_MS)
  }

  /** Unlike the database itself, a view takes writes while the database closes. */
  #openView(view: TransactionView) {
    const scope = new TransactionScope(this.#deps.views.db, this.#deps.store.clock)
    return { lazy: new LazyTransactionProxy(this.#deps.views, view, scope), scope }
  }

  #writeIf(ifVersion: Version, mutations: readonly Mutation[]): Promise<Version> {
    const { store } = this.#deps
    const key = this.#key
    const writes = mutations.map(
      (mutation): WriteOperation => ({
        key: mutation.key,
        value: mutation.kind === 'put' ? mutation.value : undefined,
        ...(mutation.kind === 'add' && { by: mutation.by, min: mutation.min, max: mutation.max }),
        ttlMs: mutation.kind === 'add' ? mutation.ttlMs : mutation.guard?.ttlMs,
        expiresAt: mutation.guard?.expiresAt,
        ifVersion: mutation.key === key ? ifVersion : undefined,
      }),
    )
    // A hook may have moved the write to another key.
    if (!writes.some((write) => write.key === key)) writes.push({ key, value: undefined, isCheck: true, ifVersion })
    const [only] = writes
    if (writes.length > 1 || only?.value === undefined) return store.write(writes, undefined, this.#call)
    return promised<Version>((done) =>
      store.put(key, only.value!, (error, version) => done(error, version ?? 0), only, this.#call),
    )
  }

  /**
   * Sends the write, unless it contains the change of an aborted call. An abort also withdraws a
   * write that has not left the process, and the other calls then start over. A write that has left
   * goes on for their sake, and only the aborted call ends with `OUTCOME_UNKNOWN`.
   */
  async #commit(
    { mutations }: TransactionChange,
    write: () => Promise<Version>,
    onClear = (): void => {},
  ): Promise<Version> {
    const shared = this.#cancellation
    const send = async (): Promise<Version> => {
      const version = await write()
      if (this.#wantsSync) await this.#deps.store.sync?.()
      return version
    }
    const added = mutations.map(({ key }) => key).filter((key) => key !== this.#key)
    // The read was answered, so the write gets a deadline of its own. The oldest call may have only
    // a moment left, which would leave the younger ones with an unknown outcome too.
    let sinceMs = this.#deps.store.clock.now()
    if (added.length > 0) {
      const free = this.#deps.afterEarlierReads(added, onClear)
      sinceMs = Math.max(sinceMs, await (shared?.race(free) ?? free))
    }
    this.#call = { sinceMs, cancellation: shared }
    this.hasTriedToWrite = true
    if (shared === undefined) return send()
    const writers = this.#calls.filter((call) => this.outcomes.get(call)?.kind === 'written')
    if (writers.some(({ cancellation }) => cancellation?.isAborted)) throw new AbortError()
    let waiting = writers.length
    const answers = writers.map(({ cancellation }) => {
      const answer = cancellation?.beginWrite(() => {
        if (--waiting > 0 && shared.mayHaveWritten) answer!(true)
        else abort(shared)
      })
      return answer
    })
    let mayHaveWritten = true
    try {
      return await shared.race(send())
    } catch (error) {
      mayHaveWritten = hasCode(error, 'OUTCOME_UNKNOWN')
      throw error
    } finally {
      for (const answer of answers) answer?.(mayHaveWritten)
    }
  }
}
