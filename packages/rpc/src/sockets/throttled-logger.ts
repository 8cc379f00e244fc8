import type { Clock, LogFields, Logger } from '@cordillera/base'

/** A failing dial repeats every few seconds. One line a minute shows that the problem lasts. */
const REPEAT_MS = 60_000
/**
 * Further keys share one warning per event. Any sender can cause new keys, so their number needs a
 * limit.
 */
const KEYS_MAX = 256

/** Keeps outsiders from flooding the log: warns once a minute per event and key. */
export class ThrottledLogger {
  readonly #logger: Logger
  readonly #clock: Clock
  /** Oldest first. */
  readonly #loggedAt = new Map<string, number>()

  constructor(logger: Logger, clock: Clock) {
    this.#logger = logger
    this.#clock = clock
  }

  debug(event: string, fields: LogFields): void {
    this.#logger.debug(event, fields)
  }

  warn(event: string, key: string, fields: LogFields): void {
    const nowMs = this.#clock.now()
    for (const [logged, atMs] of this.#loggedAt) {
      if (nowMs - atMs < REPEAT_MS) break
      this.#loggedAt.delete(logged)
    }
    const id = this.#loggedAt.size < KEYS_MAX ? `${event} ${key}` : event
    if (this.#loggedAt.has(id)) {
      this.#logger.debug(event, fields)
      return
    }
    this.#loggedAt.set(id, nowMs)
    this.#logger.warn(event, fields)
  }
}
