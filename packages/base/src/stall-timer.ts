import type { Clock, Timer } from './clock.js'

/**
 * The rule for slow clients, on every port: a client has stalled if the node waits for it to send
 * or to read, and no bytes have moved for this long. That is time for TCP to resend a lost packet
 * several times.
 */
export const STALLED_CLIENT_MS = 20_000
/** Node.js reports only finished writes, so larger ones would hide the progress of a slow client. */
export const WRITE_BYTES_MAX = 64 * 1024

/** Calls `onStalled` once a wait for a client has made no progress for `limitMs`. */
export class StallTimer {
  readonly #clock: Clock
  readonly #onStalled: () => void
  readonly #limitMs: number
  #movedAtMs = 0
  /** Set while the node waits. */
  #timer: Timer | undefined

  constructor(clock: Clock, onStalled: () => void, limitMs = STALLED_CLIENT_MS) {
    this.#clock = clock
    this.#onStalled = onStalled
    this.#limitMs = limitMs
  }

  /** Begins a wait, unless one is running. */
  start(): void {
    if (this.#timer !== undefined) return
    this.#timer = this.#clock.after(this.#limitMs, () => this.#check())
    this.onProgress()
  }

  onProgress(): void {
    if (this.#timer !== undefined) this.#movedAtMs = this.#clock.now()
  }

  stop(): void {
    this.#timer?.cancel()
    this.#timer = undefined
  }

  #check(): void {
    const leftMs = this.#movedAtMs + this.#limitMs - this.#clock.now()
    this.#timer = leftMs >= 1 ? this.#clock.after(leftMs, () => this.#check()) : undefined
    if (this.#timer === undefined) this.#onStalled()
  }
}
