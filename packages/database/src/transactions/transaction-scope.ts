import { badRequest, type Clock, nextTurn } from '@cordillera/base'
import type { Isolation } from '@cordillera/router'
import type { WhileLocked } from '../coordination/fencing.js'
import type { Durability, VersionListener } from '../options/write-options.js'

/** These apply to the whole transaction. Calls on `tx` refuse `while` and `onVersion`. */
export interface TransactionOptions extends VersionListener, WhileLocked, Durability {
  /**
   * Defaults to `'serializable'`, which commits only if no one else has changed the keys and ranges
   * that it has read or written, including absent keys. `'snapshot'` checks only the written keys,
   * so choose it only if the others may be out of date at the commit.
   */
  readonly isolation?: Isolation | undefined
  /**
   * Give up once this is aborted. The call fails with `LEVEL_ABORTED` and writes nothing, or with
   * `OUTCOME_UNKNOWN` if the commit had been sent.
   */
  readonly signal?: AbortSignal | undefined
}

export interface Emitter {
  listenerCount(name: string): number
  on(name: string, listener: (what: unknown) => void): unknown
  emit(name: string, what: unknown): unknown
}

const STAY_OPEN = new Error('the view stays open')

/**
 * A new database or sublevel defers its calls until it has opened. In a transaction, later calls
 * would overtake them, and the wrong write would win. `abstract-level` cannot open synchronously,
 * but a `close()` that fails sets the status to 'open' at once. A view has nothing else to open.
 *
 * The close fails when it emits 'closing'. A listener cannot do this job, because zone.js runs
 * microtasks while one is added, and the view would start to open by itself.
 */
export function openAtOnce(view: Pick<Emitter, 'emit'> & { close(): Promise<void> }): void {
  const { emit } = view
  view.emit = () => {
    throw STAY_OPEN
  }
  view.close().catch(() => {})
  view.emit = emit
}

/** The application may replace the global `Promise`, before or after it loads this module. */
const NativePromise = (async () => {})().constructor as PromiseConstructor

/** A promise that knows whether the application has awaited it or attached a handler. */
class ObservedPromise<T> extends NativePromise<T> {
  static override get [Symbol.species](): PromiseConstructor {
    return NativePromise
  }

  isObserved = false

  // biome-ignore lint/suspicious/noThenProperty: this is a promise.
  override then<A = T, B = never>(
    onValue?: ((value: T) => A | PromiseLike<A>) | null,
    onError?: ((error: unknown) => B | PromiseLike<B>) | null,
  ): Promise<A | B> {
    this.isObserved = true
    return super.then(onValue, onError)
  }
}

/** Follows the calls of one attempt of a transaction, so that it commits all its writes or none. */
export class TransactionScope {
  /** The chained batches that are neither written nor closed. */
  readonly batches = new Set<{ readonly length: number }>()
  /** The proxy that the transaction's function gets. */
  tx: object | undefined
  /** One of the calls had `sync: true`, which then applies to the commit. */
  wantsSync = false
  /** The attempt is over, so `tx` and everything that came from it are closed. */
  hasEnded = false
  readonly #events: (() => void)[] = []
  readonly #failures: { error: unknown; isHandled(): boolean }[] = []
  #pending = 0
  #onIdle: (() => void) | undefined
  #hasReturned = false

  /** `origin` is the database that started the transaction. */
  constructor(
    readonly origin: object,
    readonly clock: Clock,
  ) {}

  track<Result>(call: Promise<Result>): Promise<Result> {
    this.#pending++
    const tracked = new ObservedPromise<Result>((resolve, reject) => call.then(resolve, reject))
    const onEnd = (): void => {
      if (--this.#pending === 0) this.#onIdle?.()
    }
    NativePromise.prototype.then.call(tracked, onEnd, (error) => {
      const isLate = this.#hasReturned
      this.#failures.push({ error, isHandled: () => tracked.isObserved && !isLate })
      onEnd()
    })
    return tracked
  }

  /** Like `track`, for a read ahead, whose failure the application may never ask for. */
  wait<Result>(call: Promise<Result>): Promise<Result> {
    void this.track(call.catch(() => {}))
    return call
  }

  /**
   * Waits for the calls that the function did not await, and for those that they lead to. Throws if
   * a call failed and the function could not react, or if a chained batch was left unwritten.
   */
  async finish(): Promise<void> {
    this.#hasReturned = true
    do {
      if (this.#pending > 0) {
        await new Promise<void>((resolve) => {
          this.#onIdle = resolve
        })
      }
      await nextTurn(this.clock)
    } while (this.#pending > 0)
    for (const { error, isHandled } of this.#failures) if (!isHandled()) throw error
    for (const { length } of this.batches) {
      if (length > 0) throw badRequest('the transaction left a chained batch open; call its write() or close()')
    }
  }

  /** Holds back the events of `view`, for `origin` to emit after the commit. */
  relayEvents(view: Emitter, origin: Emitter): void {
    for (const name of ['write', 'clear']) {
      if (origin.listenerCount(name) > 0) view.on(name, (what) => this.#events.push(() => origin.emit(name, what)))
    }
  }

  /** Hands over the events so far, for a caller that emits them itself. */
  takeEvents(): (() => void)[] {
    return this.#events.splice(0)
  }

  emitEvents(): void {
    for (const emit of this.#events) emit()
  }
}
