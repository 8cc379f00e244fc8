import type { Cancellation, CordilleraError, Done, Version } from '@cordillera/base'
import type { ScanPlan } from '@cordillera/ranges'
import type { PageSource } from '../scans/scan-read-ahead.js'
import type { PageResult } from './range-batch.js'

type RequestDispatcher = Pick<PageSource, 'abandon'>
type WriteDispatcher = RequestDispatcher & { mayHaveProposed(done: Done<Version>): boolean }

/**
 * Returns the callback for a write that can make its call take effect. An abort takes the write out
 * of its queue, and the write's answer then tells the caller whether it may have been applied.
 */
export function cancellableWrite(
  dispatcher: WriteDispatcher,
  cancellation: Cancellation | undefined,
  done: Done<Version>,
): Done<Version> {
  if (cancellation === undefined) return done
  const onAnswer: Done<Version> = (error, result) => {
    endWrite(mayHaveWritten(error))
    done(error, result)
  }
  const endWrite = cancellation.beginWrite(
    () => dispatcher.abandon([onAnswer]),
    () => dispatcher.mayHaveProposed(onAnswer),
  )
  return onAnswer
}

/** Like {@link cancellableWrite}, for a read, or for a step that only prepares a commit. */
export function cancellable<Result>(
  dispatcher: RequestDispatcher,
  cancellation: Cancellation | undefined,
  done: Done<Result>,
): Done<Result> {
  if (cancellation === undefined) return done
  const onAnswer: Done<Result> = (error, result) => {
    stopListening()
    done(error, result)
  }
  const stopListening = cancellation.onEnd(() => dispatcher.abandon([onAnswer]))
  return onAnswer
}

/** The pages of one scan. It keeps their callbacks, because the scan abandons pages by them too. */
export class CancellablePageSource implements PageSource {
  readonly activeReadAheads: PageSource['activeReadAheads']
  readonly close: () => void
  readonly #source: PageSource
  readonly #cancellation: Cancellation
  readonly #callbacks: object[] = []

  constructor(source: PageSource, cancellation: Cancellation) {
    this.activeReadAheads = source.activeReadAheads
    this.#source = source
    this.#cancellation = cancellation
    this.close = cancellation.onEnd(() => source.abandon(this.#callbacks))
  }

  readPage(span: ScanPlan, deadlineMs: number, done: Done<PageResult>): void {
    this.#callbacks.push(done)
    this.#source.readPage(span, deadlineMs, done)
    if (this.#cancellation.isAborted) this.#source.abandon([done])
  }

  tryClip(span: ScanPlan): ScanPlan | undefined {
    return this.#source.tryClip(span)
  }

  abandon(dones: Iterable<object>): void {
    this.#source.abandon(dones)
  }
}

/** A step that a split has scattered may have been applied before the split. */
function mayHaveWritten(error: CordilleraError | undefined): boolean {
  return error === undefined || error.code === 'OUTCOME_UNKNOWN' || error.details?.scattered === true
}
