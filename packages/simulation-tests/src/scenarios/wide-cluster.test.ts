import type { OperatorRequest } from '@cordillera/api'
import { ignoreCoded, mapLimited } from '@cordillera/base'
import { keyAtFraction, spanContains } from '@cordillera/ranges'
import { defaultMultiRaftLimits } from '@cordillera/replicas'
import { oneOf, type SimulatedNode } from '@cordillera/simulator'
import { expect, test } from 'vitest'
import { checkSpans, compareReplicas, endBalancing, repair } from '../after-healing.js'
import { SimulatedCluster } from '../simulated-cluster.js'
import { eventLoopTurns } from '../testing/event-loop-turns.js'
import { RegisterWorkload } from '../workloads/register-workload.js'
import { FULL_SCAN, PREFIX } from '../workloads/requests.js'

/**
 * The life of a cluster that grows by splits and joins, with the limits of production.
 *
 * Three nodes, initial ranges and status calls would each teach every node all ranges, and hide
 * faults of routing. So this test looks only at the machines' replicas.
 */

/** As over HTTP. */
const TIMEOUT_MS = 5_000
const PHASE_MS = 600_000

test('a cluster of 7 nodes and 64 ranges serves every call while it changes', () => live(7, 8, 64))

test('so does one of 50 nodes and 4,096 ranges', { tags: 'nightly', timeout: 3_600_000 }, () => live(50, 128, 4_096))

async function live(nodes: number, rangesBeforeJoins: number, ranges: number): Promise<void> {
  const world = new WideClusterFixture(nodes)
  const { cluster, workload } = world
  const { clock, machines } = cluster
  cluster.startAll()
  await world.until('bootstrapped', () => cluster.isReady())
  await world.settle(world.placement.setSettings({ rangeMergeBytes: 0, deadNodeAfterMs: 12_000 }))
  for (const machine of machines.slice(3)) world.out.add(machine)
  world.startLoad()

  await world.splitInto(rangesBeforeJoins)
  for (const machine of machines.slice(3)) machine.start()
  await world.until('joined', () => cluster.isReady() && machines.every(({ replicas }) => replicas.length > 1))
  world.out.clear()
  await world.settle(world.placement.setSettings({ placementEnabled: false }))
  await world.splitInto(ranges)

  for (const machine of machines) {
    await world.takeOut(machine)
    machine.close()
    await world.until('stopped', () => machine.status.kind === 'down')
    machine.start()
    await world.until('restarted', () => machine.node !== undefined && machine.node.whyUnready(true) === undefined)
    world.out.delete(machine)
    // Looking the ranges up one by one would take longer than this.
    await world.settle(Promise.all(Array.from({ length: 100 }, () => world.call(machine, 'get', 1_000))))
  }
  await world.settle(world.placement.setSettings({ placementEnabled: true, balanceTolerance: 1_000 }))

  const [dead, retired] = machines.slice(-2) as [SimulatedNode, SimulatedNode]
  const busiest = machines.reduce((a, b) => (leadersOf(b).length > leadersOf(a).length ? b : a))
  expect(await cluster.settle(world.operate({ kind: 'drain', nodeId: idOf(busiest) }), 30_000)).toBe('done')
  expect(leadersOf(busiest)).toHaveLength(0)
  expect(await world.settle(world.operate({ kind: 'undrain', nodeId: idOf(busiest) }))).toBe('done')

  const deadId = idOf(dead)
  await world.takeOut(dead)
  dead.crash('killed')
  await clock.run(10_000)
  const awake = world.leadersWithPeerOn(deadId).filter(({ core }) => !core.quiescent)
  expect(awake.length).toBeLessThan(world.leadersWithPeerOn(deadId).length / 2)
  await world.until('repaired', () => world.leadersWithPeerOn(deadId).length === 0)

  const retiredId = idOf(retired)
  await world.takeOut(retired)
  expect(await world.settle(world.operate({ kind: 'decommission', nodeId: retiredId }))).toBe('done')
  expect(world.leadersWithPeerOn(retiredId)).toHaveLength(0)

  await world.stopAndCheck()
  expect(workload.operations).toBeGreaterThan(100 * nodes)
}

const idOf = ({ node }: SimulatedNode) => node!.identity.nodeId
const leadersOf = ({ node, replicas }: SimulatedNode) =>
  node ? replicas.filter(({ core }) => core.role === 'leader') : []

class WideClusterFixture {
  readonly cluster: SimulatedCluster
  readonly workload: RegisterWorkload
  /** The machines that a load balancer would avoid. */
  readonly out = new Set<SimulatedNode>()
  readonly #random
  readonly #calls = new Set<Promise<void>>()
  readonly #failed: string[] = []
  #ranges = 1
  #isStopped = false

  constructor(nodes: number) {
    const sizes = { late: nodes - 3, ranges: 1, limits: defaultMultiRaftLimits, segmentBytes: 1 << 20 }
    this.cluster = new SimulatedCluster({ seed: nodes, runTurns: eventLoopTurns, ...sizes })
    this.workload = new RegisterWorkload(this.cluster, {
      clients: 0,
      keys: 0,
      hotFraction: 0,
      thinkMsMax: 0,
      timeoutMsMax: 0,
    })
    this.#random = this.cluster.fork()
  }

  get placement() {
    return this.cluster.nodes()[0]!.placement
  }

  settle<T>(promise: Promise<T>): Promise<T> {
    return this.cluster.settle(promise, PHASE_MS)
  }

  async until(state: string, holds: () => boolean): Promise<void> {
    const { clock, failures, checker } = this.cluster
    for (const endMs = clock.now() + PHASE_MS; !holds(); await clock.run(100))
      expect(clock.now(), state).toBeLessThan(endMs)
    expect([...this.#failed, ...failures, ...checker.violations], state).toEqual([])
  }

  leadersWithPeerOn(nodeId: number) {
    return this.cluster.machines.flatMap(leadersOf).filter((replica) => replica.replicaOn(nodeId) !== 0)
  }

  startLoad(): void {
    if (this.#isStopped) return
    const machine = oneOf(this.#random, this.cluster.machines)
    if (!this.out.has(machine))
      void this.call(machine, oneOf(this.#random, ['get', 'put', 'put-if'] as const), TIMEOUT_MS)
    this.cluster.clock.after(50, () => this.startLoad())
  }

  call(machine: SimulatedNode, kind: 'get' | 'put' | 'put-if', timeoutMs: number): Promise<void> {
    const key = `${keyAtFraction(this.#random.below(this.#ranges) / this.#ranges)}-k`
    const call = this.workload.operate(machine, kind, key, timeoutMs).then((outcome) => {
      this.#calls.delete(call)
      if (outcome === 'ok' || outcome === 'VERSION_MISMATCH') return
      this.#failed.push(`${this.cluster.clock.now()} ${kind} of ${key} through ${machine.address}: ${outcome}`)
    })
    this.#calls.add(call)
    return call
  }

  async takeOut(machine: SimulatedNode): Promise<void> {
    this.out.add(machine)
    await this.settle(Promise.all(this.#calls))
  }

  async operate(request: OperatorRequest): Promise<string> {
    const { operatorId } = await this.placement.startOperator(request)
    const { state, error } = await this.placement.awaitOperator(operatorId, PHASE_MS)
    return error?.detail ?? state
  }

  /** Halves all ranges again and again, as growing data would. */
  async splitInto(ranges: number): Promise<void> {
    for (; this.#ranges < ranges; this.#ranges *= 2) {
      let keys = Array.from({ length: this.#ranges }, (_, i) => PREFIX + keyAtFraction((i + 0.5) / this.#ranges))
      // A range that placement is moving refuses to split.
      for (let attempt = 0; keys.length > 0; attempt++) {
        expect(attempt).toBeLessThan(30)
        const all = this.cluster.machines.flatMap(leadersOf).map(({ descriptor }) => descriptor)
        const states = await this.settle(
          mapLimited(keys, 64, async (key) => {
            const range = all.find((one) => spanContains(one, key))
            return range && this.operate({ kind: 'split', rangeId: range.rangeId, key }).catch(ignoreCoded)
          }),
        )
        keys = keys.filter((_, i) => states[i] !== 'done')
        await this.cluster.clock.run(200)
      }
    }
    await this.until('split', () => this.cluster.machines.flatMap(leadersOf).length === ranges + 1)
  }

  async stopAndCheck(): Promise<void> {
    const { cluster, workload } = this
    this.#isStopped = true
    await this.until('idle', () => workload.isIdle)
    const scan = cluster.nodes()[0]!.router.scan({ ...FULL_SCAN, limit: 10_000 }, cluster.clock.now() + TIMEOUT_MS)
    const newest = workload.acknowledged.toSorted((a, b) => a.version - b.version)
    const versionsOf = (rows: typeof newest) => Object.fromEntries(rows.map(({ key, version }) => [key, version]))
    expect(versionsOf([...(await this.settle(scan)).entries])).toEqual(versionsOf(newest))
    workload.check()
    await endBalancing(cluster)
    expect(await repair(cluster)).toEqual([])
    checkSpans(cluster)
    expect([...workload.violations, ...(await compareReplicas(cluster))]).toEqual([])
    expect([...cluster.failures, ...cluster.checker.violations]).toEqual([])
  }
}
