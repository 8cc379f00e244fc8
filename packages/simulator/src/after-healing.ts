import type { Key, RangeId } from '@cordillera/base'
import type { CordilleraNode } from '@cordillera/node'
import { type Descriptor, isNewerDescriptor, keyspacePrefix, SYSTEM_SPAN, spanContains } from '@cordillera/ranges'
import type { Replica } from '@cordillera/replicas'
import { readData } from './replica-data.js'
import type { SimulatedCluster } from './simulated-cluster.js'
import type { SimulatedNode } from './simulated-node.js'
import { differences, type Held, type ReplicaQueues, undrained, unrepaired } from './verdicts.js'
import type { Workload } from './workload.js'

/**
 * What a cluster owes once everything was healed, each within a bound of virtual time: every range can be written and read
 * through every node, what is broken is mended, queues drain, and the replicas hold the same. What it does not keep comes
 * back as violations.
 */
export const LIVENESS_MS = 30_000
/** Nodes write a little for themselves at all times, never for long. */
const DRAINED_MS = 5_000
const REPAIR_MS = 30_000
/** The placement driver reads them as often. */
const SETTINGS_READ_MS = 6_000

/** Writes and reads a key of every range through every node. */
export async function probe(cluster: SimulatedCluster, workload: Workload, deadlineMs: number): Promise<string[]> {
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

/** One of every range that users' keys are in. */
function probedKeys({ machines }: SimulatedCluster): Set<string> {
  const prefix = keyspacePrefix('default')
  const starts = machines.flatMap(({ replicas }) => replicas.map(({ descriptor }) => descriptor.start))
  const isOfUsers = (start: Key): boolean => start === SYSTEM_SPAN.end || start.startsWith(prefix)
  return new Set(starts.filter(isOfUsers).map((start) => `${start.slice(prefix.length)}probe`))
}

/** Replicas still go where there are fewer, and would while they are compared. What is out of order is still put in order. */
export async function endBalancing(cluster: SimulatedCluster): Promise<void> {
  const { clock } = cluster
  const deadlineMs = clock.now() + REPAIR_MS
  // A node may still stop itself for what was done to its disk, with the question.
  const asked = async <T>(ask: (placement: CordilleraNode['placement']) => Promise<T>): Promise<T> => {
    for (;;) {
      try {
        return await cluster.settle(ask(cluster.nodes()[0]!.placement), 10_000)
      } catch (error) {
        if (clock.now() >= deadlineMs) throw error
      }
      await clock.run(500)
    }
  }
  await asked((placement) => placement.setSettings({ balanceTolerance: 1_000 }))
  await clock.run(SETTINGS_READ_MS)
  const running = async (): Promise<boolean> => {
    const operators = await asked((placement) => placement.operators())
    return operators.some(({ state }) => state === 'running')
  }
  while ((await running()) && clock.now() < deadlineMs) await clock.run(500)
}

/** Replicas whose logs were damaged are replaced, those that were removed destroyed, and merges ended, without anybody's doing. */
export async function repair({ clock, machines: all }: SimulatedCluster): Promise<string[]> {
  // Nobody talks to a machine whose disks went back in time.
  const machines = all.filter(({ isOutdated }) => !isOutdated)
  const nodeIds = new Set(machines.flatMap(({ node }) => node?.identity.nodeId ?? []))
  const broken = (): string[] =>
    machines.flatMap(({ address, node, replicas }) => {
      // A machine that is gone has what it had when it was there.
      if (node === undefined) return []
      return unrepaired({ address, silenced: node.metrics().silencedReplicas ?? 0, replicas }, nodeIds)
    })
  const deadlineMs = clock.now() + REPAIR_MS
  while (broken().length > 0 && clock.now() < deadlineMs) await clock.run(200)
  return broken()
}

/** Ranges have every key once, as far as the newest replicas have come. */
export function checkSpans({ checker, machines }: SimulatedCluster): void {
  const all = new Map<RangeId, Descriptor>()
  for (const { replicas, isOutdated } of machines) {
    // What was put back may have missed anything.
    if (isOutdated) continue
    const descriptors = replicas.map(({ descriptor }) => descriptor)
    checker.checkSpans(descriptors, false)
    for (const descriptor of descriptors) {
      const known = all.get(descriptor.rangeId)
      if (known === undefined || isNewerDescriptor(descriptor, known)) all.set(descriptor.rangeId, descriptor)
    }
  }
  checker.checkSpans([...all.values()], true)
}

/** Lets the followers catch up, closes every node and looks at what their state databases hold. */
export async function compareReplicas(cluster: SimulatedCluster): Promise<string[]> {
  const { clock } = cluster
  // One whose disks are empty, or were put back, or whose log could not be read at all, has nothing any more.
  const machines = cluster.machines.filter(({ node, isOutdated }) => node !== undefined && !isOutdated)
  await clock.run(5_000)
  await clock.runUntil(() => machines.every((machine) => waiting(machine).length === 0), DRAINED_MS)
  const violations = machines.flatMap(waiting)
  const held = machines.map(({ replicas }) => replicas.map(({ descriptor }) => descriptor))
  for (const machine of machines) machine.close()
  const isDown = (): boolean => machines.every(({ status }) => status.kind === 'down')
  if (!(await clock.runUntil(isDown, 30_000))) {
    return machines.map(({ address, status }) => `closing: ${address} is ${status.kind}`)
  }
  /** By range, what the first machine that holds it has of it. */
  const expected = new Map<RangeId, Held>()
  for (const [i, { address, engine }] of machines.entries()) {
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
  const routerOperations = node?.metrics().routerOperationsWaiting ?? 0
  return undrained({ address, routerOperations, replicas: replicas.map(queuesOf) })
}

function queuesOf({ isIdle, core, descriptor, state }: Replica): ReplicaQueues {
  const { lastIndex, commitIndex, appliedIndex } = core
  const { transactions } = state.dedupTable
  const intentsAndRecords = [...transactions.intents(), ...transactions.records()].length
  return { rangeId: descriptor.rangeId, isIdle, lastIndex, commitIndex, appliedIndex, intentsAndRecords }
}
