import { every, type Key, type Random, type RangeId, sleep, type Timer } from '@cordillera/base'
import { SYSTEM_RANGE_ID, spanContains } from '@cordillera/ranges'
import type { Replica } from '@cordillera/replicas'
import { defaultRouterLimits, joiningCountMin } from '@cordillera/router'
import type { SimulatedNode } from '@cordillera/simulator'
import type { SimulatedCluster } from '../simulated-cluster.js'
import { get, put } from '../workloads/requests.js'
import { BURST_MS, CORES, COSTS, SYNC_MS } from './cost-model.js'

export interface CpuBoundOptions {
  /** Operations in flight. */
  readonly inFlight: number
  /** From 0 to 1. The other operations are reads. */
  readonly writeFraction: number
  /** Between the answer to a batch and the operations that follow it. */
  readonly pauseMs: number
  /** The operations count as accepted by the leader's router, as if they came over HTTP. */
  readonly isThroughLeader?: boolean
  /** Includes the keyspace's prefix. */
  readonly nextKey: (turn: number) => Key
}

interface Group {
  readonly replica: Replica
  readonly leader: SimulatedNode
  readonly followers: readonly SimulatedNode[]
}

/** The reads or the writes of one range. */
interface Lane {
  readonly rangeId: RangeId
  readonly isWrite: boolean
  readonly waiting: Key[]
  inFlight: number
}

/** How often idle costs are charged, and the leaders are looked up. */
const TICK_MS = 100

/**
 * A client in a closed loop, whose operations cost CPU time on the machines that hold their range.
 *
 * It forms batches as a router does, and waits while each batch passes through the CPUs of
 * the leader, the oracle and the followers. Only the first operation of a batch is really sent. The
 * leader counts and samples the others, so placement sees the whole load.
 */
export class CpuBoundClients {
  completed = 0
  readonly #cluster: SimulatedCluster
  readonly #options: CpuBoundOptions
  readonly #random: Random
  readonly #ticks: Timer
  readonly #groups = new Map<RangeId, Group>()
  /** By twice the range id, plus one for writes. */
  readonly #lanes = new Map<number, Lane>()
  readonly #running = new Set<Promise<void>>()
  readonly #timestamps = new Map<SimulatedNode, () => Promise<void>>()
  readonly #oracleRound = shared(() => this.#confirmOracle())
  #unrouted: Key[] = []
  readonly #failures: unknown[] = []
  #turn = 0
  #isStopped = false

  constructor(cluster: SimulatedCluster, options: CpuBoundOptions) {
    this.#cluster = cluster
    this.#options = options
    this.#random = cluster.fork()
    this.#ticks = every(cluster.clock, TICK_MS, () => this.#tick())
    this.#issue(options.inFlight)
  }

  /** Rejects if a request has failed. */
  async stop(): Promise<void> {
    this.#isStopped = true
    this.#ticks.cancel()
    await Promise.all(this.#running)
    if (this.#failures.length > 0) throw this.#failures[0]
  }

  #tick(): void {
    const machines = this.#cluster.machines.filter(({ node }) => node !== undefined)
    const following = new Map<string, SimulatedNode>()
    const led: [Replica, SimulatedNode][] = []
    for (const machine of machines) {
      machine.cpu.charge(((COSTS.idle + COSTS.peer * (machines.length - 1)) * TICK_MS) / 1_000 / CORES)
      for (const replica of machine.replicas) {
        const { rangeId } = replica.descriptor
        if (replica.core.role === 'leader') led.push([replica, machine])
        else following.set(`${rangeId} ${replica.replicaId}`, machine)
      }
    }
    for (const [replica, leader] of led) {
      const { rangeId, replicas } = replica.descriptor
      const followers = replicas.flatMap(({ replicaId }) => following.get(`${rangeId} ${replicaId}`) ?? [])
      this.#groups.set(rangeId, { replica, leader, followers })
    }
    for (const key of this.#unrouted.splice(0)) this.#route(key)
    this.#flush()
  }

  #issue(count: number): void {
    for (let i = 0; i < count; i++) this.#route(this.#options.nextKey(this.#turn++))
    this.#flush()
  }

  #route(key: Key): void {
    for (const [rangeId, { replica }] of this.#groups) {
      if (replica.isClosed || !spanContains(replica.descriptor, key)) continue
      const isWrite = this.#random.below(1_000) < this.#options.writeFraction * 1_000
      const id = 2 * rangeId + Number(isWrite)
      if (!this.#lanes.has(id)) this.#lanes.set(id, { rangeId, isWrite, waiting: [], inFlight: 0 })
      this.#lanes.get(id)!.waiting.push(key)
      return
    }
    this.#unrouted.push(key)
  }

  #flush(): void {
    const { requestsInFlightMax, requestOperationsMax } = defaultRouterLimits
    const countMin = Math.max(1, joiningCountMin(this.#options.inFlight, defaultRouterLimits))
    for (const lane of this.#lanes.values()) {
      const { waiting } = lane
      while (!this.#isStopped && lane.inFlight < requestsInFlightMax) {
        if (waiting.length < (lane.inFlight === 0 ? 1 : countMin)) break
        const running = this.#send(lane, waiting.splice(0, requestOperationsMax))
          .catch((error) => void this.#failures.push(error))
          .finally(() => this.#running.delete(running))
        this.#running.add(running)
      }
    }
  }

  async #send(lane: Lane, keys: Key[]): Promise<void> {
    const { clock } = this.#cluster
    const group = this.#groups.get(lane.rangeId)!
    const { replica, leader } = group
    lane.inFlight++
    replica.counts[lane.isWrite ? 'writes' : 'reads'] += keys.length - 1
    replica.sampler?.onRequest({ kind: 'read', rangeId: lane.rangeId, epochVersion: 0, at: 0, byFollower: false, keys })
    const gateway = leader.node ?? this.#cluster.nodes()[0]!
    if (this.#options.isThroughLeader) gateway.router.stats[lane.isWrite ? 'writes' : 'reads'] += keys.length - 1
    const deadlineMs = clock.now() + 10_000
    await Promise.all(
      lane.isWrite
        ? [put(gateway, keys[0]!, 'value', deadlineMs, {}), this.#write(group, keys.length)]
        : [get(gateway, keys[0]!, deadlineMs), this.#read(group, keys.length)],
    )
    this.completed += keys.length
    if (this.#options.pauseMs > 0) await sleep(clock, this.#options.pauseMs)
    lane.inFlight--
    this.#issue(keys.length)
  }

  async #write({ leader, followers }: Group, count: number): Promise<void> {
    const { write } = COSTS
    const halfMs = (write.leaderBatch + write.leader * count) / 2
    await this.#work(leader, halfMs)
    if (!this.#timestamps.has(leader))
      this.#timestamps.set(
        leader,
        shared(() => this.#askOracle(leader)),
      )
    await this.#timestamps.get(leader)!()
    const waits = followers.map((follower) => waitOf(follower, write.followerBatch + write.follower * count))
    const quorumMs = waits.sort((a, b) => a - b)[Math.ceil(followers.length / 2) - 1] ?? 0
    await sleep(this.#cluster.clock, quorumMs + SYNC_MS)
    await this.#work(leader, halfMs)
  }

  async #read(group: Group, count: number): Promise<void> {
    await this.#confirm(group)
    await this.#work(group.leader, COSTS.read.leaderBatch + COSTS.read.leader * count)
  }

  /** A voter of a system range with three voters confirms the oracle by asking it. */
  async #askOracle(sender: SimulatedNode): Promise<void> {
    const { leader, followers } = this.#groups.get(SYSTEM_RANGE_ID)!
    if (leader !== sender) await this.#work(leader, COSTS.exchange)
    if (followers.length > 2 || !followers.includes(sender)) await this.#oracleRound()
  }

  async #confirmOracle(): Promise<void> {
    const system = this.#groups.get(SYSTEM_RANGE_ID)!
    await this.#confirm(system)
    await this.#work(system.leader, COSTS.exchange * Math.ceil(system.followers.length / 2))
  }

  /** A round asks just enough followers for a quorum, and prefers those that answer quickly. */
  async #confirm({ followers }: Group): Promise<void> {
    const quickest = [...followers].sort((a, b) => a.cpu.charge(0) - b.cpu.charge(0))
    const asked = quickest.slice(0, Math.ceil(followers.length / 2))
    await sleep(this.#cluster.clock, Math.max(0, ...asked.map((follower) => waitOf(follower, COSTS.exchange))))
  }

  #work(machine: SimulatedNode, workMs: number): Promise<void> {
    return sleep(this.#cluster.clock, waitOf(machine, workMs))
  }
}

/** Charges the work, and returns the time until it is done. */
function waitOf({ cpu }: SimulatedNode, workMs: number): number {
  return Math.max(workMs, cpu.charge(workMs / CORES) - BURST_MS)
}

/** Runs one `action` at a time. All callers that arrive during a run share the next one. */
function shared(action: () => Promise<void>): () => Promise<void> {
  let last = Promise.resolve()
  let next: Promise<void> | undefined
  return () => {
    next ??= last.then(() => {
      next = undefined
      return action()
    })
    last = next
    return next
  }
}
