import { CordilleraError, type Key, type Random, sleep } from '@cordillera/base'
import type { CordilleraNode } from '@cordillera/node'
import { spanContains } from '@cordillera/ranges'
import { oneOf, type SimulatedNode } from '@cordillera/simulator'
import type { SimulatedCluster } from '../simulated-cluster.js'

/** A client of a dead gateway is idle until it notices. Each poll costs a timer per request. */
const GATEWAY_POLL_MS = 20

/** The parts that a node and a `connect()` client have in common. */
export type Caller = Pick<CordilleraNode, 'router' | 'snapshots'>

/** The machine of a node or of a `connect()` client. */
export interface Machine<Node = Caller> {
  readonly node: Node | undefined
  runs(node: Node): boolean
}

/** A client's machine never crashes. */
export const machineOf = (client: Caller): Machine => ({ node: client, runs: () => true })

export const LOST = new Error('the request or its answer was lost')

/** Concurrent clients that run one workload and collect the violations they observe. */
export abstract class Workload {
  readonly violations: string[] = []
  protected readonly cluster: SimulatedCluster
  protected readonly random: Random
  protected busy = 0
  protected isStopped = false
  #historyTime = 0

  constructor(cluster: SimulatedCluster) {
    this.cluster = cluster
    this.random = cluster.fork()
  }

  get isIdle(): boolean {
    return this.busy === 0
  }

  abstract start(): void

  /** Starts no new operations. Running operations continue until they finish. */
  stop(): void {
    this.isStopped = true
  }

  /** Runs one client until the workload stops. */
  protected async repeat(act: () => Promise<void>): Promise<void> {
    this.busy++
    while (!this.isStopped) await act()
    this.busy--
  }

  /**
   * Resolves with the result or the error of `act`, or with {@link LOST} if there is no gateway or
   * it dies first. An error without a code is a violation.
   */
  protected attempt<T>(act: (node: CordilleraNode) => Promise<T>, machine = this.pickGateway()): Promise<T | Error> {
    return this.attemptOn(machine, act)
  }

  /** Like {@link attempt}, but the machine may be a client's. */
  protected attemptOn<T, Node>(
    machine: Machine<Node> | undefined,
    act: (node: Node) => Promise<T>,
  ): Promise<T | Error> {
    if (machine === undefined) return Promise.resolve(LOST)
    return new Promise((resolve) => {
      const end = this.watchGateway<T | Error>(machine, LOST, resolve)
      act(machine.node!).then(end, (error) => {
        if (!(error instanceof CordilleraError)) this.violations.push(`a request failed: ${error.stack}`)
        end(error)
      })
    })
  }

  /** Picks a shared client half of the time, if the run has any. */
  protected pickGatewayOrClient(): Machine | undefined {
    const clients = this.cluster.sharedClients.filter(({ clock }) => !clock.holdsLongTimers)
    if (clients.length === 0 || this.random.below(2) === 0) return this.pickGateway()
    return machineOf(oneOf(this.random, clients).client)
  }

  /** Skips a machine whose timers are held, because all callers would soon be stuck there. */
  protected pickGateway(): SimulatedNode | undefined {
    const up = this.cluster.machines.filter(({ node, clock }) => node !== undefined && !clock.holdsLongTimers)
    return up.length === 0 ? undefined : oneOf(this.random, up)
  }

  /**
   * Returns a callback for a request's answer. `onEnd` runs once: with that answer, or with
   * `ifLost` if the gateway, which must be up now, dies first.
   */
  protected watchGateway<T>(machine: Machine<unknown>, ifLost: T, onEnd: (answer: T) => void): (answer: T) => void {
    const node = machine.node!
    let isOver = false
    const end = (answer: T): void => {
      if (isOver) return
      isOver = true
      onEnd(answer)
    }
    const poll = (): void => {
      if (!machine.runs(node)) end(ifLost)
      else if (!isOver) this.cluster.clock.after(GATEWAY_POLL_MS, poll)
    }
    poll()
    return end
  }

  /** The newest descriptor that any machine has for the key, with its replica's term. */
  protected rangeOf(key: Key) {
    return this.cluster.machines
      .flatMap(({ replicas }) => replicas.filter(({ descriptor }) => spanContains(descriptor, key)))
      .map(({ descriptor, core }) => ({ ...descriptor, term: core.term }))
      .sort((a, b) => b.epoch.version - a.epoch.version || b.term - a.term)[0]
  }

  protected sleep(ms: number): Promise<void> {
    return sleep(this.cluster.clock, ms)
  }

  protected randomMs(maxMs: number): number {
    return this.random.below(maxMs * 1_000) / 1_000
  }

  /** Virtual time, made strictly increasing so that a history keeps the order of its events. */
  protected historyTime(): number {
    this.#historyTime = Math.max(this.#historyTime + 1e-6, this.cluster.clock.now())
    return this.#historyTime
  }
}
