import type { NodeId, RangeId } from '@cordillera/base'
import { compareEpochs, type Descriptor, type Epoch, type ReplicaDescriptor } from './descriptor.js'

/**
 * The steps of a merge, as pure functions of descriptors. Each step is an entry in the log of the
 * left or right range, so it survives restarts and elections. Undefined means "no effect".
 *
 *     success:  begin (left) → freeze (right) → merge (left)
 *     failure:  begin (left) → abort (left) → thaw (right) → end (left)
 *
 * Only the left range decides the outcome. An aborted attempt never merges, and the left stays
 * `aborted` until the right has thawed. So if the right is still frozen by an attempt that the left
 * has finished, the merge succeeded.
 */

/** A frozen range accepts no reads, writes, splits or membership changes. */
export function isFrozen({ merge }: Descriptor): boolean {
  return merge?.kind === 'frozen'
}

export function isFrozenBy({ merge }: Descriptor, leftId: RangeId, attempt: number): boolean {
  return merge?.kind === 'frozen' && merge.leftId === leftId && merge.attempt === attempt
}

/**
 * Attempt numbers must ascend. Otherwise a finished attempt could begin again, abort, and thaw a
 * range that has merged. `version` is the left's version when the caller looked up its neighbour.
 */
export function beginMerge(
  left: Descriptor,
  version: number,
  rightId: RangeId,
  attempt: number,
): Descriptor | undefined {
  if (left.epoch.version !== version) return undefined
  if (left.merge !== undefined || rightId === left.rangeId || attempt <= (left.lastMerge ?? 0)) return undefined
  return { ...left, merge: { kind: 'absorbing', rightId, attempt }, lastMerge: attempt }
}

/** `version` is the right's version when the caller confirmed that the left is still absorbing. */
export function freeze(right: Descriptor, version: number, leftId: RangeId, attempt: number): Descriptor | undefined {
  if (right.merge !== undefined || right.epoch.version !== version || !isSettled(right)) return undefined
  return { ...right, epoch: nextVersion(right.epoch), merge: { kind: 'frozen', leftId, attempt } }
}

/** The proposer must have confirmed that `right` is durably frozen on all of its stores. */
export function merge(left: Descriptor, epoch: Epoch, right: Descriptor, attempt: number): Descriptor | undefined {
  const { merge: state } = left
  if (state?.kind !== 'absorbing' || state.attempt !== attempt || state.rightId !== right.rangeId) return undefined
  if (compareEpochs(epoch, left.epoch) !== 0 || left.end !== right.start) return undefined
  if (!isFrozenBy(right, left.rangeId, attempt) || !areAligned(left, right)) return undefined
  const version = Math.max(left.epoch.version, right.epoch.version) + 1
  const { merge: _, ...rest } = left
  const mergedEpoch = { version, confVersion: left.epoch.confVersion }
  return { ...rest, end: right.end, epoch: mergedEpoch, lastMerged: attempt }
}

export function abortMerge(left: Descriptor, attempt: number): Descriptor | undefined {
  const { merge: state } = left
  if (state?.kind !== 'absorbing' || state.attempt !== attempt) return undefined
  return { ...left, merge: { ...state, kind: 'aborted' } }
}

/**
 * Aborts an attempt that the left never began, and keeps it from beginning later. A left range that
 * was recovered without a quorum may not know the attempt that froze its neighbour.
 */
export function refuseMerge(left: Descriptor, rightId: RangeId, attempt: number): Descriptor | undefined {
  if (left.merge !== undefined || rightId === left.rangeId || attempt <= (left.lastMerge ?? 0)) return undefined
  return { ...left, merge: { kind: 'aborted', rightId, attempt }, lastMerge: attempt }
}

/** Raises the version even if the range is not frozen, so that a late freeze has no effect. */
export function thaw(right: Descriptor, version: number, leftId: RangeId, attempt: number): Descriptor | undefined {
  const isOther = right.merge !== undefined && !isFrozenBy(right, leftId, attempt)
  if (isOther || right.epoch.version !== version) return undefined
  const { merge: _, ...rest } = right
  return { ...rest, epoch: nextVersion(right.epoch) }
}

export function endMerge(left: Descriptor, attempt: number): Descriptor | undefined {
  const { merge: state, ...rest } = left
  return state?.kind === 'aborted' && state.attempt === attempt ? rest : undefined
}

/** A node that is up, but would keep the right range frozen, since a merge needs every replica. */
export interface MergeObstacle {
  readonly kind: 'unhealthy' | 'lagging'
  readonly nodeId: NodeId
}

/** The reason that `range explain` and a refused merge both give. */
export function describeMergeObstacle({ kind, nodeId }: MergeObstacle): string {
  const problem =
    kind === 'unhealthy' ? 'has a slow or full disk, or unstable links' : 'is too slow to receive or store writes'
  return `a merge needs every replica, but node ${nodeId} ${problem}; run cordillera doctor`
}

/** True if both ranges have only voters, on the same nodes. */
export function areAligned(left: Descriptor, right: Descriptor): boolean {
  if (!isSettled(left) || !isSettled(right) || left.replicas.length !== right.replicas.length) return false
  return left.replicas.every(({ nodeId }) => replicaOnNode(right, nodeId) !== undefined)
}

export function replicaOnNode({ replicas }: Descriptor, nodeId: NodeId): ReplicaDescriptor | undefined {
  return replicas.find((member) => member.nodeId === nodeId)
}

/** True if no membership change is in progress. */
function isSettled({ replicas }: Descriptor): boolean {
  const nodes = new Set(replicas.map(({ nodeId }) => nodeId))
  return nodes.size === replicas.length && replicas.every(({ type }) => type === 'voter')
}

function nextVersion({ version, confVersion }: Epoch): Epoch {
  return { version: version + 1, confVersion }
}
