import { DRIVER_COMMAND_MS } from '@cordillera/base'
import { type RpcMethod, schema } from '@cordillera/rpc'
import * as v from 'valibot'
import { finishedSplitSchema, type OperatorRecord, operatorSchema } from '../operators/operator.js'
import { operatorRequestSchema } from '../operators/operator-info.js'

/** Long enough to poll the range's nodes and to cancel its running operator. */
const RECOVER_COMMAND_MS = 20_000
/** Short, because a health check waits for it. */
const STOP_CHECK_MS = 2_000

export function command<Request, Reply>(
  name: string,
  request: v.GenericSchema<unknown, Request>,
  reply: v.GenericSchema<unknown, Reply>,
  timeoutMs = DRIVER_COMMAND_MS,
): RpcMethod<Request, Reply> {
  return { name, request, reply, timeoutMs }
}

const operator: v.GenericSchema<unknown, OperatorRecord> = operatorSchema
const operatorList = v.object({ fingerprint: v.string(), records: v.array(operator) })
const explanation = v.object({ kind: v.string(), verdict: v.string(), code: v.string(), detail: v.string() })
const recovery = v.object({ rangeId: schema.id, acceptDataLoss: v.boolean(), fingerprint: v.optional(v.string()) })
const scatter = v.object({ keys: v.pipe(v.array(v.string()), v.readonly()), span: v.exactOptional(schema.span) })
const ids = v.pipe(v.array(schema.id), v.readonly())
const brokenLinks = v.pipe(v.array(v.object({ from: schema.id, to: schema.id })), v.readonly())
const stopCheck = v.object({
  nodeId: schema.id,
  silent: ids,
  stopping: ids,
  permitted: ids,
  quarantined: ids,
  lagging: ids,
  brokenLinks,
})

/** The calls that `PlacementClient` sends to the driver. */
export const commands = {
  start: command('start-operator', operatorRequestSchema, operator),
  /** Takes the fingerprint of the caller's last list. The reply is null if that is still current. */
  list: command('list-operators', v.nullable(v.string()), v.nullable(operatorList)),
  await: command('await-operator', v.object({ operatorId: schema.id, timeoutMs: schema.amount }), operator),
  cancel: command('cancel-operator', schema.id, operator),
  explain: command('explain-range', schema.id, v.array(explanation)),
  stopObstacle: command('stop-obstacle', stopCheck, v.object({ obstacle: v.nullable(v.string()) }), STOP_CHECK_MS),
  scatter: command('scatter', scatter, v.boolean()),
  recordSplits: command('record-splits', v.array(finishedSplitSchema), schema.nothing),
  refresh: command('refresh-settings', v.null(), schema.nothing),
  recover: command('recover-range', recovery, operator, RECOVER_COMMAND_MS),
  systemRecovered: command('system-recovered', v.object({ version: schema.id }), operator, RECOVER_COMMAND_MS),
}

export type RecoveryRequest = v.InferOutput<typeof recovery>
