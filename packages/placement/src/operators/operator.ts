import type { RangeId } from '@cordillera/base'
import { type Infer, schema } from '@cordillera/rpc'
import * as v from 'valibot'

const { id, nodeId, rangeId } = schema

/** `drain` moves all leaders off a node and `decommission` all replicas. The others undo that. */
export const NODE_TASK_KINDS = ['drain', 'undrain', 'decommission', 'recommission'] as const

const split = { rangeId, version: id, key: v.string(), rightId: rangeId }

/** A split that a scatter has made without an operator. The times are wall-clock times. */
export const finishedSplitSchema = v.object({ ...split, startedAtMs: v.number(), endedAtMs: v.number() })
export type FinishedSplit = Infer<typeof finishedSplitSchema>

const task = v.variant('kind', [
  v.object({
    kind: v.literal('split'),
    ...split,
    /** A user asked for this split, so only a user can merge the halves again. */
    isPinned: v.exactOptional(v.literal(true)),
  }),
  v.object({ kind: v.literal('merge'), rangeId, rightId: rangeId, key: v.string(), attempt: id }),
  v.object({ kind: v.literal('transfer-leader'), rangeId, nodeId }),
  v.object({
    kind: v.literal('change-replicas'),
    rangeId,
    /** The node that gets a replica. */
    add: v.exactOptional(nodeId),
    /** The replica to remove. `from` is its node. */
    remove: v.exactOptional(schema.replicaId),
    from: v.exactOptional(nodeId),
    /** The new replica also becomes the leader. */
    leads: v.exactOptional(v.boolean()),
    /** A removal must leave at least this many voters. Defaults to 1. */
    votersLeft: v.exactOptional(id),
  }),
  // `after` is the version of the range's previous recovery, or 0.
  v.object({ kind: v.literal('recover'), rangeId, after: schema.count, fingerprint: v.optional(v.string()) }),
  // A drain applies to one incarnation of the node, so a restart ends it.
  v.object({ kind: v.picklist(NODE_TASK_KINDS), nodeId, incarnation: v.exactOptional(id) }),
])

/** An operator is one placement change. The system range stores it under `operator/<id>`. */
export const operatorSchema = v.object({
  operatorId: id,
  state: v.picklist(['running', 'done', 'failed', 'cancelled']),
  /** Fixed at the start, so that the next driver continues exactly the same change. */
  task,
  reason: v.string(),
  /** The current or last step, for display. */
  step: v.string(),
  /** All times are wall-clock times. */
  startedAtMs: v.number(),
  /** When it fails unless it makes progress, for display. */
  deadlineMs: v.number(),
  endedAtMs: v.nullable(v.number()),
  /** Set if the cluster was as the command asked from the start. It describes that state. */
  alreadyHolds: v.exactOptional(v.string()),
  isCancelled: v.exactOptional(v.literal(true)),
  error: v.exactOptional(v.object({ code: v.string(), detail: v.string() })),
  result: v.exactOptional(v.custom<object>((value) => typeof value === 'object' && value !== null)),
})

// An interface, so that declaration files can refer to it by name.
export interface OperatorRecord extends Infer<typeof operatorSchema> {}
export type OperatorTask = Infer<typeof task>
export type RangeTask = Extract<OperatorTask, { rangeId: RangeId }>
export type NodeTask = Exclude<OperatorTask, RangeTask>

export function isNodeTask(task: OperatorTask): task is NodeTask {
  return NODE_TASK_KINDS.some((kind) => kind === task.kind)
}

/** True for a split at an existing boundary. Both of its ids name the range that begins there. */
export function isPinOnly(task: OperatorTask): boolean {
  return task.kind === 'split' && task.rightId === task.rangeId
}

/** A range or node. At most one operator changes it at a time. */
export type OperatorSubject = `range ${number}` | `node ${number}`

export function subjectsOf(task: OperatorTask): readonly OperatorSubject[] {
  if (isNodeTask(task)) return [`node ${task.nodeId}`]
  return task.kind === 'merge' ? [`range ${task.rangeId}`, `range ${task.rightId}`] : [`range ${task.rangeId}`]
}

/** Changes whenever a list of operators does. One that has ended never changes again. */
export function fingerprintOf(records: readonly OperatorRecord[]): string {
  return JSON.stringify(records.map((one) => (one.state === 'running' ? one : [one.operatorId, one.state])))
}

/** Returns undefined for a record that this release does not understand. */
export function tryReadOperator(value: unknown): OperatorRecord | undefined {
  return v.is(operatorSchema, value) ? value : undefined
}
