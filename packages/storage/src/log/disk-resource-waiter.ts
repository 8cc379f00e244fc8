import { type Clock, Deferred, isOutOfDescriptors, type Logger, waitAtMost } from '@cordillera/base'

export type DiskResource = 'space' | 'descriptors'

/** Nothing reports that space or a file descriptor has become free, so the log polls. */
const RETRY_MS = 100

/** Makes the log wait while it cannot go on without disk space or a descriptor (decision 0021). */
export class DiskResourceWaiter {
  /** The resource that the log is waiting for, if any. */
  lacking: DiskResource | undefined
  /** When the last wait ended. The time before that says nothing about the speed of the disk. */
  endedAtMs = Number.NEGATIVE_INFINITY
  /** True once a step has failed only because it was not allowed to wait. */
  hasGivenUp = false
  readonly #clock: Clock
  readonly #logger: Logger
  #isAllowed = false
  #woken: Deferred | undefined

  constructor({ clock, logger }: { readonly clock: Clock; readonly logger: Logger }) {
    this.#clock = clock
    this.#logger = logger
  }

  /** A log that is opening or closing must not wait, because the wait might never end. */
  allow(isAllowed: boolean): void {
    this.#isAllowed = isAllowed
    this.#woken?.resolve()
  }

  /** Repeats `step` for as long as it fails with a shortage. Only one step may wait at a time. */
  async repeat<Result>(step: () => Promise<Result>, isShortage: (error: unknown) => boolean): Promise<Result> {
    try {
      for (;;) {
        try {
          return await step()
        } catch (error) {
          if (!isShortage(error)) throw error
          await this.#pause(error)
        }
      }
    } finally {
      if (this.lacking !== undefined) this.endedAtMs = this.#clock.now()
      this.lacking = undefined
    }
  }

  async #pause(shortage: unknown): Promise<void> {
    this.hasGivenUp = !this.#isAllowed
    if (this.hasGivenUp) throw shortage
    const lacking = isOutOfDescriptors(shortage) ? 'descriptors' : 'space'
    if (lacking !== this.lacking) this.#logger.warn('log-waiting', { lacking })
    this.lacking = lacking
    this.#woken = new Deferred()
    await waitAtMost(this.#clock, RETRY_MS, this.#woken.promise)
  }
}
