import { every, type LogFields, MemoryBudget, type Timer } from '@cordillera/base'
import { type Call, EtcdGateway, etcdBudgetOf } from '@cordillera/etcd'
import type { CordilleraNode } from '@cordillera/node'
import type { SimulatedNode, VirtualCluster } from '@cordillera/simulator'

/** A restarted node gets its gateway well before it could win an election. */
const POLL_MS = 100
/** Some seeds give their nodes too little memory for a watch, so gateways have their own. */
const BUDGET_BYTES = 16 << 20

/** Gives every process an etcd gateway, as `start --etcd` does. */
export class EtcdGateways {
  readonly #cluster: VirtualCluster
  readonly #running = new Map<
    SimulatedNode,
    { readonly node: CordilleraNode; readonly gateway: EtcdGateway; readonly budget: MemoryBudget }
  >()
  readonly #timer: Timer

  constructor(cluster: VirtualCluster) {
    this.#cluster = cluster
    this.#timer = every(cluster.clock, POLL_MS, () => {
      for (const machine of cluster.machines) {
        if (machine.node !== undefined) this.of(machine)
        else if (machine.status.kind === 'closing') void this.#running.get(machine)?.gateway.close()
      }
    })
  }

  /** The machine must be up. */
  of(machine: SimulatedNode): EtcdGateway {
    const node = machine.node!
    const known = this.#running.get(machine)
    if (known?.node === node) return known.gateway
    const note = (event: string) => this.#cluster.note(`${machine.address} ${event}`)
    const error = (event: string, fields?: LogFields) =>
      this.#cluster.failures.push(`${machine.address} ${event} ${JSON.stringify(fields)}`)
    const logger = { debug: note, info: note, warn: note, error }
    const budget = new MemoryBudget(machine.process, BUDGET_BYTES)
    const gateway = new EtcdGateway({ node, clock: machine.process, logger, budget: etcdBudgetOf(budget) })
    this.#running.set(machine, { node, gateway, budget })
    return gateway
  }

  budgetOf(machine: SimulatedNode): MemoryBudget {
    this.of(machine)
    return this.#running.get(machine)!.budget
  }

  /** Makes a call without access control. */
  call<T>(
    machine: SimulatedNode,
    timeoutMs: number,
    act: (gateway: EtcdGateway, call: Call) => Promise<T>,
  ): Promise<T> {
    const deadlineMs = machine.clock.now() + timeoutMs
    const memory = etcdBudgetOf(this.budgetOf(machine)).answers.open(undefined)
    const withMemory: Call['withMemory'] = (read) => memory.holdGrowing(deadlineMs, read)
    return act(this.of(machine), { login: undefined, deadlineMs, withMemory }).finally(() => memory.close())
  }

  async close(): Promise<void> {
    this.#timer.cancel()
    const up = this.#cluster.machines.filter(({ node }) => node !== undefined)
    await Promise.all(up.map((machine) => this.of(machine).close()))
  }
}
