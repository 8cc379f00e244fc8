import type { OperatorGoal, OperatorInfo, OperatorRequest } from '@cordillera/api'
import { isoTime, type Key } from '@cordillera/base'
import { splitKeyspace } from '@cordillera/ranges'
import * as v from 'valibot'
import { isNodeTask, NODE_TASK_KINDS, type OperatorRecord, type OperatorTask } from './operator.js'

// Users choose these numbers. The planner checks them, because it can give better errors.
const rangeId = v.number()
const nodeId = v.number()
const version = v.exactOptional(v.number())

export const operatorRequestSchema: v.GenericSchema<OperatorRequest> = v.variant('kind', [
  v.object({ kind: v.literal('split'), rangeId, key: v.exactOptional(v.string()), version }),
  v.object({ kind: v.literal('merge'), rangeId, version, rightVersion: version }),
  v.object({ kind: v.literal('transfer-leader'), rangeId, nodeId }),
  v.object({
    kind: v.literal('change-replicas'),
    rangeId,
    add: v.exactOptional(nodeId),
    remove: v.exactOptional(nodeId),
  }),
  v.object({ kind: v.picklist(NODE_TASK_KINDS), nodeId, force: v.exactOptional(v.boolean()) }),
])

export function describeOperator(record: OperatorRecord): OperatorInfo {
  const { operatorId, task, state, reason, step, error, result } = record
  const nodeId = 'nodeId' in task ? task.nodeId : task.kind === 'change-replicas' ? task.add : undefined
  const rangeId = isNodeTask(task) ? null : task.rangeId
  const goal = goalOf(task)
  return {
    operatorId,
    kind: task.kind,
    rangeId,
    nodeId: nodeId ?? null,
    state,
    ...(goal && { goal }),
    reason,
    step,
    startedAt: isoTime(record.startedAtMs),
    deadline: isoTime(record.deadlineMs),
    endedAt: record.endedAtMs === null ? null : isoTime(record.endedAtMs),
    ...(error && { error }),
    ...(result && { result }),
  }
}

function goalOf(task: OperatorTask): OperatorGoal | undefined {
  switch (task.kind) {
    case 'split':
      return { ...describeKey(task.key), right: task.rightId }
    case 'merge':
      return { right: task.rightId }
    case 'change-replicas': {
      const { add, from } = task
      return { ...(add !== undefined && { add }), ...(from !== undefined && { remove: from }) }
    }
    default:
      return undefined
  }
}

function describeKey(storedKey: Key): OperatorGoal {
  const place = splitKeyspace(storedKey)
  if (place === undefined) return { key: storedKey }
  const { keyspace, hashed, key } = place
  return { keyspace, ...(hashed && { hashed }), key }
}
