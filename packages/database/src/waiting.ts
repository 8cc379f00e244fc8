import { badRequest, Cancellation, CordilleraError } from '@cordillera/base'
import type { AbstractLevel } from 'abstract-level'
import { AbortError } from './level-error.js'

/** A database, as seen by the things that wait for it to open and end when it closes. */
export type Lifecycle = Pick<AbstractLevel<unknown>, 'status' | 'deferAsync' | 'attachResource' | 'detachResource'>

/** Runs `run` once opening has succeeded or failed. `run` must not throw synchronously. */
export function afterOpening<Result>(db: Lifecycle, run: () => Promise<Result>): Promise<Result> {
  return db.status === 'opening' ? db.deferAsync(run) : run()
}

/**
 * Starts a call unless `signal` is aborted, and cancels it once it is. `start` must pass the
 * cancellation on to every write. The error is `OUTCOME_UNKNOWN` if one of them may have taken
 * effect, and `LEVEL_ABORTED` otherwise.
 */
export function untilAborted<Result>(
  signal: AbortSignal | null | undefined,
  start: (cancellation?: Cancellation) => Promise<Result>,
): Promise<Result> {
  if (!signal) return start()
  if (signal.aborted) return Promise.reject(new AbortError(signal.reason))
  const cancellation = new Cancellation()
  // A hook can abort the signal while the call starts.
  const stopListening = onAbort(signal, () => abort(cancellation, signal.reason))
  const started = new Promise<Result>((resolve) => resolve(start(cancellation)))
  return cancellation.race(started).finally(stopListening)
}

export function checkSignal(signal: AbortSignal): void {
  if (typeof signal.addEventListener !== 'function' || typeof signal.removeEventListener !== 'function')
    throw badRequest('signal must be an AbortSignal')
}

class AbortListeners extends Set<() => void> {
  readonly callAll = (): void => {
    for (const listener of this) listener()
  }
}

const abortListeners = new WeakMap<AbortSignal, AbortListeners>()

/**
 * Calls `listener` once `signal` is aborted, unless the returned function has removed it. All calls
 * share one event listener, because Node.js warns about more than ten, and searches them linearly.
 */
export function onAbort(signal: AbortSignal, listener: () => void): () => void {
  const listeners = abortListeners.get(signal) ?? new AbortListeners()
  if (listeners.size === 0) {
    abortListeners.set(signal, listeners)
    signal.addEventListener('abort', listeners.callAll)
  }
  listeners.add(listener)
  return () => {
    if (listeners.delete(listener) && listeners.size === 0) signal.removeEventListener('abort', listeners.callAll)
  }
}

export function abort(cancellation: Cancellation, cause?: unknown): void {
  const detail = 'the write was aborted after it had been sent, so it may still take effect'
  cancellation.abort((mayHaveWritten) =>
    mayHaveWritten ? new CordilleraError('OUTCOME_UNKNOWN', { detail, cause }) : new AbortError(cause),
  )
}

/** Settles like `work`, unless the call is cancelled first. */
export function unlessCancelled<Result>(
  cancellation: Cancellation | undefined,
  work: Promise<Result>,
): Promise<Result> {
  return cancellation === undefined ? work : cancellation.race(work)
}

/**
 * The internal option that carries a call's cancellation through `abstract-level`, to the private
 * methods. It is no symbol, because `clear` would drop that.
 */
export const CANCELLATION = 'cordillera:cancellation'

export interface Cancellable {
  readonly [CANCELLATION]?: Cancellation | undefined
}

export function withCancellation<Options extends object>(
  options: Options,
  cancellation: Cancellation | undefined,
): Options & Cancellable {
  return cancellation === undefined ? options : { ...options, [CANCELLATION]: cancellation }
}

/** Listeners may pass an event on, even as JSON, so it must not carry the internal option. */
export function withoutCancellation(options: Cancellable | undefined): object | undefined {
  if (options?.[CANCELLATION] === undefined) return options
  const { [CANCELLATION]: _, ...rest } = options
  return rest
}
