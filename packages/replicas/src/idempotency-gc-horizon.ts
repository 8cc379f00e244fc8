import type { Clock, Version } from '@cordillera/base'
import { IDEMPOTENCY_MS } from '@cordillera/ranges'

/** Ten minutes then take about 60 notes, and a record outlives them by only some seconds. */
const NOTED_EVERY_MS = 10_000

/**
 * Tracks a timestamp that is at least ten minutes old by the local monotonic clock. Idempotency
 * records therefore last ten minutes even if the oracle's clock jumps.
 */
export class IdempotencyGcHorizon {
  readonly #clock: Clock
  readonly #noted: { readonly timestamp: Version; readonly atMs: number }[] = []
  #tenMinutesAgo: Version = 0

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Records an issued timestamp. Returns one from ten minutes ago, or 0 until then. */
  note(timestamp: Version): Version {
    const nowMs = this.#clock.now()
    const noted = this.#noted
    const last = noted[noted.length - 1]
    if (last !== undefined && nowMs - last.atMs < NOTED_EVERY_MS) return this.#tenMinutesAgo
    noted.push({ timestamp, atMs: nowMs })
    while (noted.length > 0 && nowMs - noted[0]!.atMs >= IDEMPOTENCY_MS)
      this.#tenMinutesAgo = Math.max(this.#tenMinutesAgo, noted.shift()!.timestamp)
    return this.#tenMinutesAgo
  }
}
