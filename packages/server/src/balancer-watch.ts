import { type Clock, sleep } from '@cordillera/base'

/** Checks that follow each other more closely count as one. */
const BURST_MS = 250
const CHECKS_KEPT = 8
/** Assumed until three checks show the real interval. */
const INTERVAL_MS_MIN = 1_000
const INTERVAL_MS_MAX = 10_000
/** Balancers commonly drop a node after this many failed checks. */
const FAILED_CHECKS = 3
/** Allows for a late check, and for requests that are already on their way. */
const SLACK_MS = 750
const WAIT_MS_MAX = 10_000

/** Infers from the checks of `/readyz` whether a balancer sends traffic, and how fast it reacts. */
export class BalancerWatch {
  readonly #clock: Clock
  /** When the latest checks passed, oldest first. */
  #passedAtMs: number[] = []
  #checkedAtMs = Number.NEGATIVE_INFINITY

  constructor(clock: Clock) {
    this.#clock = clock
  }

  onCheck(isReady: boolean): void {
    const nowMs = this.#clock.now()
    this.#checkedAtMs = nowMs
    const gapMs = nowMs - (this.#passedAtMs.at(-1) ?? Number.NEGATIVE_INFINITY)
    if (!isReady || gapMs < BURST_MS) return
    this.#passedAtMs = gapMs > INTERVAL_MS_MAX + SLACK_MS ? [nowMs] : [...this.#passedAtMs, nowMs].slice(-CHECKS_KEPT)
  }

  /**
   * Call this once `/readyz` fails. Resolves when a balancer has had time to drop the node, or as
   * soon as a missing check shows that there is no balancer.
   */
  async untilDropped(): Promise<void> {
    const clock = this.#clock
    const passed = this.#passedAtMs
    const gaps = passed.length < 3 ? [] : passed.slice(1).map((atMs, i) => atMs - passed[i]!)
    const intervalMs = Math.max(INTERVAL_MS_MIN, ...gaps)
    const reactionMs = Math.min(WAIT_MS_MAX, FAILED_CHECKS * intervalMs + SLACK_MS)
    const nowMs = clock.now()
    const sincePassedMs = nowMs - (passed.at(-1) ?? Number.NEGATIVE_INFINITY)
    if (sincePassedMs > reactionMs) return
    const nextCheckMs = Math.min(reactionMs, Math.max(0, this.#checkedAtMs + intervalMs + SLACK_MS - nowMs))
    await sleep(clock, nextCheckMs)
    if (this.#checkedAtMs > nowMs) await sleep(clock, reactionMs - nextCheckMs)
  }
}
