import { badRequest, type Clock, CordilleraError, copyError, isPromise, nextTurn } from '@cordillera/base'
import type { Isolation } from '@cordillera/router'
import { LevelError } from '../level-error.js'
import type { WhileLocked } from '../locks/fencing.js'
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

/** Follows the calls of one attempt of a transaction, so that it commits all its writes or none. */
export class TransactionScope {
  /** The chained batches that are neither written nor closed. */
  readonly batches = new Set<{ readonly length: number }>()
  /** The proxy that the transaction's function gets. */
  tx: object | undefined
  /** The proxies that stand for sublevels of `origin`, each with its sublevel. */
  proxied: Map<unknown, object> | undefined
  /** One of the calls had `sync: true`, which then applies to the commit. */
  wantsSync = false
  /** The attempt is over, so `tx` and everything that came from it are closed. */
  hasEnded = false
  readonly #events: (() => void)[] = []
  /** The first call that failed. */
  #failure: { readonly error: unknown } | undefined
  #pending = 0
  #onIdle: (() => void) | undefined

  /** `origin` is the database that started the transaction. */
  constructor(
    readonly origin: object,
    readonly clock: Clock,
  ) {}

  /** Makes the commit wait for the call, and prevents it if the call fails. */
  track<Result>(call: Promise<Result>): Promise<Result> {
    const onEnd = (): void => {
      if (--this.#pending === 0) this.#onIdle?.()
    }
    this.#pending++
    call.then(onEnd, (error) => {
      this.#failure ??= { error }
      onEnd()
    })
    return call
  }

  /** Tracks all calls of these methods of `target`. */
  trackMethods(target: object, names: readonly string[]): void {
    const methods = target as Record<string, (...args: unknown[]) => unknown>
    for (const name of names) {
      const method = methods[name]!
      methods[name] = (...args) => this.trackCall(() => method.apply(target, args))
    }
  }

  /** Tracks a call that may also throw or return no promise. */
  trackCall(call: () => unknown): unknown {
    try {
      const result = call()
      return isPromise(result) ? this.track(result) : result
    } catch (error) {
      this.#failure ??= { error }
      throw error
    }
  }

  /**
   * Waits for the calls that the function did not await, and for those that they lead to. Throws if
   * a chained batch was left unwritten, or if any call failed. A handler on that call proves nothing,
   * because an async function that nobody awaits has one too.
   */
  async finish(): Promise<void> {
    do {
      if (this.#pending > 0) {
        await new Promise<void>((resolve) => {
          this.#onIdle = resolve
        })
      }
      await nextTurn(this.clock)
    } while (this.#pending > 0)
    if (this.#failure !== undefined) throw endedBy(this.#failure.error)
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

/** The error of a function that returned although a call had failed. It keeps a code of ours. */
function endedBy(error: unknown): Error {
  const { code, message = String(error) } = Object(error) as Partial<LevelError>
  const text =
    `${message}. A failed call on tx ends the transaction, even if its error is caught; ` +
    'avoid the failure, or catch it outside of transaction()'
  if (error instanceof CordilleraError) return copyError(error, text)
  return String(code).startsWith('LEVEL_') ? new LevelError(code!, text, error) : badRequest(text, error)
}
