import type { Key, LogIndex, RangeId, ReplicaId } from '@cordillera/base'
import { type Descriptor, SYSTEM_RANGE_ID, systemKey } from '@cordillera/ranges'
import { ORACLE_KEY } from '@cordillera/timestamps'

/** What is right and what is not, as functions of what was seen alone, so that each can be shown a case that it must find. */

/** Of every range, in clusters of three and more. */
export const REPLICAS = 3
/** Replicas of the system range, if there are enough nodes. */
const SYSTEM_REPLICAS = 5

/** What a machine is about to do with a range. */
export interface ReplicaQueues {
  readonly rangeId: RangeId
  readonly isIdle: boolean
  readonly lastIndex: LogIndex
  readonly commitIndex: LogIndex
  readonly appliedIndex: LogIndex
  readonly intentsAndRecords: number
}

/** What waits on a machine; the system range is never at rest. */
export function undrained(machine: {
  readonly address: string
  readonly routerOperations: number
  readonly replicas: readonly ReplicaQueues[]
}): string[] {
  const { address, routerOperations, replicas } = machine
  const found =
    routerOperations === 0 ? [] : [`queues: ${routerOperations} operations wait in the router of ${address}`]
  for (const { rangeId, isIdle, lastIndex, commitIndex, appliedIndex, intentsAndRecords } of replicas) {
    if (intentsAndRecords > 0)
      found.push(`transactions: ${intentsAndRecords} locks and records are left in range ${rangeId} of ${address}`)
    if (rangeId === SYSTEM_RANGE_ID || (isIdle && lastIndex === appliedIndex)) continue
    found.push(`queues: range ${rangeId} of ${address} is at ${appliedIndex}, ${commitIndex} of ${lastIndex}`)
  }
  return found
}

export interface RepairedReplica {
  readonly replicaId: ReplicaId
  readonly isMember: boolean
  readonly descriptor: Pick<Descriptor, 'rangeId' | 'replicas' | 'merge'>
}

/** What of a machine that is there is still to be replaced, removed or ended. What is on nodes that are gone, nobody can replace. */
export function unrepaired(
  machine: { readonly address: string; readonly silenced: number; readonly replicas: readonly RepairedReplica[] },
  nodeIds: ReadonlySet<number>,
): string[] {
  const { address, silenced, replicas } = machine
  const found = silenced > 0 ? [`repair: ${silenced} replicas of ${address} are not replaced`] : []
  for (const { replicaId, isMember, descriptor } of replicas) {
    const there = descriptor.replicas.filter(({ nodeId }) => nodeIds.has(nodeId))
    const isOneEach = new Set(there.map(({ nodeId }) => nodeId)).size === there.length
    const isSettled = there.every(({ type }) => type === 'voter') && descriptor.merge === undefined
    const replicasMax = descriptor.rangeId === SYSTEM_RANGE_ID ? SYSTEM_REPLICAS : REPLICAS
    if (isMember && isOneEach && there.length <= replicasMax && isSettled) continue
    const places = descriptor.replicas.map((place) => `${place.replicaId}@${place.nodeId} ${place.type}`)
    const merge = descriptor.merge === undefined ? '' : `, ${JSON.stringify(descriptor.merge)}`
    found.push(
      `repair: replica ${replicaId} of range ${descriptor.rangeId} on ${address} sees ${places.join(', ')}${merge}`,
    )
  }
  return found
}

/** What one machine has of a range. */
export interface Held {
  readonly address: string
  readonly data: ReadonlyMap<Key, string>
}

/** Keys under which two replicas of a range hold something else. */
export function differences(here: Held, there: Held): string[] {
  const found: string[] = []
  for (const key of new Set([...here.data.keys(), ...there.data.keys()])) {
    const [one, other] = [here.data.get(key), there.data.get(key)]
    // What runs beside the system range goes on writing as long as a node leads, whoever has closed before.
    if (one === other || isWrittenToTheEnd(key)) continue
    found.push(`replicas differ at ${JSON.stringify(key)}: ${here.address} ${one}, ${there.address} ${other}`)
  }
  return found
}

const DRIVER_PREFIXES = [systemKey('operator'), systemKey('next')]

function isWrittenToTheEnd(key: Key): boolean {
  return key === ORACLE_KEY || DRIVER_PREFIXES.some((prefix) => key.startsWith(prefix))
}

/**
 * `cut`: what one snapshot shows of keys that a writer goes round, writing n to each in order before it begins with n + 1; `before`:
 * what had been acknowledged when the snapshot was asked for. Undefined: it is one moment, and not an old one.
 */
export function tornOrOld(cut: readonly number[], before: readonly number[]): string | undefined {
  const isOrdered = cut.every((value, i) => i === 0 || value <= cut[i - 1]!)
  const isWhole = cut[0]! - cut.at(-1)! <= 1
  const isRecent = cut.every((value, i) => value >= before[i]!)
  if (isOrdered && isWhole && isRecent) return undefined
  return `shows ${cut}, after ${before} was acknowledged: it is torn, or old`
}

/** A counter that was incremented on condition, each time under an id of its own, however often it was sent. */
export function miscounted(counted: number, acknowledged: number): string | undefined {
  return counted === acknowledged
    ? undefined
    : `the counter is at ${counted} after ${acknowledged} acknowledged increments`
}

/** The sum of all accounts is the same at every moment. */
export function unbalanced(balances: readonly number[], openingBalance: number): number | undefined {
  const sum = balances.reduce((total, balance) => total + balance, 0)
  return sum === balances.length * openingBalance ? undefined : sum
}
