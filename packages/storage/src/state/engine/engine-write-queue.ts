import { CordilleraError, hasCode, InvariantViolation, type Logger } from '@cordillera/base'
import type { EngineBatch } from './state-engine.js'

/**
 * Runs the tasks that write to the engine, one at a time. After a failed write, all tasks are
 * refused with `DISK_FAILED`, or `STATE_DAMAGED` if that was the cause. After {@link end}, new ones
 * are refused with `CLOSED`.
 */
export class EngineWriteQueue {
  readonly #logger: Logger
  /** Set if the log skips syncs. The state on disk must never be ahead of the log on disk. */
  syncLog: (() => Promise<void>) | undefined
  #failure: CordilleraError | undefined
  #isEnded = false
  /** Not a `Semaphore`, which would start a task in the middle of its caller's changes. */
  #last: Promise<unknown> = Promise.resolve()
  #waiting = 0
  readonly #onWaiting: () => void

  /** `onWaiting` is called whenever an urgent task is enqueued. */
  constructor(logger: Logger, onWaiting: () => void = () => {}) {
    this.#logger = logger
    this.#onWaiting = onWaiting
  }

  get failure(): CordilleraError | undefined {
    return this.#failure
  }

  /** The error for new requests, if the store has failed or closed. */
  refusal(): CordilleraError | undefined {
    if (this.#failure !== undefined) return this.#failure
    return this.#isEnded ? new CordilleraError('CLOSED') : undefined
  }

  /** Throws the {@link refusal}, if there is one. */
  assertServing(): void {
    const refusal = this.refusal()
    if (refusal !== undefined) throw refusal
  }

  get hasUrgentTask(): boolean {
    return this.#waiting > 0 || this.#isEnded
  }

  /** Unless `canWait` is set, the task is urgent: it ends a flush's wait for the safe point. */
  enqueue<T>(task: () => Promise<T>, canWait = false): Promise<T> {
    const refusal = this.refusal()
    if (refusal !== undefined) return Promise.reject(refusal)
    if (!canWait) {
      this.#waiting++
      this.#onWaiting()
    }
    const result = this.#last.then(() => {
      if (!canWait) this.#waiting--
      if (this.#failure !== undefined) throw this.#failure
      return task()
    })
    this.#last = result.catch(() => undefined)
    return result
  }

  /** Call only from a task. */
  async write(batch: EngineBatch): Promise<void> {
    try {
      if (this.syncLog) await this.syncLog()
      await batch.write()
    } catch (error) {
      throw this.fail(error)
    }
  }

  /** Stops the store, and returns the error for all callers. */
  fail(cause: unknown): CordilleraError {
    if (this.#failure === undefined) {
      this.#failure = stateFailure(cause)
      // Only a closing engine refuses a batch that way, and it is then unharmed.
      if (!hasCode(cause, 'DISK_FULL')) this.#logger.error('state-write-failed', { cause: String(cause) })
    }
    return this.#failure
  }

  /** Closing counts as an urgent task. */
  end(): void {
    this.#isEnded = true
    this.#onWaiting()
  }

  async idle(): Promise<void> {
    await this.#last
  }
}

/** The error with which the store stops. A bug must not send an administrator to check the disk. */
function stateFailure(cause: unknown): CordilleraError {
  if (hasCode(cause, 'STATE_DAMAGED')) return cause as CordilleraError
  if (cause instanceof InvariantViolation) {
    const detail = `the state store broke its invariant "${cause.message}". Please report this bug with the node's log`
    return new CordilleraError('INTERNAL', { detail, cause })
  }
  return new CordilleraError('DISK_FAILED', { detail: 'the state database could not be written', cause })
}
