/** A ring buffer of the most recent durations. */
export class LatencyWindow {
  readonly #ring = new Float64Array(512)
  #count = 0

  add(durationMs: number): void {
    this.#ring[this.#count++ % this.#ring.length] = durationMs
  }

  get last(): number {
    return this.#ring[(this.#count - 1) % this.#ring.length] ?? 0
  }

  /** Returns 0 if the window is empty. */
  percentile(fraction: number): number {
    const filled = Math.min(this.#count, this.#ring.length)
    if (filled === 0) return 0
    const sorted = this.#ring.slice(0, filled).sort()
    return sorted[Math.min(filled - 1, Math.floor(fraction * filled))]!
  }
}
