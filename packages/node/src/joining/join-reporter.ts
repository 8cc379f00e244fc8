import type { NodePorts } from '../config.js'
import type { JoinAnswer } from './join-answers.js'

type ReporterPorts = Pick<NodePorts, 'clock' | 'logger' | 'observer'>

/** Nodes that start together usually wait for each other for less than this. */
const WARN_AFTER_MS = 5_000
const REPEAT_MS = 60_000

/** Tells the observer and the log why the node waits. A long wait becomes a repeated warning. */
export class JoinReporter {
  readonly #ports: ReporterPorts
  readonly #sinceMs: number
  readonly #startedAtMs: number
  #warnAtMs: number
  #reason = ''

  constructor(ports: ReporterPorts) {
    this.#ports = ports
    this.#sinceMs = ports.clock.wallMs()
    this.#startedAtMs = ports.clock.now()
    this.#warnAtMs = this.#startedAtMs + WARN_AFTER_MS
  }

  report(summary: string, answers: readonly JoinAnswer[]): void {
    const { clock, logger, observer } = this.#ports
    const nowMs = clock.now()
    const reason = [summary, ...answers.map(({ detail }) => detail)].join('; ')
    if (reason === this.#reason && nowMs < this.#warnAtMs) return
    this.#reason = reason
    const isLong = nowMs >= this.#startedAtMs + WARN_AFTER_MS
    if (isLong) this.#warnAtMs = nowMs + REPEAT_MS
    logger[isLong ? 'warn' : 'info']('waiting-for-cluster', { reason })
    observer?.onWaiting?.({ reason, sinceMs: this.#sinceMs, answers })
  }
}
