import { OperatorAnswerSchema, type OperatorInfo, type WaitQuery } from '@cordillera/api'
import {
  badRequest,
  CordilleraError,
  type ErrorCode,
  errorKinds,
  REQUEST_TIMEOUT_MS,
  withinWait,
} from '@cordillera/base'
import type { FastifyReply } from 'fastify'
import { encodeEntry } from '../messages/key-codec.js'
import { PROBLEM_TYPE, problemOf, sendProblem } from '../messages/problem.js'
import type { ApiAnswer } from '../routing/api-route.js'
import type { ServedAdmin } from '../served-node.js'
import type { ServerDeps } from '../server-deps.js'

const UNANSWERED = 'the placement driver did not answer in time'

/** Without `wait`, the status is 202 even if the operator has already finished. */
export function answerCommand(reply: FastifyReply, { wait }: WaitQuery, operator: OperatorInfo): FastifyReply {
  if (!wait || operator.state === 'running') return replyOperator(reply, 202, operator)
  if (operator.state === 'done') return replyOperator(reply, 200, operator)
  // The status is 409 for every code, because the operator failed and not this request.
  const problem = { ...problemOf(failureOf(operator)), status: 409, operator: viewOperator(operator) }
  sendProblem(reply.hijack().raw, problem, ['Location', locationOf(operator)])
  return reply
}

export function waitMsOf({ wait, timeoutMs }: WaitQuery): number {
  if (wait) return timeoutMs ?? REQUEST_TIMEOUT_MS
  if (timeoutMs === undefined) return 0
  throw badRequest('timeoutMs requires wait=true')
}

/** Resolves when the operator finishes, `waitMs` has passed, or the server closes. */
export function awaitOperator(
  { requestGate, clock }: ServerDeps,
  operatorId: number,
  waitMs: number,
): Promise<OperatorInfo> {
  const node = requestGate.node()
  if (waitMs === 0) return node.placement.awaitOperator(operatorId, 0)
  const awaited = new Promise<OperatorInfo>((resolve, reject) => {
    const unsubscribe = requestGate.onClosing(() => node.placement.awaitOperator(operatorId, 0).then(resolve, reject))
    node.placement.awaitOperator(operatorId, waitMs).finally(unsubscribe).then(resolve, reject)
  })
  return withinWait(clock, waitMs, awaited, () => new CordilleraError('UNAVAILABLE', { detail: UNANSWERED }))
}

/** If only the waiting fails, this still returns the operator, because it keeps running. */
export async function startAndWait(
  deps: ServerDeps,
  query: WaitQuery,
  start: (node: ServedAdmin) => Promise<OperatorInfo>,
): Promise<OperatorInfo> {
  const waitMs = waitMsOf(query)
  const deadlineMs = deps.clock.now() + waitMs
  const started = await withinWait(
    deps.clock,
    query.timeoutMs ?? Number.POSITIVE_INFINITY,
    start(deps.requestGate.node()),
    () => {
      return new CordilleraError('OUTCOME_UNKNOWN', { detail: `${UNANSWERED}, and may still start the operator` })
    },
  )
  const leftMs = Math.floor(deadlineMs - deps.clock.now())
  if (started.state !== 'running' || waitMs === 0 || leftMs <= 0) return started
  try {
    return await awaitOperator(deps, started.operatorId, leftMs)
  } catch (error) {
    deps.logger.warn('operator-wait-failed', { operatorId: started.operatorId, error: String(error) })
    return started
  }
}

export function replyOperator(reply: FastifyReply, status: 200 | 202, operator: OperatorInfo): FastifyReply {
  return reply
    .code(status)
    .header('Location', locationOf(operator))
    .send({ operator: viewOperator(operator) })
}

function failureOf({ operatorId, kind, state, error }: OperatorInfo): CordilleraError {
  if (error === undefined)
    return new CordilleraError('CONFLICT', { detail: `operator ${operatorId} (${kind}) ${state}` })
  if (Object.hasOwn(errorKinds, error.code)) {
    return new CordilleraError(error.code as ErrorCode, { detail: error.detail })
  }
  return new CordilleraError('CONFLICT', { detail: `${error.code}: ${error.detail}` })
}

/** Encodes the key in an operator's goal for JSON. */
export function viewOperator(operator: OperatorInfo): OperatorInfo {
  const { goal } = operator
  if (goal?.key === undefined) return operator
  return { ...operator, goal: { ...goal, ...encodeEntry(goal.key, undefined, 'text') } }
}

function locationOf({ operatorId }: OperatorInfo): string {
  return `/v1/admin/operators/${operatorId}`
}

const LOCATION = { Location: 'The operator: `/v1/admin/operators/{operatorId}`.' }

export const commandAnswers: Readonly<Record<number, ApiAnswer>> = {
  200: { description: 'With `wait=true`: the operator is done.', schema: OperatorAnswerSchema, headers: LOCATION },
  202: {
    description: 'The operator is running, or there was nothing to do (`state` is `done`).',
    schema: OperatorAnswerSchema,
    headers: LOCATION,
  },
  409: {
    description: 'With `wait=true`, this status can also carry the error of a failed or cancelled operator.',
    mediaTypes: [PROBLEM_TYPE],
    headers: LOCATION,
  },
}
