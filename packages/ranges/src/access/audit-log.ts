import type { Clock, LogFields, Logger, Timer } from '@cordillera/base'

export interface AuditOptions {
  readonly clock: Clock
  readonly logger: Logger
  readonly auditsWrites?: boolean | undefined
}

/** Repeats are summed up over this time, so that an attacker cannot flood the log. */
const WINDOW_MS = 60_000
/**
 * For each event. Further sources share one line. So an attacker with many addresses cannot fill
 * the log or the memory.
 */
const SOURCES_MAX = 100

type RefusalEvent = 'login-refused' | 'permission-denied'

interface Repeats {
  count: number
  latest: LogFields
}

/** Writes log lines with `"audit":true`. Never pass it a value or a token. */
export class AuditLog {
  readonly auditsWrites: boolean
  readonly #options: AuditOptions
  readonly #repeats: Record<RefusalEvent, Map<string, Repeats>> = {
    'login-refused': new Map(),
    'permission-denied': new Map(),
  }
  #timer: Timer | undefined
  #isClosed = false

  constructor(options: AuditOptions) {
    this.#options = options
    this.auditsWrites = options.auditsWrites === true
  }

  record(event: string, fields: LogFields): void {
    this.#options.logger.info(event, { audit: true, ...fields })
  }

  /** Logs a source's first refusal at once, and then one line a minute, to limit the log's size. */
  refuse(event: RefusalEvent, source: string, fields: LogFields): void {
    if (this.#isClosed) return
    const sources = this.#repeats[event]
    const name = sources.has(source) || sources.size < SOURCES_MAX ? source : ''
    const repeats = sources.get(name)
    if (repeats === undefined) this.#warn(event, { count: 1, latest: fields })
    sources.set(name, { count: repeats === undefined ? 0 : repeats.count + 1, latest: fields })
    this.#schedule()
  }

  close(): void {
    this.#isClosed = true
    this.#timer?.cancel()
    this.#flush()
  }

  #schedule(): void {
    if (!this.#isClosed) this.#timer ??= this.#options.clock.after(WINDOW_MS, () => this.#flush())
  }

  #flush(): void {
    this.#timer = undefined
    for (const [event, sources] of Object.entries(this.#repeats)) {
      for (const [name, repeats] of sources) {
        if (repeats.count === 0) sources.delete(name)
        else this.#warn(event, repeats)
        repeats.count = 0
      }
      if (sources.size > 0) this.#schedule()
    }
  }

  #warn(event: string, { count, latest }: Repeats): void {
    this.#options.logger.warn(event, { audit: true, count, ...latest })
  }
}
