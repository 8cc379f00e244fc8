import { InvariantViolation } from '@cordillera/base'
import {
  FaultSchedule,
  FIRST_RELEASE,
  finishUpgrade,
  installEverywhere,
  MachineClock,
  type RunTurns,
} from '@cordillera/simulator'
import { checkSpans, compareReplicas, endBalancing, LIVENESS_MS, probe, repair } from './after-healing.js'
import { REPLICAS } from './checkers/invariants.js'
import { drawWeights } from './random-weights.js'
import { SimulatedCluster } from './simulated-cluster.js'
import { BankWorkload } from './workloads/bank-workload.js'
import { CounterWorkload } from './workloads/counter-workload.js'
import { EtcdWorkload } from './workloads/etcd-workload.js'
import { InvariantWorkload } from './workloads/invariant-workload.js'
import { LockWorkload } from './workloads/lock-workload.js'
import { PartitionedClientWorkload } from './workloads/partitioned-client-workload.js'
import type { SeedOptions } from './workloads/read-options.js'
import { RegisterWorkload } from './workloads/register-workload.js'
import { connect } from './workloads/requests.js'
import { StaleRoutingWorkload } from './workloads/stale-routing-workload.js'
import { StockWorkload } from './workloads/stock-workload.js'
import { StrictSerializabilityWorkload } from './workloads/strict-serializability-workload.js'
import { TransactionWorkload } from './workloads/transaction-workload.js'
import { UpdateWorkload } from './workloads/update-workload.js'
import { WatchWorkload } from './workloads/watch-workload.js'

interface RunSeedOptions {
  readonly options: SeedOptions
  readonly runTurns: RunTurns
  readonly onEvent?: (text: string) => void
}

/** The result of one run. The counts of a workload are undefined if it did not take part. */
export interface SeedReport {
  readonly options: SeedOptions
  /** Empty if the run passed. */
  readonly violations: readonly string[]
  readonly history: RegisterWorkload['history']
  readonly bank: BankWorkload['counts'] | undefined
  readonly transactions: TransactionWorkload['counts'] | undefined
  readonly watches: WatchWorkload['counts'] | undefined
  readonly order: StrictSerializabilityWorkload['counts'] | undefined
  readonly locks: LockWorkload['counts'] | undefined
  readonly etcd: EtcdWorkload['counts'] | undefined
  readonly counters: CounterWorkload['counts'] | undefined
  readonly stocks: StockWorkload['counts'] | undefined
  /** Number of answered operations, not counting interactive transactions. */
  readonly operations: number
  /** Number of injected faults, by kind. */
  readonly faults: ReadonlyMap<string, number>
  /** Number of faults drawn, including those left out. */
  readonly faultsDrawn: number
  /** Number of asynchronous point reads. */
  readonly slowReads: number
  /** Number of requests that waited for memory, in the last process of each machine. */
  readonly memoryWaits: number
  /** Two runs with the same options must have the same hash. */
  readonly traceHash: string
  /** Number of callbacks that ran. */
  readonly events: number
  readonly virtualMs: number
}

/** The bootstrap takes a few seconds, so only a cluster that is stuck runs into this. */
const BOOTSTRAP_TIMEOUT_MS = 30_000
/** A watch waits 20 seconds for a replica that may have its history. */
const WATCHES_MS = 60_000
/** A holder may be paused for 15 seconds, and its entry then lasts another ten. */
const LOCKS_MS = 60_000
/** The reaper's election, a lease and a watch, while the oracle may run at half speed. */
const ETCD_MS = 60_000
/** The fastest clock of the fault `drift`. */
const CLOCK_RATE_MAX = 1.2
/** Several clients take turns, and each of them may need `LIVENESS_MS`. */
const SLEEPERS_MS = 4 * LIVENESS_MS
/** Short enough to scrub every range a few times per run. */
const SCRUB_MS = 4_000
/** A run with fewer answers per virtual second fails, because it has tested too little. */
const OPERATIONS_PER_SECOND_MIN = 1

/**
 * Bootstraps a cluster, runs clients while injecting faults, heals it and checks its guarantees.
 */
export async function runSeed({ options, runTurns, onEvent }: RunSeedOptions): Promise<SeedReport> {
  const { seed, nodes, ranges, faultsMs, log, state, late = 0 } = options
  const cluster = new SimulatedCluster({
    seed,
    runTurns,
    nodes,
    ranges,
    late,
    delays: options.delays,
    segmentBytes: log.segmentBytes,
    smallSegmentBytes: log.smallSegmentBytes,
    scrubMs: SCRUB_MS,
    budgetBytes: options.budgetBytes,
    slowReadMsMax: options.slowReadMsMax,
    oldRelease: options.upgrade?.isFromFirst ? FIRST_RELEASE : undefined,
    finalizeAfterMs: options.upgrade?.finalizeAfterMs,
    limits: {
      stateFlushBytes: state.flushBytes,
      stateFlushMs: state.flushMs,
      stateFlushWaitMsMax: state.flushWaitMsMax ?? 0,
      retainedEntriesMax: log.retainedEntriesMax,
      ...(options.seed % 2 === 0 && { narrowWatchRangesMax: 0 }),
    },
    onEvent,
  })
  const { clock } = cluster
  const workload = new RegisterWorkload(cluster, options.workload)
  const invariants = new InvariantWorkload(cluster, ranges)
  const bank = options.bank === undefined ? undefined : new BankWorkload(cluster, options.bank)
  const faults = new FaultSchedule(cluster, options.faults, undefined, workload)
  const transactions = options.transactions && new TransactionWorkload(cluster, options.transactions)
  const watches = options.watches && new WatchWorkload(cluster, options.watches)
  const trustsTime = !(['clock-jump', 'pause', 'stall'] as const).some((kind) => kind in options.faults.frequencies)
  const locks = options.locks && new LockWorkload(cluster, options.locks, trustsTime)
  const clockRateMax = 'drift' in options.faults.frequencies ? CLOCK_RATE_MAX : 1
  const etcd = options.etcd && new EtcdWorkload(cluster, options.etcd, clockRateMax)
  const order = options.order && new StrictSerializabilityWorkload(cluster, options.order)
  const cutOff = options.hasCutOffClients ? new PartitionedClientWorkload(cluster) : undefined
  const hasOnlyOwnClients = (etcd ?? locks) !== undefined || options.profile === 'counters'
  const updates = hasOnlyOwnClients ? undefined : new UpdateWorkload(cluster)
  const sleepers = new StaleRoutingWorkload(cluster)
  const counters = options.counters && new CounterWorkload(cluster, options.counters)
  const stocks = options.stocks && new StockWorkload(cluster, options.stocks)
  const main = hasOnlyOwnClients ? (etcd ?? locks) : invariants
  const groups = [workload, main, bank, transactions, watches, order, cutOff, updates, counters, stocks].filter(
    (group) => group !== undefined,
  )
  const violations: string[] = []
  /** These arrays grow during the run. */
  const found = [
    violations,
    sleepers.violations,
    cluster.failures,
    cluster.checker.violations,
    cluster.upgradeChecker.violations,
    ...groups.map((group) => group.violations),
  ]
  const isBroken = (): boolean => found.some(({ length }) => length > 0)

  async function healAndCheck(): Promise<void> {
    const stopClients = (): void => {
      for (const group of groups) group.stop()
    }
    if (options.upgrade !== undefined) installEverywhere(cluster)
    faults.heal()
    violations.push(...(await probe(cluster, workload, clock.now() + LIVENESS_MS)))
    if (options.upgrade !== undefined) violations.push(...(await finishUpgrade(cluster)))
    if (cluster.machines.length > REPLICAS) {
      stopClients()
      await faults.waitForMoves()
      await endBalancing(cluster)
    }
    violations.push(...(await repair(cluster)))
    checkSpans(cluster)
    stopClients()
    const isIdle = (): boolean => groups.every((group) => group.isIdle)
    if (!(await clock.runUntil(isIdle, locks ? LOCKS_MS : 10_000))) violations.push('an operation was never answered')
    for (const { address, client } of cluster.sharedClients) {
      if (client.failure !== undefined) violations.push(`${address} has failed: ${client.failure.stack}`)
      await cluster.settle(client.close(), LIVENESS_MS)
    }
    if (main !== undefined) await cluster.settle(main.check(), etcd ? ETCD_MS : locks ? LOCKS_MS : 10_000)
    if (updates !== undefined) await cluster.settle(updates.check(), 10_000)
    bank?.check()
    if (transactions !== undefined) await cluster.settle(transactions.check(LIVENESS_MS), LIVENESS_MS + 1_000)
    workload.check()
    order?.check()
    const acknowledged = [...workload.acknowledged, ...(order?.acknowledged ?? [])]
    if (watches !== undefined) await cluster.settle(watches.check(acknowledged), WATCHES_MS)
    if (counters !== undefined) await cluster.settle(counters.check(), WATCHES_MS)
    if (stocks !== undefined) await cluster.settle(stocks.check(), WATCHES_MS)
    if (cutOff !== undefined) await cluster.settle(cutOff.check(LIVENESS_MS), SLEEPERS_MS)
    if (options.sleepers !== undefined) await cluster.settle(sleepers.check(LIVENESS_MS), SLEEPERS_MS)
    violations.push(...(await compareReplicas(cluster)))
  }

  const onViolation = ({ stack }: Error) => violations.push(`${clock.now()} ${stack}`)
  InvariantViolation.observers.add(onViolation)
  try {
    if (options.hasWeights) drawWeights(cluster, faultsMs)
    for (const [at, machine] of cluster.machines.entries()) machine.locality = options.zones?.localities[at] ?? ''
    cluster.startAll()
    if (!(await clock.runUntil(() => cluster.isReady(), BOOTSTRAP_TIMEOUT_MS)))
      violations.push('no cluster was bootstrapped')
    if (options.zones !== undefined) {
      const { leadersIn } = options.zones
      await cluster.settle(cluster.nodes()[0]!.placement.setSettings({ leadersIn }), BOOTSTRAP_TIMEOUT_MS)
    }
    if (options.sleepers !== undefined) await cluster.settle(sleepers.connect(options.sleepers), SLEEPERS_MS)
    if (counters !== undefined) await cluster.settle(counters.prepare(), LIVENESS_MS)
    if (stocks !== undefined) await cluster.settle(stocks.prepare(), LIVENESS_MS)
    if (locks !== undefined) await cluster.settle(locks.connect(), LOCKS_MS)
    if (cutOff !== undefined) await cluster.settle(cutOff.connect(), SLEEPERS_MS)
    for (let i = 1; i <= (options.sharedClients ?? 0); i++) {
      const [address, hostClock] = [`client-${i}:1`, new MachineClock(clock, clock.now())]
      const client = await cluster.settle(connect(cluster, address, cluster.machines, hostClock), LIVENESS_MS)
      cluster.sharedClients.push({ address, client, clock: hostClock })
    }
    for (const group of groups) group.start()
    faults.start()
    for (const machine of cluster.machines.slice(nodes)) {
      clock.after(cluster.fork().below(faultsMs), () => machine.start())
    }
    // Stop at the first violation. Later ones would only be its consequences.
    if (!(await clock.runUntil(isBroken, faultsMs))) await healAndCheck()
  } catch (error) {
    violations.push(error instanceof Error ? (error.stack ?? error.message) : String(error))
  } finally {
    InvariantViolation.observers.delete(onViolation)
  }
  const answered =
    workload.operations +
    invariants.operations +
    (bank?.operations ?? 0) +
    (counters?.operations ?? stocks?.counts.transfers ?? 0) +
    (locks?.counts.holds ?? etcd?.counts.answers ?? 0)
  const perSecond = answered / (clock.now() / 1_000)
  if (!isBroken() && options.workload.clients > 0 && perSecond < OPERATIONS_PER_SECOND_MIN)
    violations.push(`only ${perSecond.toFixed(1)} operations per virtual second were answered`)
  return {
    options,
    violations: found.flat(),
    history: workload.history,
    bank: bank?.counts,
    transactions: transactions?.counts,
    watches: watches?.counts,
    order: order?.counts,
    locks: locks?.counts,
    etcd: etcd?.counts,
    counters: counters?.counts,
    stocks: stocks?.counts,
    operations: answered,
    faults: faults.counts,
    faultsDrawn: faults.faultsDrawn,
    slowReads: cluster.machines.reduce((sum, { slowReads }) => sum + slowReads, 0),
    memoryWaits: cluster.machines.reduce((sum, { budget }) => sum + (budget?.pool('peer').stats.delayed ?? 0), 0),
    traceHash: cluster.trace.hash,
    events: clock.turns,
    virtualMs: clock.now(),
  }
}
