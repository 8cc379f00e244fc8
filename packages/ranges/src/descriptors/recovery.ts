import type { NodeId, RangeId, ReplicaId } from '@cordillera/base'
import { type Descriptor, type Span, spansOverlap } from './descriptor.js'

/**
 * An operator's decision to continue a range from one replica after it lost its quorum. It is
 * recorded in the system range, and every node that learns of it acts on it.
 *
 * The range's old history is abandoned: its replicas must not vote, lead or serve. `version` tells
 * the two histories apart. A recovery raises it further than the lost replicas can get by splitting
 * and merging, and all descendants of the recovered range inherit that.
 * The proof is in `range-operations/decisions/0001-recovery-without-a-majority.md`.
 */
export interface RangeRecovery extends Span {
  readonly rangeId: RangeId
  /** The survivor's epoch version before the recovery. */
  readonly from: number
  /** The epoch version after the recovery. */
  readonly version: number
  readonly survivor: ReplicaId
  readonly nodeId: NodeId
  /** The survivor's new id, which the old configuration does not know. */
  readonly successor: ReplicaId
}

/**
 * Far more than the splits, merges or membership changes that lost replicas could have made unseen.
 * So the recovered range always has the higher epoch.
 */
export const VERSIONS_PER_RECOVERY = 2 ** 20

/** The next multiple of {@link VERSIONS_PER_RECOVERY} above `from` and all earlier recoveries. */
export function recoveredVersion(from: number, recoveries: readonly RangeRecovery[]): number {
  const highest = recoveries.reduce((version, one) => Math.max(version, one.version), from)
  return (1 + Math.floor(highest / VERSIONS_PER_RECOVERY)) * VERSIONS_PER_RECOVERY
}

/**
 * True for replicas of the old range, and of ranges that its lost replicas have since created.
 * Replicas of its ancestors have lower versions. They are only lagging, not abandoned.
 */
export function isAbandoned(replicaId: ReplicaId, descriptor: Descriptor, recovery: RangeRecovery): boolean {
  const { rangeId, from, version, survivor, successor } = recovery
  if (replicaId === survivor || replicaId === successor) return false
  if (descriptor.epoch.version >= version || !spansOverlap(descriptor, recovery)) return false
  return descriptor.rangeId === rangeId || descriptor.epoch.version > from
}

/**
 * Finds the recovery that abandons a replica. `recoveries` must list all that ever happened, by
 * version, because a replica lost before the first may return after the last. If a later recovery
 * chose this replica as its survivor, earlier ones do not count.
 */
export function abandonedBy(
  replicaId: ReplicaId,
  descriptor: Descriptor,
  recoveries: readonly RangeRecovery[],
): RangeRecovery | undefined {
  const lastSurvived = recoveries.findLastIndex((one) => one.survivor === replicaId || one.successor === replicaId)
  return recoveries.find((one, i) => i >= lastSurvived && isAbandoned(replicaId, descriptor, one))
}

/** True if the replica is the chosen survivor and its range has not changed since. */
export function isSurvivor(replicaId: ReplicaId, descriptor: Descriptor, recovery: RangeRecovery): boolean {
  const { start, end, epoch, merge } = descriptor
  const isUnchanged = start === recovery.start && end === recovery.end && epoch.version === recovery.from
  return replicaId === recovery.survivor && isUnchanged && merge === undefined
}

/**
 * Makes the successor the only replica. Its first entry, a `recover` command, raises `version`. Two
 * recoveries from the same state also differ in `confVersion`.
 */
export function succeededDescriptor(descriptor: Descriptor, recovery: RangeRecovery): Descriptor {
  const { successor, nodeId } = recovery
  const { version } = descriptor.epoch
  const confVersion = Math.max(descriptor.epoch.confVersion + VERSIONS_PER_RECOVERY, recovery.version)
  return {
    ...descriptor,
    epoch: { version, confVersion },
    replicas: [{ replicaId: successor, nodeId, type: 'voter' }],
  }
}

/** Applies a `recover` command. Returns undefined if it has no effect. */
export function raiseVersion(descriptor: Descriptor, version: number): Descriptor | undefined {
  if (version <= descriptor.epoch.version) return undefined
  return { ...descriptor, epoch: { ...descriptor.epoch, version } }
}
