import { SimulatedCluster } from '../environment/simulated-cluster.js'
import type { RunTurns } from '../environment/virtual-clock.js'
import { CpuBoundClients } from './cpu-bound-clients.js'
import { PREFIX } from './requests.js'

export interface ScaleOutOptions {
  readonly seed: number
  readonly runTurns: RunTurns
  /** The cluster grows through these, with this many operations in flight. */
  readonly steps: readonly { readonly nodes: number; readonly inFlight: number }[]
  readonly writeShare: number
}

export interface ScaleOutResult {
  readonly nodes: number
  readonly inFlight: number
  readonly perSec: number
  /** The lowest rate over five seconds before the cluster settled. */
  readonly lowestPerSec: number
  /** When placement started its last operator. */
  readonly settledSec: number
  /** Operators that it started during the measurement. */
  readonly moves: number
  /** Without the system range. */
  readonly ranges: number
  /** From 0 to 1, for each node. */
  readonly utilizations: readonly number[]
  readonly oracleUtilization: number
}

const SAMPLE_SEC = 5
const CALM_SEC = 20
const SETTLE_SEC_MAX = 180
const MEASURE_SEC = 15
const KEYS = Array.from({ length: 4_096 }, (_, i) => PREFIX + i.toString(16).padStart(3, '0'))

/** The twin of `npm run bench -- scale`: real placement, with CPU time from the cost model. */
export async function* simulateScaleOut(options: ScaleOutOptions): AsyncGenerator<ScaleOutResult> {
  const { seed, runTurns, steps, writeShare } = options
  const founders = steps[0]!.nodes
  const cluster = new SimulatedCluster({
    seed,
    runTurns,
    ranges: 1,
    nodes: founders,
    late: steps.at(-1)!.nodes - founders,
  })
  const random = cluster.fork()
  const nextKey = (): string => KEYS[random.below(KEYS.length)]!
  const settle = <T>(promise: Promise<T>): Promise<T> => cluster.settle(promise, 60_000)
  const lastOperator = async (): Promise<number> =>
    Math.max(0, ...(await settle(cluster.nodes()[0]!.placement.operators())).map(({ operatorId }) => operatorId))
  cluster.startAll()
  await cluster.clock.runUntil(() => cluster.isReady(), 30_000)

  for (const { nodes, inFlight } of steps) {
    const clients = new CpuBoundClients(cluster, { inFlight, writeShare, pauseMs: 0, nextKey })
    const rateOver = async (seconds: number): Promise<number> => {
      const before = clients.completed
      await cluster.clock.run(seconds * 1_000)
      return (clients.completed - before) / seconds
    }
    const machines = cluster.machines.slice(0, nodes)
    for (const machine of machines) machine.start()
    let known = await lastOperator()
    let settledSec = 0
    let lowestPerSec = Number.POSITIVE_INFINITY
    for (let seconds = SAMPLE_SEC; seconds <= Math.min(SETTLE_SEC_MAX, settledSec + CALM_SEC); seconds += SAMPLE_SEC) {
      lowestPerSec = Math.min(lowestPerSec, await rateOver(SAMPLE_SEC))
      const last = await lastOperator()
      if (last !== known) settledSec = seconds
      known = last
    }
    const busyBefore = machines.map(({ processor }) => processor.busyMs)
    const perSec = await rateOver(MEASURE_SEC)
    const utilizations = machines.map(({ processor }, i) => (processor.busyMs - busyBefore[i]!) / (MEASURE_SEC * 1_000))
    const led = machines.map(({ replicas }) => replicas.filter(({ core }) => core.role === 'leader'))
    const oracle = led.findIndex((replicas) => replicas.some(({ descriptor }) => descriptor.start === ''))
    const moves = (await lastOperator()) - known
    await settle(clients.stop())
    if (cluster.failures.length > 0) throw new Error(cluster.failures.join('\n'))
    const ranges = led.flat().length - 1
    const oracleUtilization = utilizations[oracle] ?? 0
    yield { nodes, inFlight, perSec, lowestPerSec, settledSec, moves, ranges, utilizations, oracleUtilization }
  }
}
