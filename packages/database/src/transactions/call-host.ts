import type { Cancellation, Key, Version } from '@cordillera/base'
import type { ScanPage, ScanPlan, VersionedValue } from '@cordillera/ranges'
import type { CountPlan, LockWaiter, ReadResult, TransactionChange, TransactionHost } from '@cordillera/router'
import type { Fencing } from '../locks/fencing.js'
import type { Call, OpenSnapshot, StoreTransactions } from '../store/database-store.js'

/** The host of one transaction. It applies the call's `signal` and `while` to the store's operations. */
export class CallHost implements TransactionHost {
  readonly #store: StoreTransactions
  readonly #fencing: Fencing | undefined
  readonly #call: { readonly cancellation: Cancellation } | undefined
  #lockWaiter: LockWaiter | undefined

  constructor(store: StoreTransactions, fencing: Fencing | undefined, cancellation: Cancellation | undefined) {
    this.#store = store
    this.#fencing = fencing
    this.#call = cancellation && { cancellation }
  }

  /** The snapshot is fenced too, because a transaction that only reads has no commit. */
  openSnapshot(): Promise<OpenSnapshot> {
    if (this.#fencing === undefined) return this.#store.openSnapshot(this.#call)
    return this.#fencing.openSnapshot(() => this.#store.openSnapshot(this.#call))
  }

  get(key: Key, at: Version, ofRead?: Call): ReadResult<VersionedValue> {
    return this.#read(ofRead, (call) => this.#store.get(key, at, call))
  }

  tryGetSync(key: Key, at: Version): VersionedValue | undefined | 'deferred' | 'remote' {
    return this.#store.tryGetSync === undefined ? 'remote' : this.#store.tryGetSync(key, at)
  }

  pause(): Promise<void> | undefined {
    return this.#store.pause()
  }

  scan(plan: ScanPlan, ofRead?: Call): Promise<ScanPage> {
    return this.#read(ofRead, (call) => this.#store.scan(plan, call))
  }

  count(plan: CountPlan, ofRead?: Call): Promise<number> {
    return this.#read(ofRead, (call) => this.#store.count(plan, call))
  }

  /** A commit brings its own `call`. */
  commit(change: TransactionChange, call?: Call): Promise<Version> {
    if (this.#fencing === undefined) return this.#store.commit(change, call)
    return this.#fencing.write((fence) => this.#store.commit({ fence, ...change }, call))
  }

  backOff(tries: number, sinceMs: number): Promise<boolean> {
    return this.#store.backOff(tries, sinceMs)
  }

  newLockWaiter(): LockWaiter | undefined {
    this.#lockWaiter = this.#store.newLockWaiter?.(this.#call)
    return this.#lockWaiter
  }

  /** Gives up the keys that the transaction holds in its router's queues. */
  releaseLocks(): void {
    this.#lockWaiter?.release()
  }

  get reserve(): TransactionHost['reserve'] {
    const { reserve } = this.#store
    return reserve && ((plan) => reserve(plan, this.#call))
  }

  now(): number {
    return this.#store.now()
  }

  /** A read that has its own cancellation also ends with the transaction. */
  #read<Result>(ofRead: Call | undefined, start: (call: Call | undefined) => Promise<Result>): Promise<Result> {
    if (this.#call === undefined) return start(ofRead)
    const own = ofRead?.cancellation
    if (own === undefined) return start(this.#call)
    const stopListening = this.#call.cancellation.onEnd((error) => own.abort(() => error))
    return start(ofRead).finally(stopListening)
  }
}
