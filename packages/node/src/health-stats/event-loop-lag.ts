/** A pause of a few seconds does not move the median, but an overload shows after five. */
const SECONDS = 10

/** Tells a busy event loop from one that was paused once, for example by a debugger. */
export class EventLoopLag {
  /** The worst delay of a timer in each of the last seconds. */
  readonly #worst = new Float64Array(SECONDS)
  #second = 0
  #latest = { totalMs: 0, timers: 0 }

  add(lateMs: number): void {
    this.#latest.totalMs += lateMs
    this.#latest.timers++
    if (lateMs > this.#worst[this.#second]!) this.#worst[this.#second] = lateMs
  }

  onSecond(): void {
    this.#second = (this.#second + 1) % SECONDS
    this.#worst[this.#second] = 0
    this.#latest = { totalMs: 0, timers: 0 }
  }

  /** The worst delay since the last call of {@link onSecond}. */
  get latestMs(): number {
    return this.#worst[this.#second]!
  }

  /** The mean delay since the last call of {@link onSecond}. */
  get meanMs(): number {
    return this.#latest.totalMs / Math.max(1, this.#latest.timers)
  }

  /** Timers were at least this late in half of the last ten seconds. */
  get typicalMs(): number {
    return this.#worst.slice().sort()[SECONDS / 2]!
  }
}
