import { CordilleraError, conflict, hasCode, type NodeId, unavailable } from '@cordillera/base'
import type { RangeOperations } from '@cordillera/range-operations'
import { areAligned, type Descriptor, describeMergeObstacle } from '@cordillera/ranges'
import type { MultiRaftHost } from '@cordillera/replicas'
import type { ClusterMembers } from '../tables/node-registry.js'
import type { PinnedSplitKeys } from '../tables/pinned-split-keys.js'
import { isPinOnly, type RangeTask } from './operator.js'
import { assertMachineIsFree } from './operator-builder.js'

interface RangeTaskDeps {
  readonly operations: RangeOperations
  readonly members: ClusterMembers
  readonly storeMonitor: Pick<MultiRaftHost['storeMonitor'], 'isHealthy' | 'wouldDecline'>
}

type Task<Kind> = Omit<Extract<RangeTask, { kind: Kind }>, 'kind'>

/** Outlasts an election, and is as long as any other attempt of an operator. */
const ABORT_MS = 5_000

/** Makes one attempt at the task. Any node may safely repeat it. */
export async function performRangeTask(
  deps: RangeTaskDeps,
  pins: PinnedSplitKeys,
  task: RangeTask,
  timeoutMs: number,
): Promise<object | undefined> {
  const { operations } = deps
  try {
    switch (task.kind) {
      case 'split':
        if (isPinOnly(task)) return await pinBoundary(operations, pins, task)
        await operations.splitter.split(task, timeoutMs)
        if (task.isPinned) await pins.pin(task.key)
        return { left: task.rangeId, right: task.rightId }
      case 'merge':
        await merge(deps, task, timeoutMs)
        await pins.unpin(task.key)
        return undefined
      case 'transfer-leader':
        await operations.replicaChanger.transfer(task.rangeId, task.nodeId, timeoutMs)
        return undefined
      case 'recover':
        return await operations.recovery.lossOfQuorum.recover(task.rangeId, task.after, task.fingerprint)
      case 'change-replicas':
        await changeReplicas(deps, task, timeoutMs)
        return undefined
    }
  } catch (error) {
    const by = hasCode(error, 'UNAVAILABLE') ? await operations.finder.absorbedBy(task.rangeId) : undefined
    if (by === undefined) throw error
    throw new CordilleraError('NOT_FOUND', { detail: `range ${task.rangeId} has become part of range ${by}` })
  }
}

/** Only a merge must be undone. An extra learner or a joint configuration does no harm. */
export async function abandonRangeTask({ merger }: RangeOperations, task: RangeTask): Promise<void> {
  if (task.kind === 'merge') await merger.abort({ leftId: task.rangeId, ...task }, ABORT_MS)
}

/** Returns the same result as a split that creates the boundary. */
async function pinBoundary(
  { finder }: RangeOperations,
  pins: PinnedSplitKeys,
  { key }: Task<'split'>,
): Promise<object> {
  const [left, right] = await Promise.all([finder.findEndingAt(key), finder.findHolder(key)])
  if (right !== undefined && right.start !== key) throw conflict('a merge has just removed the boundary; split again')
  if (left === undefined || right === undefined) throw unavailable('looking for the ranges beside the boundary')
  await pins.pin(key)
  return { left: left.rangeId, right: right.rangeId }
}

async function changeReplicas(
  { operations: { replicaChanger, finder }, members, storeMonitor }: RangeTaskDeps,
  { rangeId, add, remove, from, leads, votersLeft = 1 }: Task<'change-replicas'>,
  timeoutMs: number,
): Promise<void> {
  // The rules may have decided on an outdated cluster state.
  if (add !== undefined && members.registered().some(({ machine }) => machine === members.machineOf(add))) {
    const range = await finder.require(rangeId)
    const replaced = range.replicas.find(({ replicaId }) => replicaId === remove)
    assertMachineIsFree(members, range, add, replaced)
  }
  if (add !== undefined && remove !== undefined) await replicaChanger.replace(rangeId, remove, add, timeoutMs, from)
  else if (add !== undefined) await replicaChanger.add(rangeId, add, timeoutMs)
  else if (remove !== undefined) await replicaChanger.remove(rangeId, remove, votersLeft, timeoutMs, from)
  if (!leads || add === undefined) return
  // The copy itself can make a disk slow. A move that waited for it would hold up the next ones.
  if (!storeMonitor.isHealthy(add) && storeMonitor.wouldDecline(await finder.require(rangeId), add)) return
  await replicaChanger.transfer(rangeId, add, timeoutMs)
}

/** Moves the right range to the nodes of the left one, one replica per attempt, and then merges. */
async function merge(deps: RangeTaskDeps, task: Task<'merge'>, timeoutMs: number): Promise<void> {
  const { finder, merger } = deps.operations
  const [left, right] = await Promise.all([finder.newest(task.rangeId), finder.newest(task.rightId)])
  // The left leader would take a neighbour that does not answer for one that is gone.
  if (right === undefined && left?.end === task.key && left.merge === undefined)
    await finder.newestOrAbsent(task.rightId)
  const isPending = left?.merge === undefined && right !== undefined && right.merge === undefined
  if (left !== undefined && isPending && left.end === task.key && !areAligned(left, right)) {
    // The merge would be refused, so the copies would be in vain.
    const unhealthy = left.replicas.find(({ nodeId }) => !deps.storeMonitor.isHealthy(nodeId))
    if (unhealthy !== undefined) throw conflict(describeMergeObstacle({ kind: 'unhealthy', nodeId: unhealthy.nodeId }))
    await changeReplicas(deps, nextAlignment(deps.members, left, right), timeoutMs)
    throw new CordilleraError('UNAVAILABLE', { detail: 'moving both ranges to the same nodes' })
  }
  await merger.merge({ leftId: task.rangeId, ...task }, timeoutMs)
}

/**
 * An attempt that timed out leaves a learner, and the next one must go on with the same move. So
 * only voters count as being in place. An empty change waits for a joint configuration or a repair.
 */
export function nextAlignment(
  members: Pick<ClusterMembers, 'machineOf'>,
  left: Descriptor,
  right: Descriptor,
): Task<'change-replicas'> {
  const isJoint = [...left.replicas, ...right.replicas].some(({ type }) => type === 'incoming' || type === 'outgoing')
  if (isJoint) return { rangeId: right.rangeId }
  for (const range of [left, right]) {
    const useless = range.replicas.find(({ nodeId }) => !votesOn(left, nodeId) && !votesOn(range, nodeId))
    if (useless !== undefined) return { rangeId: range.rangeId, remove: useless.replicaId }
  }
  const missing = left.replicas.find(({ nodeId }) => !votesOn(right, nodeId))
  const strays = right.replicas.filter(({ nodeId, type }) => type === 'voter' && !votesOn(left, nodeId))
  const machine = missing && members.machineOf(missing.nodeId)
  const stray = strays.find(({ nodeId }) => members.machineOf(nodeId) === machine) ?? strays[0]
  return {
    rangeId: right.rangeId,
    votersLeft: left.replicas.filter(({ type }) => type === 'voter').length,
    ...(missing && { add: missing.nodeId }),
    ...(stray && { remove: stray.replicaId }),
  }
}

function votesOn({ replicas }: Descriptor, node: NodeId): boolean {
  return replicas.some(({ nodeId, type }) => nodeId === node && type === 'voter')
}
