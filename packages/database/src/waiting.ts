import { CordilleraError } from '@cordillera/base'
import type { AbstractLevel } from 'abstract-level'
import { AbortError } from './level/level-error.js'

/** A database, as seen by the things that wait for it to open and end when it closes. */
export type Lifecycle = Pick<AbstractLevel<unknown>, 'status' | 'deferAsync' | 'attachResource' | 'detachResource'>

/** Runs `run` once opening has succeeded or failed. `run` must not throw synchronously. */
export function afterOpening<Result>(db: Lifecycle, run: () => Promise<Result>): Promise<Result> {
  return db.status === 'opening' ? db.deferAsync(run) : run()
}

/**
 * Starts a call unless `signal` is aborted, and stops waiting for it once it is. The error is
 * `OUTCOME_UNKNOWN` if `mayHaveWritten()` is true at that moment, and `LEVEL_ABORTED` otherwise.
 */
export function untilAborted<Result>(
  signal: AbortSignal | null | undefined,
  start: () => Promise<Result>,
  mayHaveWritten = (): boolean => false,
): Promise<Result> {
  if (!signal) return start()
  if (signal.aborted) return Promise.reject(new AbortError(signal.reason))
  let onAbort: () => void
  return new Promise<Result>((resolve, reject) => {
    onAbort = () => reject(mayHaveWritten() ? abortedWrite(signal.reason) : new AbortError(signal.reason))
    signal.addEventListener('abort', onAbort)
    start().then(resolve, reject)
  }).finally(() => signal.removeEventListener('abort', onAbort))
}

function abortedWrite(cause: unknown): CordilleraError {
  return new CordilleraError('OUTCOME_UNKNOWN', { detail: 'the write was aborted, but may still happen', cause })
}
