import type { Key, RangeId } from '@cordillera/base'
import type { CordilleraNode } from '@cordillera/node'
import { type Descriptor, isNewerDescriptor, keyspacePrefix, SYSTEM_SPAN, spanContains } from '@cordillera/ranges'
import type { Replica } from '@cordillera/replicas'
import type { SimulatedNode } from '@cordillera/simulator'
import {
  checkDrained,
  checkRepaired,
  differences,
  type ReplicaData,
  type ReplicaQueues,
} from './checkers/invariants.js'
import { readData } from './checkers/replica-data.js'
import type { SimulatedCluster } from './simulated-cluster.js'
import type { RegisterWorkload } from './workloads/register-workload.js'

/**
 * After the faults are healed, every range must serve reads and writes within this time. It allows
 * for many elections and redials, so a miss means that something is stuck.
 */
export const LIVENESS_MS = 30_000
/** Nodes keep making short internal writes, so the queues are not empty at every moment. */
const DRAINED_MS = 5_000
/** A repair takes a few rounds of the driver and a snapshot. Only a stuck one needs this long. */
const REPAIR_MS = 30_000
/** The placement driver rereads its settings within this time. */
const SETTINGS_READ_MS = 6_000

/** Writes and reads a key of every range through every node. */
export async function probe(
  cluster: SimulatedCluster,
  workload: RegisterWorkload,
  deadlineMs: number,
): Promise<string[]> {
  const { clock } = cluster
  const leftMs = (): number => Math.max(0, deadlineMs - clock.now())
  if (!(await clock.runUntil(() => cluster.isReady(), leftMs()))) {
    return cluster.machines.map(
      ({ address, status, node }) => `liveness: ${address} is ${status.kind}, ready: ${node?.isReady()}`,
    )
  }
  const missing = new Set<string>()
  for (const machine of cluster.machines.filter(({ node, isOutdated }) => node !== undefined && !isOutdated)) {
    for (const key of probedKeys(cluster)) {
      for (const kind of ['put', 'get'] as const) {
        const name = `${kind} of ${key} through ${machine.address}`
        missing.add(name)
        const attempt = async (): Promise<void> => {
          const outcome = await workload.operate(machine, kind, key, 5_000)
          if (outcome === 'ok') missing.delete(name)
          else if (leftMs() > 0) clock.after(100, attempt)
        }
        void attempt()
      }
    }
  }
  await clock.runUntil(() => missing.size === 0, leftMs())
  return [...missing].map((name) => `liveness: no ${name} within ${LIVENESS_MS} ms of healing`)
}

/** One key in each user range. */
function probedKeys({ machines }: SimulatedCluster): Set<string> {
  const prefix = keyspacePrefix('default')
  const starts = machines.flatMap(({ replicas }) => replicas.map(({ descriptor }) => descriptor.start))
  const isUserRange = (start: Key): boolean => start === SYSTEM_SPAN.end || start.startsWith(prefix)
  return new Set(starts.filter(isUserRange).map((start) => `${start.slice(prefix.length)}probe`))
}

/** Stops rebalancing, which would move replicas while they are compared. Repairs continue. */
export async function endBalancing(cluster: SimulatedCluster): Promise<void> {
  const { clock } = cluster
  const deadlineMs = clock.now() + REPAIR_MS
  // An earlier disk fault may still stop the node before it answers.
  const withRetries = async <T>(ask: (placement: CordilleraNode['placement']) => Promise<T>): Promise<T> => {
    for (;;) {
      try {
        return await cluster.settle(ask(cluster.nodes()[0]!.placement), 10_000)
      } catch (error) {
        if (clock.now() >= deadlineMs) throw error
      }
      await clock.run(500)
    }
  }
  await withRetries((placement) => placement.setSettings({ balanceTolerance: 1_000 }))
  await clock.run(SETTINGS_READ_MS)
  const running = async (): Promise<boolean> => {
    const operators = await withRetries((placement) => placement.operators())
    return operators.some(({ state }) => state === 'running')
  }
  while ((await running()) && clock.now() < deadlineMs) await clock.run(500)
}

/**
 * Waits until the cluster has replaced damaged replicas, destroyed removed ones and finished its
 * merges. Returns the repairs that are overdue.
 */
export async function repair({ clock, checker, machines: all }: SimulatedCluster): Promise<string[]> {
  const machines = all.filter(({ isOutdated }) => !isOutdated)
  const nodeIds = new Set(machines.flatMap(({ node }) => node?.identity.nodeId ?? []))
  const broken = (): string[] =>
    machines.flatMap(({ address, node, replicas }) => {
      // A stopped machine still lists the replicas of its last process.
      if (node === undefined) return []
      // A replica that missed its merge may not even be frozen, so it looks healthy by itself.
      const merged = replicas.filter(({ descriptor }) => checker.isMerged(descriptor.rangeId))
      return [
        ...checkRepaired({ address, quarantined: node.metrics().replicas_quarantined, replicas }, nodeIds),
        ...merged.map(({ descriptor }) => `repair: ${address} keeps the merged range ${descriptor.rangeId}`),
      ]
    })
  const deadlineMs = clock.now() + REPAIR_MS
  while (broken().length > 0 && clock.now() < deadlineMs) await clock.run(200)
  return broken()
}

/** Checks that the newest descriptors cover the key space exactly once. */
export function checkSpans({ checker, machines }: SimulatedCluster): void {
  const all = new Map<RangeId, Descriptor>()
  for (const { descriptors, isOutdated } of machines) {
    if (isOutdated) continue
    checker.checkSpans(descriptors, false)
    for (const descriptor of descriptors) {
      const known = all.get(descriptor.rangeId)
      if (known === undefined || isNewerDescriptor(descriptor, known)) all.set(descriptor.rangeId, descriptor)
    }
  }
  checker.checkSpans([...all.values()], true)
}

/** Lets followers catch up, closes every node, and checks their budgets and state databases. */
export async function compareReplicas(cluster: SimulatedCluster): Promise<string[]> {
  const { clock } = cluster
  const machines = cluster.machines.filter(({ node, isOutdated }) => node !== undefined && !isOutdated)
  await clock.run(5_000)
  await clock.runUntil(() => machines.every((machine) => waiting(machine).length === 0), DRAINED_MS)
  const violations = machines.flatMap(waiting)
  const held = machines.map(({ descriptors }) => descriptors)
  for (const machine of machines) machine.close()
  const isDown = (): boolean => machines.every(({ status }) => status.kind === 'down')
  if (!(await clock.runUntil(isDown, 30_000))) {
    return machines.map(({ address, status }) => `closing: ${address} is ${status.kind}`)
  }
  const expected = new Map<RangeId, ReplicaData>()
  for (const [i, { address, engine, budget }] of machines.entries()) {
    for (const [name, { bytes, users }] of budget!.pools)
      if (users.size > 0) violations.push(`leak: ${address} still holds ${bytes} bytes in its ${name} pool`)
    const all = await cluster.settle(readData(engine), 10_000)
    for (const descriptor of held[i]!) {
      const data = new Map([...all].filter(([key]) => spanContains(descriptor, key)))
      const first = expected.get(descriptor.rangeId)
      if (first === undefined) expected.set(descriptor.rangeId, { address, data })
      else violations.push(...differences(first, { address, data }))
    }
  }
  return violations
}

function waiting({ address, node, replicas }: SimulatedNode): string[] {
  const routerOperations = node?.metrics().router_operations_waiting ?? 0
  return checkDrained({ address, routerOperations, replicas: replicas.map(queuesOf) })
}

function queuesOf({ isIdle, core, descriptor, state }: Replica): ReplicaQueues {
  const { lastIndex, commitIndex, appliedIndex } = core
  const { transactions } = state.metadata
  const intentsAndRecords = [...transactions.intents(), ...transactions.records()].length
  return { rangeId: descriptor.rangeId, isIdle, lastIndex, commitIndex, appliedIndex, intentsAndRecords }
}
