import type { Clock, Timer } from '@cordillera/base'

/** A learner's progress is judged over this many election timeouts, because it comes in bursts. */
const ROUND_CHECKS = 10
/**
 * A learner needs no help if it makes up this fraction of its lag in a round. A slower one would
 * take more than ten rounds to catch up.
 */
const GAIN_MIN = 0.1
/**
 * If slower writes did not help, they run at full speed for this many rounds. A learner that cannot
 * be helped then slows its range only now and then.
 */
const COOLDOWN_ROUNDS = 6

type Phase =
  | { readonly kind: 'free' | 'open' }
  /** The writes that were proposed at `sinceMs` are not all committed yet. */
  | { readonly kind: 'committing'; readonly sinceMs: number }
  | { readonly kind: 'pausing'; readonly timer: Timer }

const FREE: Phase = { kind: 'free' }
const OPEN: Phase = { kind: 'open' }

/**
 * Slows a leader's writes while a learner cannot catch up with them. A follower that should take
 * over the leadership counts as a learner here.
 *
 * On a full link or disk, a learner gets no more bandwidth than the voters, so its move never ends.
 * The leader then proposes in bursts, and pauses after each for as long as it took to commit. That
 * leaves the learner half of the time, whatever the speed of the link or disk.
 */
export class CatchUpWriteThrottle {
  readonly #onOpened: () => void
  #phase = FREE
  /** The lag at the start of this round, or 0 if no learner is behind. */
  #lagBytes = 0
  #checks = 0
  #cooldownRounds = 0

  /** `onOpened` is called when the writes that were held may go on. */
  constructor(onOpened: () => void) {
    this.#onOpened = onOpened
  }

  get isHolding(): boolean {
    return this.#phase !== FREE && this.#phase !== OPEN
  }

  /** Call once per election timeout, with the bytes that lagging learners lack. */
  onLag(lagBytes: number): void {
    if (lagBytes === 0) {
      this.reset()
      return
    }
    if (this.#lagBytes === 0) this.#lagBytes = lagBytes
    else if (++this.#checks >= ROUND_CHECKS) this.#endRound(lagBytes)
  }

  onProposed(clock: Clock): void {
    if (this.#phase === OPEN) this.#phase = { kind: 'committing', sinceMs: clock.now() }
  }

  onAllCommitted(clock: Clock): void {
    if (this.#phase.kind !== 'committing') return
    this.#phase = { kind: 'pausing', timer: clock.after(clock.now() - this.#phase.sinceMs, () => this.#open(OPEN)) }
  }

  reset(): void {
    this.#lagBytes = 0
    this.#checks = 0
    this.#cooldownRounds = 0
    this.#open(FREE)
  }

  #endRound(lagBytes: number): void {
    const gain = 1 - lagBytes / this.#lagBytes
    this.#lagBytes = lagBytes
    this.#checks = 0
    if (this.#phase !== FREE) {
      if (gain > 0) return
      // The learner's own link or disk is too slow, and must not set the pace of the range.
      this.#cooldownRounds = COOLDOWN_ROUNDS
      this.#open(FREE)
    } else if (--this.#cooldownRounds <= 0 && gain < GAIN_MIN) this.#phase = OPEN
  }

  #open(next: Phase): void {
    const { isHolding } = this
    if (this.#phase.kind === 'pausing') this.#phase.timer.cancel()
    this.#phase = next
    if (isHolding) this.#onOpened()
  }
}
