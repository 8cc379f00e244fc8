import type { OperatorInfo, RebalanceStatus } from '@cordillera/api'
import { CordilleraError, type ErrorCode, errorKinds, ignoreCoded, isInterruption, retry } from '@cordillera/base'
import { messageOf, SystemClock, systemRandom } from '@cordillera/runtime'
import { type CommandContext, parseId, show } from '../command-context.js'
import { jsonBody, withRemedy } from '../http/api-client.js'
import { showApiKey } from '../keys/key-arguments.js'
import { type ProgressBar, progressBar } from '../output/progress-lines.js'
import { type Cell, formatFields, formatTable } from '../output/table.js'
import { counted, REBALANCE_PATH } from './rebalance-commands.js'

export function operatorList(context: CommandContext): Promise<void> {
  return show<{ operators: OperatorInfo[] }>(context, '/v1/admin/operators', (body) => formatOperators(body.operators))
}

export function operatorShow(context: CommandContext): Promise<void> {
  return show<OperatorResponse>(context, operatorPath(context), ({ operator }) => {
    const { operatorId, kind, rangeId, nodeId, goal, state, reason, step, startedAt, deadline, endedAt } = operator
    const fields = { kind, rangeId, nodeId, goal: summarize(goal), state, reason, startedAt, deadline, endedAt, step }
    return formatFields(['OPERATOR', operatorId], { ...fields, outcome: outcomeOf(operator) })
  })
}

export function operatorCancel(context: CommandContext): Promise<void> {
  const format = ({ operator }: OperatorResponse): string =>
    operator.state === 'running'
      ? `Operator ${operator.operatorId} is cancelled. It ends after its current attempt.\n`
      : formatOperators([operator])
  return withRemedy(RETRY_IS_SAFE, () => show(context, operatorPath(context), format, { method: 'DELETE' }))
}

const operatorPath = ({ args }: CommandContext): string => `/v1/admin/operators/${parseId('OPERATOR', args[0])}`

/**
 * Starts an operator and, unless `--no-wait` is set, reports its progress until it ends. The
 * command fails if the operator does. Waiting is the default because people write
 * `cordillera node decommission 3 && poweroff`.
 */
export async function runOperator(
  context: CommandContext,
  command: { readonly target: string; readonly body?: object; readonly isRepeatable?: boolean },
): Promise<void> {
  const { client, print, flags } = context
  const request = { method: 'POST', ...jsonBody(command.body ?? {}) }
  const remedy = command.isRepeatable === false ? RETRY_IS_UNSAFE : RETRY_IS_SAFE
  const initial = await withRemedy(remedy, () => client.json<OperatorResponse>(command.target, request))
  const bar = progressBar(context)
  const answer = flags.wait === false ? initial : await follow(context, initial, bar).finally(bar.clear)
  throwIfFailed(answer.operator)
  print(answer, formatOperators([answer.operator]))
}

export const RETRY_IS_SAFE = 'check with "cordillera operator ls"; repeating the command is safe'

/** For a merge, or a split without a key. Neither is idempotent without `--at-version`. */
const RETRY_IS_UNSAFE = 'check with "cordillera operator ls"; repeating the command may change the range twice'

interface OperatorResponse {
  readonly operator: OperatorInfo
}

/** Duration of one long poll. The API allows up to a minute. */
const WAIT_MS = 30_000
/** Nodes report once a second, so the bar could not move more often. */
const REDRAW_MS = 1_000
/** Enough retries to outlast an election or a restart. */
const FAILURES_MAX = 10
/** With `FAILURES_MAX`, the retries span several seconds. */
const FAILURE_PAUSE_MS = 500

async function follow(context: CommandContext, initial: OperatorResponse, bar: ProgressBar) {
  const { client, isJson } = context
  const { operatorId, kind } = initial.operator
  const hasBar = !isJson && (kind === 'drain' || kind === 'decommission')
  const host = { clock: new SystemClock(), random: systemRandom() }
  let answer = initial
  while (answer.operator.state === 'running') {
    const { step } = answer.operator
    const work = hasBar ? await workOf(context, answer.operator).catch(ignoreCoded) : undefined
    // Without figures, or without progress, the step says what the operator waits for.
    if (work?.isMoving !== true) bar.note(`operator ${operatorId} (${kind}): ${step}`)
    if (work !== undefined) bar.update(work.text, work.left)
    // An operator that has only begun does not know yet what it will have to wait for.
    const waitMs = hasBar || step === 'begun' ? REDRAW_MS : WAIT_MS
    const target = `/v1/admin/operators/${operatorId}?wait=true&timeoutMs=${waitMs}`
    let failures = 0
    const on = (error: unknown) => ++failures < FAILURES_MAX && isInterruption(error)
    const polled = retry(host, { pauseMs: FAILURE_PAUSE_MS, on }, () => client.json<OperatorResponse>(target))
    answer = await polled.catch((error) => Promise.reject(pollingError(operatorId, error)))
  }
  return answer
}

/** Counts all nodes in the same state, because a machine's processes leave together. */
async function workOf({ client }: CommandContext, { kind, nodeId }: OperatorInfo) {
  const { nodes, blockers, stalledMs } = await client.json<RebalanceStatus>(REBALANCE_PATH)
  const [state, noun] = kind === 'drain' ? (['draining', 'leader'] as const) : (['decommissioning', 'replica'] as const)
  const isDown = nodes.some((node) => node.nodeId === nodeId && node.state === 'down')
  const leaving = nodes.filter((node) => {
    if (node.nodeId === nodeId) return true
    return isDown ? node.state === 'down' && node.target.replicas === 0 : node.state === state
  })
  const left = leaving.reduce((sum, { now }) => sum + now[`${noun}s`], 0)
  const isMoving = blockers.length === 0 && stalledMs < WAIT_MS
  return { left, text: `${counted(left, noun)} left`, isMoving }
}

function pollingError(operatorId: number, error: unknown): CordilleraError {
  const code = error instanceof CordilleraError ? error.code : 'INTERNAL'
  const detail = `${messageOf(error)}; the operator continues without this command`
  const remedy = `check with "cordillera operator show ${operatorId}"`
  return new CordilleraError(code, { detail, details: { remedy }, cause: error })
}

function throwIfFailed({ operatorId, kind, state, step, error }: OperatorInfo): void {
  if (state === 'running' || state === 'done') return
  const known = error !== undefined && Object.hasOwn(errorKinds, error.code)
  const code = known ? (error.code as ErrorCode) : 'CONFLICT'
  const why = error === undefined ? '' : `: ${known ? '' : `${error.code}: `}${error.detail}`
  // The last step of a cancelled operator says "cancelled", and why if placement did it.
  throw new CordilleraError(code, {
    detail: `operator ${operatorId} (${kind}) ${state === 'cancelled' ? step : state}${why}`,
  })
}

function formatOperators(operators: readonly OperatorInfo[]): string {
  return formatTable(
    ['OPERATOR', 'KIND', 'RANGE', 'NODE', 'GOAL', 'STATE', 'STARTED', 'DETAIL', 'REASON'],
    operators.map((operator): Cell[] => {
      const { operatorId, kind, rangeId, nodeId, goal, state, startedAt, reason } = operator
      return [operatorId, kind, rangeId, nodeId, summarize(goal), state, startedAt, outcomeOf(operator), reason]
    }),
  )
}

function outcomeOf({ error, result, step }: OperatorInfo): string {
  if (error !== undefined) return `${error.code}: ${error.detail}`
  return summarize(result) ?? step
}

function summarize(goal: object = {}): string | null {
  const { encoding, ...fields } = goal as { encoding?: string }
  const all = Object.entries(fields).map(([name, value]) =>
    name === 'key' ? `key "${showApiKey(String(value), encoding)}"` : `${name} ${JSON.stringify(value)}`,
  )
  return all.length === 0 ? null : all.join(', ')
}
