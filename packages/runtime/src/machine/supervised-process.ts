import cluster, { type Worker } from 'node:cluster'
import { Deferred, type NodeId } from '@cordillera/base'
import {
  PLAN_VARIABLE,
  type ProcessPlan,
  type SiblingAnswers,
  type SiblingRequest,
  type ToProcess,
  type ToSupervisor,
} from './messages.js'

/** Leaves time for a connection that the process has declined to reach a sibling. */
const LOST_CONNECTION_MS = 1_000

type Broadcast = (request: SiblingRequest, timeoutMs: number) => Promise<SiblingAnswers>

/** The supervisor's end of one run of a process. */
export class SupervisedProcess {
  /** Messages to a process that is still loading would be lost. */
  phase: 'loading' | 'starting' | 'started' = 'loading'
  readonly started = new Deferred<NodeId>()
  /** Resolves to the exit status, or to the name of a signal. Rejects if it cannot be spawned. */
  readonly exited: Promise<number | string>
  readonly #worker: Worker
  readonly #broadcast: Broadcast
  readonly #pending = new Map<number, (answer: string | null) => void>()
  #lastId = 0
  /** A frozen process gets no more requests, which would pile up in memory. */
  #isOverdue = false

  constructor(mainPath: string, plan: ProcessPlan, broadcast: Broadcast) {
    cluster.schedulingPolicy = cluster.SCHED_RR
    // The argument only serves to tell the processes apart in `ps`.
    cluster.setupPrimary({ exec: mainPath, args: [plan.config.dataPath] })
    this.#broadcast = broadcast
    this.#worker = cluster.fork({ [PLAN_VARIABLE]: JSON.stringify(plan) })
    closeLostConnection(this.#worker)
    this.#worker.on('message', (message) => this.#onMessage(message))
    this.exited = new Promise((resolve, reject) => {
      // Any other error is a failed message to a process that is about to exit.
      this.#worker.on('error', (error) => this.pid === undefined && reject(error))
      this.#worker.on('exit', (status, signal) => {
        for (const finish of this.#pending.values()) finish(null)
        resolve(signal ?? status)
      })
    })
  }

  get pid(): number | undefined {
    return this.#worker.process.pid
  }

  /** Resolves to null if there is no answer in time. */
  async call(request: SiblingRequest, timeoutMs: number): Promise<string | null> {
    if (this.phase === 'loading' || this.#isOverdue) return null
    const id = ++this.#lastId
    const answer = new Promise<string | null>((resolve) => this.#pending.set(id, resolve))
    const timer = setTimeout(() => {
      this.#isOverdue = true
      this.#pending.get(id)?.(null)
    }, timeoutMs)
    this.#send({ kind: 'request', id, request })
    return await answer.finally(() => {
      clearTimeout(timer)
      this.#pending.delete(id)
    })
  }

  stop(cause: string): void {
    if (this.phase === 'loading') this.kill()
    else this.#send({ kind: 'stop', cause })
  }

  kill(): void {
    this.#worker.process.kill('SIGKILL')
  }

  #onMessage(message: ToSupervisor): void {
    this.#isOverdue = false
    switch (message.kind) {
      case 'loaded':
        this.phase = 'starting'
        break
      case 'started':
        this.phase = 'started'
        this.started.resolve(message.nodeId)
        break
      case 'answer':
        this.#pending.get(message.id)?.(message.answer)
        break
      case 'broadcast':
        void this.#broadcast(message.request, message.timeoutMs).then((answers) =>
          this.#send({ kind: 'answers', id: message.id, answers }),
        )
    }
  }

  #send(message: ToProcess): void {
    this.#worker.send(message)
  }
}

/**
 * If a worker dies while `node:cluster` hands it a connection, the primary keeps that connection
 * open for ever, and its client hangs. A worker gets one at a time, and closing twice is harmless.
 */
function closeLostConnection({ process: child }: Worker): void {
  const { send } = child
  let last: { close?: () => void } | undefined
  child.send = (...args: unknown[]) => {
    last = args[1] ?? last
    return Reflect.apply(send, child, args)
  }
  child.once('exit', () => setTimeout(() => last?.close?.(), LOST_CONNECTION_MS))
}
