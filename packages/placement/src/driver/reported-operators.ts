import type { ReportedRangeIndex } from '../heartbeats/reported-range-index.js'
import type { RangeTask } from '../operators/operator.js'
import type { Operator } from '../rules/operator.js'

type PlacementTask = Exclude<RangeTask, { kind: 'recover' }>

/** True once heartbeats show the task's effect. */
export function isReported(task: PlacementTask, index: ReportedRangeIndex): boolean {
  const range = index.get(task.rangeId)
  if (task.kind === 'split') return index.get(task.rightId) !== undefined
  if (task.kind === 'merge') return index.get(task.rightId) === undefined
  if (task.kind === 'transfer-leader') return range?.leader === task.nodeId
  const replicas = range?.descriptor.replicas ?? []
  const isAdded = task.add === undefined || replicas.some(({ nodeId, type }) => nodeId === task.add && type === 'voter')
  const isGone = replicas.every(({ replicaId }) => replicaId !== task.remove)
  return isAdded && isGone && (task.leads !== true || range?.leader === task.add)
}

/** True if the task adds a replica, and the reports show it as a learner. */
export function hasLearnerOf(task: PlacementTask, index: ReportedRangeIndex): boolean {
  if (task.kind !== 'change-replicas') return false
  const replicas = index.get(task.rangeId)?.descriptor.replicas ?? []
  return replicas.some(({ nodeId, type }) => nodeId === task.add && type === 'learner')
}

/** Converts a task to the form that the rules use. */
export function operatorOf(task: PlacementTask, index: ReportedRangeIndex): Operator {
  const { rangeId } = task
  const range = index.get(rangeId)
  switch (task.kind) {
    case 'split':
      return { kind: 'split', rangeId, key: task.key }
    case 'merge':
      return { kind: 'merge', rangeId, rightId: task.rightId }
    case 'transfer-leader':
      return { kind: 'transfer-leader', rangeId, from: range?.leader ?? 0, to: task.nodeId }
    default: {
      const { add, remove, leads = false, votersLeft = 1 } = task
      if (remove === undefined) return { kind: 'add-replica', rangeId, to: add ?? 0 }
      const from = range?.descriptor.replicas.find(({ replicaId }) => replicaId === remove)?.nodeId ?? 0
      if (add === undefined) return { kind: 'remove-replica', rangeId, replicaId: remove, from, votersLeft }
      return { kind: 'replace-replica', rangeId, replicaId: remove, from, to: add, leads }
    }
  }
}
