import { BALANCER_WAIT_MS_MAX, type Clock, sleep } from '@cordillera/base'

/** Checks that follow each other more closely count as one. */
const BURST_MS = 250
/** The longest gap counts as the interval, so one late check must be forgotten soon. */
const CHECKS_KEPT = 8
/** Assumed until three checks show the real interval. */
const INTERVAL_MS_MIN = 1_000
/** The default period of a Kubernetes probe. A stop could not wait for rarer checks anyway. */
const INTERVAL_MS_MAX = 10_000
/** Balancers commonly drop a node after this many failed checks. */
const FAILED_CHECKS = 3
/** Allows for a late check, and for requests that are already on their way. */
const SLACK_MS = 750
/** Far more than a real setup has. Anybody can send a check, so the table needs a limit. */
const BALANCERS_MAX = 64

/** Tells balancers apart by address. Together, their checks would look like one fast balancer. */
export class ReadinessProbeMonitor {
  readonly #clock: Clock
  /** The one that checked last comes last. */
  readonly #byAddress = new Map<string, ReadinessProbeTracker>()

  constructor(clock: Clock) {
    this.#clock = clock
  }

  onCheck(address: string, isReady: boolean): void {
    const all = this.#byAddress
    const balancer = all.get(address) ?? new ReadinessProbeTracker(this.#clock)
    all.delete(address)
    all.set(address, balancer)
    if (all.size > BALANCERS_MAX) all.delete(all.keys().next().value!)
    balancer.onCheck(isReady)
  }

  /** Call this once `/readyz` fails. Waits for the slowest balancer. */
  async untilDropped(): Promise<void> {
    await Promise.all(Array.from(this.#byAddress.values(), (balancer) => balancer.untilDropped()))
  }
}

/** Infers from the checks of `/readyz` whether a balancer sends traffic, and how fast it reacts. */
class ReadinessProbeTracker {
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

  /** Resolves early if a missing check shows that this is not a balancer. */
  async untilDropped(): Promise<void> {
    const clock = this.#clock
    const passed = this.#passedAtMs
    const gaps = passed.length < 3 ? [] : passed.slice(1).map((atMs, i) => atMs - passed[i]!)
    const intervalMs = Math.max(INTERVAL_MS_MIN, ...gaps)
    const reactionMs = Math.min(BALANCER_WAIT_MS_MAX, FAILED_CHECKS * intervalMs + SLACK_MS)
    const nowMs = clock.now()
    const sincePassedMs = nowMs - (passed.at(-1) ?? Number.NEGATIVE_INFINITY)
    if (sincePassedMs > reactionMs) return
    const nextCheckMs = Math.min(reactionMs, Math.max(0, this.#checkedAtMs + intervalMs + SLACK_MS - nowMs))
    await sleep(clock, nextCheckMs)
    if (this.#checkedAtMs > nowMs) await sleep(clock, reactionMs - nextCheckMs)
  }
}
