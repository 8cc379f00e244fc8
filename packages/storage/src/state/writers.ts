import { CordilleraError, type Logger } from '@cordillera/base'
import type { EngineBatch } from './state-engine.js'

/**
 * Whoever writes to the engine, one behind the other. A write that failed is fatal: what is unflushed can never be made
 * durable here, and everybody is refused from then on (`DISK_FAILED`); after {@link end} with `CLOSED`.
 */
export class Writers {
  readonly #logger: Logger
  #failure: CordilleraError | undefined
  #isEnded = false
  #last: Promise<unknown> = Promise.resolve()
  /** Tasks that have not begun. */
  #waiting = 0
  readonly #onWaiting: () => void

  /** `onWaiting` hears of every task, before it has to wait. */
  constructor(logger: Logger, onWaiting: () => void = () => {}) {
    this.#logger = logger
    this.#onWaiting = onWaiting
  }

  /** Why nothing is written any more, once a write has failed. */
  get failure(): CordilleraError | undefined {
    return this.#failure
  }

  /** Why nothing is served any more. */
  refusal(): CordilleraError | undefined {
    if (this.#failure !== undefined) return this.#failure
    return this.#isEnded ? new CordilleraError('CLOSED') : undefined
  }

  /** Whether a task waits for the one that runs. */
  get isAnyoneWaiting(): boolean {
    return this.#waiting > 0
  }

  /** Runs the task once earlier ones have ended. A patient task does not count as waiting. */
  enqueue<T>(task: () => Promise<T>, isPatient = false): Promise<T> {
    const refusal = this.refusal()
    if (refusal !== undefined) return Promise.reject(refusal)
    if (!isPatient) {
      this.#waiting++
      this.#onWaiting()
    }
    const writer = this.#last.then(() => {
      if (!isPatient) this.#waiting--
      if (this.#failure !== undefined) throw this.#failure
      return task()
    })
    this.#last = writer.catch(() => undefined)
    return writer
  }

  /** Of a task: durable when it resolves. */
  async write(batch: EngineBatch): Promise<void> {
    try {
      await batch.write()
    } catch (error) {
      throw this.fail(error)
    }
  }

  /** Returns the error that everybody gets from now on. */
  fail(cause: unknown): CordilleraError {
    if (this.#failure === undefined) {
      this.#failure = new CordilleraError('DISK_FAILED', { detail: 'the state database could not be written', cause })
      this.#logger.error('state-write-failed', { cause: String(cause) })
    }
    return this.#failure
  }

  /** Nothing new is taken. */
  end(): void {
    this.#isEnded = true
  }

  /** Every task has ended, well or not. */
  async idle(): Promise<void> {
    await this.#last
  }
}
