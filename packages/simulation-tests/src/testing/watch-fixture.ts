import { Buffer } from 'node:buffer'
import { assert, type Key, type Version } from '@cordillera/base'
import type { ClusterClient, CordilleraNode } from '@cordillera/node'
import { spanContains, type WriteGuard } from '@cordillera/ranges'
import type { Replica } from '@cordillera/replicas'
import type { Watch, WatchItem, WatchPlan } from '@cordillera/router'
import type { SimulatedClusterOptions, SimulatedNode } from '@cordillera/simulator'
import { SimulatedCluster } from '../simulated-cluster.js'
import { connect, PREFIX, put } from '../workloads/requests.js'
import { eventLoopTurns } from './event-loop-turns.js'

type Settings = Parameters<CordilleraNode['placement']['setSettings']>[0]
type OperatorRequest = Parameters<CordilleraNode['placement']['startOperator']>[0]
type Gateway = Pick<CordilleraNode, 'router'>

/** Collects what a watch yields, from the call of {@link read} on. */
export class WatchRecorder {
  readonly items: WatchItem[] = []
  /** For example `put a=1` and `del a`. */
  readonly events: string[] = []
  error: unknown

  constructor(readonly watch: Watch) {}

  async read(): Promise<void> {
    try {
      for (let items = await this.watch.next(); items !== undefined; items = await this.watch.next()) {
        this.items.push(...items)
        for (const { type, key, value } of items.flatMap(({ events }) => events)) {
          const shown = type === 'put' ? `=${Buffer.from(value.subarray(0, 8))}` : ''
          this.events.push(`${type} ${key.slice(PREFIX.length)}${shown}`)
        }
      }
    } catch (error) {
      this.error = error
    }
  }
}

/** A cluster without placement, for scenarios about watches. Keys are in the default keyspace. */
export class WatchFixture {
  readonly cluster: SimulatedCluster
  #clients = 0

  static async start(options: Partial<SimulatedClusterOptions> = {}, settings: Settings = {}) {
    const world = new WatchFixture(options)
    world.cluster.startAll()
    await world.until(() => world.cluster.isReady())
    await world.settle(world.node.placement.setSettings({ placementEnabled: false, ...settings }))
    await world.pass(2_000)
    return world
  }

  private constructor(options: Partial<SimulatedClusterOptions>) {
    this.cluster = new SimulatedCluster({ seed: 3, runTurns: eventLoopTurns, ranges: 2, ...options })
  }

  get node(): CordilleraNode {
    return this.cluster.nodes()[0]!
  }

  get deadlineMs(): number {
    return this.cluster.clock.now() + 20_000
  }

  settle<T>(promise: Promise<T>, timeoutMs = 40_000): Promise<T> {
    return this.cluster.settle(promise, timeoutMs)
  }

  async until(holds: () => boolean, timeoutMs = 30_000): Promise<void> {
    assert(await this.cluster.clock.runUntil(holds, timeoutMs), `${holds} holds within ${timeoutMs} ms`)
  }

  async pass(ms: number): Promise<void> {
    await this.cluster.clock.runUntil(() => false, ms)
  }

  sum(metric: keyof ReturnType<CordilleraNode['metrics']>): number {
    return this.cluster.nodes().reduce((sum, node) => sum + node.metrics()[metric], 0)
  }

  replicaOf(machine: SimulatedNode, key: Key): Replica | undefined {
    return machine.node && machine.replicas.find(({ descriptor }) => spanContains(descriptor, PREFIX + key))
  }

  leaderOf(key: Key): SimulatedNode {
    return this.cluster.machines.find((machine) => this.replicaOf(machine, key)?.isReadyLeader)!
  }

  rangeOf(key: Key): number {
    return this.replicaOf(this.leaderOf(key), key)!.descriptor.rangeId
  }

  put(key: Key, value: string, guard: WriteGuard = {}, node = this.node): Promise<Version> {
    return this.settle(put(node, PREFIX + key, value, this.deadlineMs, guard))
  }

  /** Does not advance time. */
  batch(keys: readonly Key[], value: string, node = this.node): Promise<Version> {
    const mutations = keys.map((key) => ({ kind: 'put', key: PREFIX + key, value: Buffer.from(value) }) as const)
    return node.router.transactions.write(mutations, this.deadlineMs)
  }

  async operate(request: OperatorRequest): Promise<void> {
    const { operatorId } = await this.settle(this.node.placement.startOperator(request))
    const { error, endedAt } = await this.settle(this.node.placement.awaitOperator(operatorId, 30_000))
    assert(endedAt !== null && !error, `the ${request.kind} succeeds`)
  }

  async connect(): Promise<ClusterClient> {
    return this.settle(connect(this.cluster, `client-${++this.#clients}:1`, this.cluster.machines.slice(0, 1)))
  }

  /** Starts a watch that nobody reads yet. */
  async open(plan: Partial<WatchPlan> = {}, { router }: Gateway = this.node): Promise<WatchRecorder> {
    const watch = router.watch({ prefixes: [PREFIX], start: '', end: null, values: true, ...plan })
    await this.settle(watch.started)
    return new WatchRecorder(watch)
  }

  async watch(plan: Partial<WatchPlan> = {}, gateway?: Gateway): Promise<WatchRecorder> {
    const watcher = await this.open(plan, gateway)
    void watcher.read()
    return watcher
  }

  /** The watcher's events once it has seen all acknowledged writes. */
  async synced(watcher: WatchRecorder): Promise<string[]> {
    const version = await this.settle(watcher.watch.sync())
    const isReached = (item?: WatchItem) => item !== undefined && !item.more && item.version >= version
    await this.until(() => watcher.error !== undefined || isReached(watcher.items.at(-1)))
    if (watcher.error !== undefined) throw watcher.error
    return watcher.events
  }
}
