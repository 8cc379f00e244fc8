import type { Key, LogIndex, RangeId, ReplicaId } from '@cordillera/base'
import { type Descriptor, SYSTEM_RANGE_ID, systemKey } from '@cordillera/ranges'
import { ORACLE_KEY } from '@cordillera/timestamps'

/** Replicas of a user range, if there are enough nodes. */
export const REPLICAS = 3
/** Replicas of the system range, if there are enough nodes. */
const SYSTEM_REPLICAS = 5

export interface ReplicaQueues {
  readonly rangeId: RangeId
  readonly isIdle: boolean
  readonly lastIndex: LogIndex
  readonly commitIndex: LogIndex
  readonly appliedIndex: LogIndex
  readonly intentsAndRecords: number
}

/** Reports pending work on a machine. The system range is always writing, so it may be busy. */
export function checkDrained(machine: {
  readonly address: string
  readonly routerOperations: number
  readonly replicas: readonly ReplicaQueues[]
}): string[] {
  const { address, routerOperations, replicas } = machine
  const found =
    routerOperations === 0 ? [] : [`queues: ${routerOperations} operations wait in the router of ${address}`]
  for (const { rangeId, isIdle, lastIndex, commitIndex, appliedIndex, intentsAndRecords } of replicas) {
    if (intentsAndRecords > 0)
      found.push(`transactions: ${intentsAndRecords} intents and records are left in range ${rangeId} of ${address}`)
    if (rangeId === SYSTEM_RANGE_ID || (isIdle && lastIndex === appliedIndex)) continue
    found.push(
      `queues: range ${rangeId} of ${address} has applied ${appliedIndex}, committed ${commitIndex} of ${lastIndex}`,
    )
  }
  return found
}

export interface RepairedReplica {
  readonly replicaId: ReplicaId
  readonly isMember: boolean
  readonly descriptor: Pick<Descriptor, 'rangeId' | 'replicas' | 'merge'>
}

/** Reports unfinished repairs and merges on a machine. Ignores peers outside `nodeIds`. */
export function checkRepaired(
  machine: { readonly address: string; readonly quarantined: number; readonly replicas: readonly RepairedReplica[] },
  nodeIds: ReadonlySet<number>,
): string[] {
  const { address, quarantined, replicas } = machine
  const found = quarantined > 0 ? [`repair: ${quarantined} replicas of ${address} are not replaced`] : []
  for (const { replicaId, isMember, descriptor } of replicas) {
    const live = descriptor.replicas.filter(({ nodeId }) => nodeIds.has(nodeId))
    const isOneEach = new Set(live.map(({ nodeId }) => nodeId)).size === live.length
    const isSettled = live.every(({ type }) => type === 'voter') && descriptor.merge === undefined
    const replicasMax = descriptor.rangeId === SYSTEM_RANGE_ID ? SYSTEM_REPLICAS : REPLICAS
    if (isMember && isOneEach && live.length <= replicasMax && isSettled) continue
    const peers = descriptor.replicas.map((peer) => `${peer.replicaId}@${peer.nodeId} ${peer.type}`)
    const merge = descriptor.merge === undefined ? '' : `, ${JSON.stringify(descriptor.merge)}`
    found.push(
      `repair: replica ${replicaId} of range ${descriptor.rangeId} on ${address} sees ${peers.join(', ')}${merge}`,
    )
  }
  return found
}

export interface ReplicaData {
  readonly address: string
  readonly data: ReadonlyMap<Key, string>
}

/** Reports the keys at which two replicas of a range differ. */
export function differences(here: ReplicaData, there: ReplicaData): string[] {
  const found: string[] = []
  for (const key of new Set([...here.data.keys(), ...there.data.keys()])) {
    const [one, other] = [here.data.get(key), there.data.get(key)]
    // The oracle and the placement driver keep writing while the nodes close one by one.
    if (one === other || isWrittenDuringShutdown(key)) continue
    found.push(`replicas differ at ${JSON.stringify(key)}: ${here.address} ${one}, ${there.address} ${other}`)
  }
  return found
}

const DRIVER_PREFIXES = [systemKey('operator'), systemKey('next')]

function isWrittenDuringShutdown(key: Key): boolean {
  return key === ORACLE_KEY || DRIVER_PREFIXES.some((prefix) => key.startsWith(prefix))
}

/**
 * Checks a snapshot of keys that are written in order, with the value n in round n. `before` holds
 * the values that were acknowledged before the snapshot was requested.
 */
export function checkSnapshot(values: readonly number[], before: readonly number[]): string | undefined {
  const isOrdered = values.every((value, i) => i === 0 || value <= values[i - 1]!)
  const isWhole = values[0]! - values.at(-1)! <= 1
  const isRecent = values.every((value, i) => value >= before[i]!)
  if (isOrdered && isWhole && isRecent) return undefined
  return `shows ${values}, after ${before} was acknowledged: it is torn or stale`
}

export function checkCounter(counted: number, acknowledged: number): string | undefined {
  return counted === acknowledged
    ? undefined
    : `the counter is at ${counted} after ${acknowledged} acknowledged increments`
}

/** Returns the sum of the balances if it is wrong. */
export function wrongSum(balances: readonly number[], openingBalance: number): number | undefined {
  const sum = balances.reduce((total, balance) => total + balance, 0)
  return sum === balances.length * openingBalance ? undefined : sum
}
