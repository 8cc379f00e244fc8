/** A round visits every range, so a pause per range keeps its fraction of a core constant. */
export const PAUSE_MS_PER_RANGE = 0.5
/** A change of the fingerprint ends this pause, so it can be long: 16 s for 1,000 ranges. */
const IDLE_MS_PER_RANGE = 32 * PAUSE_MS_PER_RANGE
/** Bounds the delay of work that the fingerprint does not show. */
const IDLE_MS_MAX = 180_000

/**
 * Slows the driver down after a round with nothing to do, so that 10,000 idle ranges cost almost
 * nothing. The pause grows with the number of ranges, and is longer while nothing changes.
 */
export class IdlePlacementPacer {
  #pausedUntilMs = Number.NEGATIVE_INFINITY
  #idlesUntilMs = Number.NEGATIVE_INFINITY
  #fingerprint = ''

  isDue(nowMs: number, fingerprint: () => string): boolean {
    return nowMs >= this.#pausedUntilMs && (nowMs >= this.#idlesUntilMs || fingerprint() !== this.#fingerprint)
  }

  /** Pass no fingerprint if work may soon become due even though nothing changes. */
  pause(nowMs: number, ranges: number, fingerprint: string | undefined): void {
    this.#pausedUntilMs = nowMs + PAUSE_MS_PER_RANGE * ranges
    if (fingerprint === undefined) return
    this.#idlesUntilMs = nowMs + Math.min(IDLE_MS_MAX, IDLE_MS_PER_RANGE * ranges)
    this.#fingerprint = fingerprint
  }

  wake(): void {
    this.#pausedUntilMs = Number.NEGATIVE_INFINITY
    this.#idlesUntilMs = Number.NEGATIVE_INFINITY
  }
}
