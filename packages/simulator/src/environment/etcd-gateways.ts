import { every, type LogFields, type Timer } from '@cordillera/base'
import { type Call, EtcdGateway } from '@cordillera/etcd'
import type { CordilleraNode } from '@cordillera/node'
import type { VirtualCluster } from './simulated-cluster.js'
import type { SimulatedNode } from './simulated-node.js'

const POLL_MS = 100

/** Gives every process an etcd gateway, as `start --etcd` does. */
export class EtcdGateways {
  readonly #cluster: VirtualCluster
  readonly #running = new Map<SimulatedNode, { readonly node: CordilleraNode; readonly gateway: EtcdGateway }>()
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
    const gateway = new EtcdGateway({ node, clock: machine.process, logger })
    this.#running.set(machine, { node, gateway })
    return gateway
  }

  async close(): Promise<void> {
    this.#timer.cancel()
    const up = this.#cluster.machines.filter(({ node }) => node !== undefined)
    await Promise.all(up.map((machine) => this.of(machine).close()))
  }
}

/** A call without access control or a memory budget. */
export function callOn(machine: SimulatedNode, timeoutMs: number): Call {
  return { login: undefined, deadlineMs: machine.clock.now() + timeoutMs, reserve: () => {} }
}
