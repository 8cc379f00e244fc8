import { setTimeout as pause } from 'node:timers/promises'
import { Deferred, type Logger } from '@cordillera/base'
import type { CordilleraNode } from '@cordillera/node'
import type { HttpServer } from '@cordillera/server'
import { mergeMetrics } from './merge-metrics.js'
import {
  type ProcessPlan,
  RETIRED_STATUS,
  type SiblingAnswers,
  type SiblingRequest,
  type StopStage,
  type ToProcess,
  type ToSupervisor,
} from './messages.js'
import { retire } from './retire.js'

/** Below the two seconds of the readiness probe in `deploy/kubernetes.yaml`. */
const READINESS_TIMEOUT_MS = 1_500
/** Well below the ten seconds for which Prometheus waits by default. */
const METRICS_TIMEOUT_MS = 3_000
/** A process that stays unready serves HTTP after this time, so that it can explain why. */
const READY_WAIT_MS = 10_000
/** The check is local and cheap, and a longer pause would delay every start. */
const POLL_MS = 50
const SILENT = 'it is starting or does not answer'

/** A process's link to its supervisor, and through it to the other processes of its machine. */
export class SupervisorLink {
  readonly plan: ProcessPlan
  readonly supervisorPid = process.ppid
  /** Resolves with the cause. */
  readonly stopRequested: Promise<string>
  /** Set as soon as it exists. */
  server: HttpServer | undefined
  readonly #pending = new Map<number, (answers: SiblingAnswers) => void>()
  readonly #stages = { 'http-closed': new Deferred(), drained: new Deferred() }
  #lastId = 0
  #isListening: boolean

  constructor(plan: ProcessPlan) {
    this.plan = plan
    this.#isListening = plan.role === 'opening'
    this.stopRequested = new Promise((resolve) => {
      process.on('message', async (message: ToProcess) => {
        if (message.kind === 'stop') resolve(message.cause)
        else if (message.kind === 'answers') this.#pending.get(message.id)?.(message.answers)
        else send({ kind: 'answer', id: message.id, answer: await this.#answer(message.request).catch(() => null) })
      })
    })
    send({ kind: 'loaded' })
  }

  /** Takes up the role in the plan. */
  async onStarted(node: CordilleraNode, logger: Logger): Promise<void> {
    send({ kind: 'started', nodeId: node.identity.nodeId })
    if (this.plan.role === 'retiring') {
      await retire(node, logger)
      process.exit(RETIRED_STATUS)
    }
    if (this.#isListening) return
    for (let ms = 0; ms < READY_WAIT_MS && node.whyUnready() !== undefined; ms += POLL_MS) await pause(POLL_MS)
    if (this.server!.requestGate.endsConnections) return
    await Promise.all([this.server!.listen(this.plan.config.http), ...this.server!.addOns.map((port) => port.listen())])
    this.#isListening = true
  }

  /** Every process sees every check, so all of them wait equally long for the balancer. */
  async whyUnready(balancer: string, needsAllRanges: boolean): Promise<string | undefined> {
    const answers = await this.#broadcast({ kind: 'readiness', balancer, needsAllRanges }, READINESS_TIMEOUT_MS)
    const reasons = Array.from({ length: this.plan.count }, (_, index) => answers[index] ?? SILENT)
    // A silent process may be why the others are not ready. But none starts before the first.
    const isBlamed = this.server?.requestGate.tryNode() !== undefined && reasons.includes(SILENT)
    const index = isBlamed ? reasons.indexOf(SILENT) : reasons.findIndex((reason) => reason !== '')
    return index < 0 ? undefined : `process ${index}: ${reasons[index]}`
  }

  async metrics(): Promise<string> {
    return mergeMetrics(await this.#broadcast({ kind: 'metrics' }, METRICS_TIMEOUT_MS), this.plan.count)
  }

  /** Waits for `work`, and at most `timeoutMs` for the same work of all siblings. */
  async awaitBarrier(stage: StopStage, work: Promise<void>, timeoutMs: number): Promise<void> {
    await Promise.all([work.finally(this.#stages[stage].resolve), this.#broadcast({ kind: stage }, timeoutMs)])
  }

  #broadcast(request: SiblingRequest, timeoutMs: number): Promise<SiblingAnswers> {
    const id = ++this.#lastId
    send({ kind: 'broadcast', id, request, timeoutMs })
    return new Promise<SiblingAnswers>((resolve) => this.#pending.set(id, resolve)).finally(() =>
      this.#pending.delete(id),
    )
  }

  async #answer(request: SiblingRequest): Promise<string | null> {
    if (this.server === undefined) return null
    switch (request.kind) {
      case 'metrics':
        return this.server.metrics.text()
      case 'readiness':
        if (this.plan.role === 'retiring') return ''
        return this.server.checkReadiness(request.balancer, request.needsAllRanges) ?? (this.#isListening ? '' : null)
      default:
        await this.#stages[request.kind].promise
        return ''
    }
  }
}

/** This fails only if the supervisor is gone, and `node:cluster` then ends the process. */
function send(message: ToSupervisor): void {
  process.send!(message, () => {})
}
