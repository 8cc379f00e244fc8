import type { NodePlatform } from '../config.js'
import type { JoinAnswer } from './join-answers.js'

type ReporterPlatform = Pick<NodePlatform, 'clock' | 'logger' | 'observer'>

/** Nodes that start together reach each other and bootstrap their cluster within these times. */
const REACH_MS = 4_000
const BOOTSTRAP_MS = 8_000
/** A node may wait for hours. The warning stays near the end of its log without flooding it. */
const REPEAT_MS = 60_000

/** Tells the observer and the log why the node waits. A long wait becomes a repeated warning. */
export class JoinProgressReporter {
  readonly #platform: ReporterPlatform
  readonly #sinceMs: number
  readonly #startedAtMs: number
  #warnedAtMs = Number.NEGATIVE_INFINITY
  #reason = ''

  constructor(platform: ReporterPlatform) {
    this.#platform = platform
    this.#sinceMs = platform.clock.wallMs()
    this.#startedAtMs = platform.clock.now()
  }

  report(summary: string, answers: readonly JoinAnswer[]): void {
    const { clock, logger, observer } = this.#platform
    const nowMs = clock.now()
    const reason = [summary, ...answers.map(({ detail }) => detail)].join('; ')
    const hasReachedAll = answers.every(({ kind }) => kind === 'empty' || kind === 'waiting')
    const isLong = nowMs - this.#startedAtMs >= (hasReachedAll ? BOOTSTRAP_MS : REACH_MS)
    const isWarningDue = isLong && nowMs - this.#warnedAtMs >= REPEAT_MS
    if (reason === this.#reason && !isWarningDue) return
    this.#reason = reason
    if (isLong) this.#warnedAtMs = nowMs
    logger[isLong ? 'warn' : 'info']('waiting-for-cluster', { reason })
    observer?.onWaiting?.({ reason, sinceMs: this.#sinceMs, answers })
  }
}
