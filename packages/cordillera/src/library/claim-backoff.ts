const PAUSE_MS_MAX = 1_000

/**
 * Spaces out the attempts to own a directory that is in use, because each may open a LevelDB to
 * take the lock. A pause is half of the time waited so far, so a short wait stays short.
 */
export class ClaimBackoff {
  #firstRefusalMs: number | undefined
  #nextAttemptMs = Number.NEGATIVE_INFINITY

  isDue(nowMs: number): boolean {
    return nowMs >= this.#nextAttemptMs
  }

  onRefused(nowMs: number): void {
    this.#firstRefusalMs ??= nowMs
    this.#nextAttemptMs = nowMs + Math.min((nowMs - this.#firstRefusalMs) / 2, PAUSE_MS_MAX)
  }
}
