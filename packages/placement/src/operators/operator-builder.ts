import type { OperatorRequest } from '@cordillera/api'
import {
  CordilleraError,
  conflict,
  type Key,
  keyPhrase,
  type NodeId,
  type RangeId,
  unavailable,
} from '@cordillera/base'
import type { RangeOperations } from '@cordillera/range-operations'
import { type Descriptor, type ReplicaDescriptor, SYSTEM_RANGE_ID, spanContains } from '@cordillera/ranges'
import type { Membership } from '../rules/cluster-state.js'
import type { Operator } from '../rules/operator.js'
import type { ClusterMembers } from '../tables/node-registry.js'
import { isNodeTask, isPinOnly, type NodeTask, type OperatorTask, type RangeTask } from './operator.js'

export interface OperatorBuilderDeps {
  readonly operations: RangeOperations
  readonly members: ClusterMembers
  membershipOf(nodeId: NodeId): Membership
}

export type RangeOperatorRequest = Extract<OperatorRequest, { readonly rangeId: RangeId }>

const FINAL_MEMBERSHIPS: Record<NodeTask['kind'], Membership> = {
  drain: 'draining',
  undrain: 'member',
  decommission: 'decommissioned',
  recommission: 'member',
}

/**
 * Validates a request and turns it into a task. The task pins down all keys, ids and versions, so
 * that every attempt makes the same change. A request for a state that already holds is valid.
 */
export class OperatorBuilder {
  readonly #deps: OperatorBuilderDeps

  constructor(deps: OperatorBuilderDeps) {
    this.#deps = deps
  }

  /**
   * Rejects an invalid request with `NOT_FOUND`, `BAD_REQUEST` or `CONFLICT`.
   * Rejects with `UNAVAILABLE` if the nodes that could tell do not answer.
   */
  async plan(request: RangeOperatorRequest): Promise<RangeTask> {
    const range = await this.#deps.operations.finder.require(request.rangeId)
    if (range.rangeId === SYSTEM_RANGE_ID && (request.kind === 'split' || request.kind === 'merge')) {
      throw conflict('the system range cannot be split or merged')
    }
    if (request.kind === 'split' || request.kind === 'merge') assertVersion(range, request.version)
    switch (request.kind) {
      case 'split':
        return this.#planSplit(range, request.key)
      case 'merge':
        return this.#planMerge(range, request.rightVersion)
      case 'transfer-leader':
        return this.#planTransfer(range, request.nodeId)
      default:
        return this.#planChange(range, request.add, request.remove)
    }
  }

  /**
   * Describes the state that the task asks for, if that holds already. A repeated command succeeds,
   * but one with swapped or mistyped nodes must not look as if it had changed something.
   */
  async describeIfHolds(task: OperatorTask): Promise<string | undefined> {
    const { operations, membershipOf } = this.#deps
    if (isNodeTask(task)) {
      const membership = membershipOf(task.nodeId)
      if (membership !== FINAL_MEMBERSHIPS[task.kind]) return undefined
      return `node ${task.nodeId} is already ${membership === 'member' ? 'in service' : membership}`
    }
    const { rangeId } = task
    if (task.kind === 'transfer-leader' && (await operations.finder.isLedBy(rangeId, task.nodeId)))
      return `node ${task.nodeId} already leads range ${rangeId}`
    if (task.kind !== 'change-replicas' || task.remove !== undefined) return undefined
    if (task.add === undefined) return `range ${rangeId} has no replica on node ${task.from}`
    const { replicas } = await operations.finder.require(rangeId)
    if (!replicas.some(({ nodeId, type }) => nodeId === task.add && type === 'voter')) return undefined
    const absent = task.from === undefined ? '' : `, and none on node ${task.from}`
    return `range ${rangeId} already has a replica on node ${task.add}${absent}`
  }

  /** A task names the replica to remove, whereas a request names its node. */
  async isSameChange(
    task: Extract<RangeTask, { readonly kind: 'change-replicas' }>,
    { rangeId, add, remove }: Extract<RangeOperatorRequest, { readonly kind: 'change-replicas' }>,
  ): Promise<boolean> {
    const { replicas } = await this.#deps.operations.finder.require(rangeId)
    if (task.add !== add) return false
    if (remove === undefined) return task.remove === undefined
    return replicas.some(({ nodeId, replicaId }) => nodeId === remove && replicaId === task.remove)
  }

  /** Plans a decision of the placement rules. */
  async planDecided(operator: Operator): Promise<RangeTask> {
    const { rangeId } = operator
    switch (operator.kind) {
      case 'split': {
        const task = await this.plan({
          kind: 'split',
          rangeId,
          ...(operator.key !== undefined && { key: operator.key }),
        })
        if (isPinOnly(task)) throw conflict(`range ${task.rangeId} already starts at the split key`)
        return task
      }
      case 'merge':
        return this.plan({ kind: 'merge', rangeId })
      case 'transfer-leader':
        return { kind: 'transfer-leader', rangeId, nodeId: operator.to }
      case 'add-replica':
        return { kind: 'change-replicas', rangeId, add: operator.to }
      case 'remove-replica': {
        const { replicaId, from, votersLeft } = operator
        return { kind: 'change-replicas', rangeId, remove: replicaId, from, votersLeft }
      }
      default: {
        const { replicaId, from, to, leads } = operator
        return { kind: 'change-replicas', rangeId, add: to, remove: replicaId, from, ...(leads && { leads }) }
      }
    }
  }

  assertNode(nodeId: NodeId): void {
    const { members } = this.#deps
    if (members.registered().some((node) => node.nodeId === nodeId)) return
    if (members.nodeIds().includes(nodeId)) throw unavailable(`node ${nodeId} has not finished joining`)
    throw new CordilleraError('NOT_FOUND', { detail: `there is no node ${nodeId}` })
  }

  async #planSplit(range: Descriptor, wanted: string | undefined): Promise<RangeTask> {
    const { rangeId, epoch, start } = range
    const key = wanted ?? (await this.#deps.operations.splitter.middleKey(rangeId))
    if (key === undefined || (wanted === undefined && key === start))
      throw conflict(`range ${rangeId} has too little data to pick a split key: specify one`)
    if (key === start) return pinOnlyTask(range)
    if (!spanContains(range, key)) return this.#planSplitOutside(rangeId, key)
    const rightId = await this.#deps.operations.rangeIds.allocate()
    return { kind: 'split', rangeId, version: epoch.version, key, rightId }
  }

  async #planMerge(left: Descriptor, rightVersion: number | undefined): Promise<RangeTask> {
    const right = await requireRightNeighbour(this.#deps.operations, left, rightVersion)
    const attempt = await this.#deps.operations.mergeAttempts.allocate()
    return { kind: 'merge', rangeId: left.rangeId, rightId: right.rangeId, key: right.start, attempt }
  }

  #planTransfer({ rangeId, replicas }: Descriptor, nodeId: NodeId): RangeTask {
    this.assertNode(nodeId)
    if (!replicas.some((member) => member.nodeId === nodeId && member.type === 'voter')) {
      throw conflict(`range ${rangeId} has no voter on node ${nodeId}`)
    }
    this.#assertMember(nodeId)
    return { kind: 'transfer-leader', rangeId, nodeId }
  }

  #planChange({ rangeId, replicas }: Descriptor, add: NodeId | undefined, from: NodeId | undefined): RangeTask {
    if (add === undefined && from === undefined) {
      throw new CordilleraError('BAD_REQUEST', { detail: 'name a node to add, a node to remove, or both' })
    }
    if (add !== undefined) this.assertNode(add)
    const hasVoter = replicas.some(({ nodeId, type }) => nodeId === add && type === 'voter')
    const leaving = replicas.find(({ nodeId }) => nodeId === from)
    if (leaving === undefined && (add === undefined || hasVoter)) {
      // Nothing is left to do, but a mistyped node must not look like success.
      if (from !== undefined) this.assertNode(from)
      return {
        kind: 'change-replicas',
        rangeId,
        ...(add !== undefined && { add }),
        ...(from !== undefined && { from }),
      }
    }
    if (hasVoter) throw conflict(`range ${rangeId} already has a replica on node ${add}`)
    if (add !== undefined) this.#assertMember(add)
    if (from !== undefined && leaving === undefined) throw conflict(`range ${rangeId} has no replica on node ${from}`)
    if (add !== undefined) assertMachineIsFree(this.#deps.members, { rangeId, replicas }, add, leaving)
    if (add === undefined && replicas.filter(({ type }) => type === 'voter').length === 1) {
      throw conflict(`cannot remove the replica on node ${from}: range ${rangeId} has only one voter`)
    }
    return {
      kind: 'change-replicas',
      rangeId,
      ...(add !== undefined && { add }),
      ...(leaving !== undefined && { remove: leaving.replicaId, from: leaving.nodeId }),
    }
  }

  /** An earlier run of the same command may have split the range at this key. */
  async #planSplitOutside(rangeId: RangeId, key: Key): Promise<RangeTask> {
    const holder = await this.#deps.operations.finder.findHolder(key)
    if (holder?.start === key) return pinOnlyTask(holder)
    const elsewhere = holder === undefined ? '' : `; range ${holder.rangeId} holds it`
    throw new CordilleraError('BAD_REQUEST', { detail: `${keyPhrase(key)} is outside range ${rangeId}${elsewhere}` })
  }

  /** The rules would undo any move to a node that is draining or leaving. */
  #assertMember(nodeId: NodeId): void {
    const membership = this.#deps.membershipOf(nodeId)
    if (membership === 'member') return
    const remedy = membership === 'draining' ? 'undrain' : 'recommission'
    throw conflict(`node ${nodeId} is ${membership}: ${remedy} it first`)
  }
}

function assertVersion({ rangeId, epoch }: Descriptor, wanted: number | undefined): void {
  if (wanted === undefined || wanted === epoch.version) return
  throw conflict(`range ${rangeId} is at version ${epoch.version}, not ${wanted}: it has split or merged`)
}

/** Rejects with `CONFLICT` if there is no such range, or if it is not at the given version. */
export async function requireRightNeighbour(
  { finder }: RangeOperations,
  { rangeId, end }: Descriptor,
  version: number | undefined,
): Promise<Descriptor> {
  if (end === null) throw conflict(`range ${rangeId} is the last one and has no right neighbour`)
  const right = await finder.findHolder(end)
  if (right?.start !== end) throw unavailable(`the right neighbour of range ${rangeId} could not be found`)
  assertVersion(right, version)
  return right
}

/** The task occupies the range, so that no merge can remove the boundary meanwhile. */
function pinOnlyTask({ rangeId, epoch, start }: Descriptor): RangeTask {
  return { kind: 'split', rangeId, version: epoch.version, key: start, rightId: rangeId }
}

/** Throws `CONFLICT` if a sibling of the node has a replica other than the one that is replaced. */
export function assertMachineIsFree(
  members: ClusterMembers,
  { rangeId, replicas }: Pick<Descriptor, 'rangeId' | 'replicas'>,
  nodeId: NodeId,
  replaced: ReplicaDescriptor | undefined,
): void {
  const machine = members.machineOf(nodeId)
  const sibling = replicas.find(
    (member) => member !== replaced && member.nodeId !== nodeId && members.machineOf(member.nodeId) === machine,
  )
  if (sibling === undefined) return
  throw conflict(
    `range ${rangeId} already has a replica on the machine of node ${nodeId}: move the one on node ${sibling.nodeId} instead`,
  )
}
