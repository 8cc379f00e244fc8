import { Deferred } from '@cordillera/base'
import type { AbstractLevel, AbstractOpenOptions } from 'abstract-level'

type Level = Pick<AbstractLevel<unknown>, 'status' | 'open'>

/**
 * `abstract-level` runs the calls of `open()` and `close()` one after the other. An attempt to open
 * can take 30 s to fail, so this class keeps that queue from growing with every call.
 */
export class StatusChanges {
  readonly #level: Level
  /** Undefined until the first attempt to open begins. */
  #closing: Deferred | undefined
  #pendingCloses = 0

  constructor(level: Level) {
    this.#level = level
  }

  /** Notes that an attempt to open begins. The result resolves if `close()` is called. */
  beginAttempt(): Promise<void> {
    this.#closing = new Deferred()
    return this.#closing.promise
  }

  /** A call without options shares the outcome of the attempt that is under way. */
  open(options: AbstractOpenOptions | undefined, open: (options: AbstractOpenOptions) => Promise<void>): Promise<void> {
    // A new database has the status `opening` even before its first attempt.
    const isAttempting = this.#level.status === 'opening' && this.#closing !== undefined
    if (options !== undefined || !isAttempting || this.#pendingCloses > 0) return open(options ?? {})
    return open({ passive: true }).catch((error) => {
      throw error.cause?.code === 'LEVEL_HOOK_ERROR' ? error.cause : error
    })
  }

  /** Calls `onEnd` when `close` has succeeded or failed. */
  close(close: () => Promise<void>, onEnd: () => void): Promise<void> {
    this.#closing?.resolve()
    this.#pendingCloses++
    const closing = close()
    const end = (): void => {
      this.#pendingCloses--
      onEnd()
    }
    // A passive `open()` only waits for the status to settle. A handler on `closing` would hide an
    // unhandled rejection, and a derived promise would settle after a queued `open()` has begun.
    this.#level.open({ passive: true }).then(end, end)
    return closing
  }
}
