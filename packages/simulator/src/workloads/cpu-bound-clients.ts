import { type Key, type Random, sleep } from '@cordillera/base'
import { spanContains } from '@cordillera/ranges'
import type { SimulatedCluster } from '../environment/simulated-cluster.js'
import { get, PREFIX, put } from './requests.js'

export interface CpuBoundOptions {
  readonly clients: number
  readonly pauseMs: number
  readonly nextKey: (turn: number) => string
}

/** Requests come in bursts, which are cheap to simulate. Each has one key and one write. */
const BURST = 50
/** The CPU time of a burst. One machine can lead 1,000 requests a second. */
const LEADER_MS = 50
const FOLLOWER_MS = 5

/** Clients in a closed loop, whose requests cost CPU time on the machines that hold their range. */
export class CpuBoundClients {
  completed = 0
  readonly #cluster: SimulatedCluster
  readonly #running: Promise<unknown>
  #turn = 0
  #isStopped = false

  constructor(cluster: SimulatedCluster, options: CpuBoundOptions) {
    this.#cluster = cluster
    this.#running = Promise.all(Array.from({ length: options.clients }, () => this.#run(options, cluster.fork())))
  }

  /** Rejects if a request has failed. */
  async stop(): Promise<void> {
    this.#isStopped = true
    await this.#running
  }

  async #run({ nextKey, pauseMs }: CpuBoundOptions, random: Random): Promise<void> {
    const { clock } = this.#cluster
    const nodes = this.#cluster.nodes()
    while (!this.#isStopped) {
      const key = PREFIX + nextKey(this.#turn++)
      await sleep(clock, this.#charge(key) + pauseMs)
      const gateway = nodes[random.below(nodes.length)]!
      const deadlineMs = clock.now() + 10_000
      const reads = Array.from({ length: BURST - 1 }, () => get(gateway, key, deadlineMs))
      await Promise.all([...reads, put(gateway, key, 'value', deadlineMs, {})])
      this.completed += BURST
    }
  }

  /** Returns the time until the leader has done its part. */
  #charge(key: Key): number {
    let waitMs = 0
    for (const { replicas, processor } of this.#cluster.machines) {
      const replica = replicas.find(({ descriptor }) => spanContains(descriptor, key))
      if (replica?.core.role === 'leader') waitMs = processor.charge(LEADER_MS)
      else if (replica !== undefined) processor.charge(FOLLOWER_MS)
    }
    return waitMs
  }
}
