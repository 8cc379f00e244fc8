/** A new link may be slow. At 1 Mbit/s, this much delays a heartbeat by a quarter of a second. */
const START_BYTES = 32 * 1024
/** Still about ten packets, so that TCP can detect a lost one from those that follow it. */
const WINDOW_BYTES_MIN = 16 * 1024
/** Fills 1 Gbit/s over a round trip of 100 ms. */
const WINDOW_BYTES_MAX = 16 * 1024 * 1024
/** Echoes free the window in quarters, so the sender need not stop for a whole round trip. */
const MARKS_PER_WINDOW = 4
/** Only marked data excuses a late pong for long. At 1 Mbit/s, this much takes two seconds. */
const UNMARKED_BYTES_MAX = 256 * 1024
/** Data waits about twice this long in the kernel and the network, plus one more round trip. */
const QUEUE_MS = 25
/** The fraction of a full window that is left after a period, and of any window after a tick. */
const KEPT_PER_PERIOD = 0.875
/**
 * The window of an idle link halves in about 14 seconds, so it survives short gaps between bursts.
 */
const KEPT_PER_TICK = 0.995

/**
 * Limits the data that is on its way to a peer, because nothing can overtake it (decision 0012).
 *
 * The sender puts a *mark* after every quarter of a window, and the peer echoes it. The window is
 * twice the data that the link has lately carried in one *period*: a round trip plus
 * {@link QUEUE_MS}. A busy peer echoes late, but many marks at once, so it keeps a large window.
 *
 * This is window-based flow control. In HTTP/2, the receiver grants a window to protect its memory.
 * Here the sender chooses it, to keep the queues in the network short.
 */
export class SendWindow {
  #bytes = START_BYTES
  #unmarkedBytes = 0
  #unechoedBytes = 0
  #periodBeganMs = Number.NEGATIVE_INFINITY
  #periodBytes = 0

  get roomBytes(): number {
    return this.#bytes - this.#unmarkedBytes - this.#unechoedBytes
  }

  /** The longest distance between two marks. */
  get stepBytes(): number {
    return Math.floor(this.#bytes / MARKS_PER_WINDOW)
  }

  get isMarkDue(): boolean {
    return this.#unmarkedBytes >= Math.min(this.stepBytes, UNMARKED_BYTES_MAX)
  }

  get awaitsEcho(): boolean {
    return this.#unechoedBytes > 0
  }

  onSent(bytes: number): void {
    this.#unmarkedBytes += bytes
  }

  /** Returns the bytes since the previous mark. */
  takeMark(nowMs: number, roundTripMs: number): number {
    if (!this.awaitsEcho) this.#tryBeginPeriod(nowMs, roundTripMs)
    const bytes = this.#unmarkedBytes
    this.#unmarkedBytes = 0
    this.#unechoedBytes += bytes
    return bytes
  }

  onEcho(claimedBytes: number, nowMs: number, roundTripMs: number): void {
    const wasFull = this.roomBytes <= 0
    const bytes = Math.min(claimedBytes, this.#unechoedBytes)
    this.#unechoedBytes -= bytes
    if (this.#tryBeginPeriod(nowMs, roundTripMs)) {
      if (wasFull) this.#bytes = Math.max(WINDOW_BYTES_MIN, Math.floor(this.#bytes * KEPT_PER_PERIOD))
      // The link may have carried these bytes before the new period, so they do not count.
      return
    }
    this.#periodBytes += bytes
    this.#bytes = Math.min(WINDOW_BYTES_MAX, Math.max(this.#bytes, 2 * this.#periodBytes))
  }

  /** Call this every 100 ms. An idle link may have become slower, so it forgets what it has carried. */
  tick(): void {
    if (this.#bytes > START_BYTES) this.#bytes = Math.floor(this.#bytes * KEPT_PER_TICK)
  }

  #tryBeginPeriod(nowMs: number, roundTripMs: number): boolean {
    if (nowMs - this.#periodBeganMs <= roundTripMs + QUEUE_MS) return false
    this.#periodBeganMs = nowMs
    this.#periodBytes = 0
    return true
  }
}
