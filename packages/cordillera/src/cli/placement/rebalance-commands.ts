import type { PauseState, RebalanceNode, RebalancePlan, RebalanceStatus } from '@cordillera/api'
import { duration, mebibytes, PAUSE_BOUNDS_MS, roughDuration } from '@cordillera/base'
import { type AddCommand, type CommandContext, ExitStatus, parseId, parseWeight, show } from '../command-context.js'
import { parseFlag } from '../flag-values.js'
import { jsonBody } from '../http/api-client.js'
import { fetchSchemas, patchOf } from '../maintenance/settings-commands.js'
import { cellText, formatFields, formatTable } from '../output/table.js'

export const REBALANCE_PATH = '/v1/admin/rebalance'
/** Shorter gaps are normal, because a move takes seconds and shows only in later heartbeats. */
const STALL_SHOWN_MS = 10_000
/** A lower bound below this says nothing, because the cap on speed is then not the limit. */
const TIME_SHOWN_MS_MIN = 10_000
/** A smaller size would be printed as 0 MiB. */
const SIZE_SHOWN_BYTES_MIN = 0.05 * 2 ** 20
const RESUME = '"cordillera rebalance resume"'

export function addRebalanceCommands(add: AddCommand): void {
  add('status', 'show the work that is left, and what blocks it', rebalanceStatus)
  add('plan', 'show what a change would move, without making it', rebalancePlan)
    .option('--add <N>', 'number of nodes that join')
    .option('--locality <locality>', 'locality of those nodes, such as zone=b')
    .option('--weight <W>', 'weight of those nodes (1)')
    .option('--remove <NODE...>', 'nodes to decommission')
    .option('--set <name=value...>', 'settings to change, such as replicas=5')
    .addHelpText('after', '\nExit status: 0 the change can work, 2 it cannot, 1 the command failed.')
  add('pause', 'stop balancing; repairs go on', post('pause')).option('--for <duration>', 'resume after it, such as 1h')
  add('resume', 'end a pause', post('resume'))
}

const post = (command: 'pause' | 'resume') => async (context: CommandContext) => {
  const durationMs = parseFlag('--for', context.flags.for, duration({ bareUnit: 's', ...PAUSE_BOUNDS_MS }))
  const body = jsonBody({ durationMs })
  const { pause } = await context.client.json<PauseState>(`${REBALANCE_PATH}/${command}`, { method: 'POST', ...body })
  context.print({ pause }, `rebalancing is ${pause === null ? 'on' : `paused until ${pause.until ?? RESUME}`}\n`)
}

function rebalanceStatus(context: CommandContext): Promise<void> {
  return show<RebalanceStatus>(context, REBALANCE_PATH, (status) => {
    const { balanced, pause, bottleneck, movesDone, bytesDone, stalledMs } = status
    const summary = formatFields(['BALANCED', balanced ? 'yes' : 'no'], {
      paused: pause === null ? undefined : `until ${pause.until ?? RESUME}`,
      done: balanced ? undefined : movesText(movesDone, bytesDone),
      left: balanced ? undefined : workText(status),
      'time left': timeText(status),
      'last progress': stalledMs < STALL_SHOWN_MS ? undefined : `${roughDuration(stalledMs)} ago`,
      bottleneck: bottleneck?.detail,
      'what helps': bottleneck?.advice,
    })
    return summary + formatDetails(status)
  })
}

async function rebalancePlan({ client, flags, print }: CommandContext): Promise<void> {
  const { remove, set } = flags as { remove?: string[]; set?: string[] }
  const body = {
    add: flags.add === undefined ? undefined : parseId('--add', flags.add),
    locality: flags.locality,
    weight: flags.weight === undefined ? undefined : parseWeight('--weight', flags.weight),
    remove: remove?.map((node) => parseId('--remove', node)),
    set: set && patchOf(set, await fetchSchemas(client)),
  }
  const plan = await client.json<RebalancePlan>(`${REBALANCE_PATH}/plan`, { method: 'POST', ...jsonBody(body) })
  const fields = plan.feasible ? { work: workText(plan) ?? 'nothing to move', time: timeText(plan) } : {}
  print(plan, formatFields(['FEASIBLE', plan.feasible ? 'yes' : 'no'], fields) + formatDetails(plan))
  if (!plan.feasible) throw new ExitStatus(2)
}

type Forecast = Omit<RebalancePlan, 'feasible'>

export const counted = (count: number, noun: string): string => `${count} ${noun}${count === 1 ? '' : 's'}`

/** Leaves out the parts that are zero. Undefined if all of them are. */
export function workText({ moves, bytes, transfers, isComplete }: Forecast): string | undefined {
  const parts = [movesText(moves, bytes), transfers === 0 ? undefined : counted(transfers, 'leader transfer')]
  const work = parts.filter((part) => part !== undefined).join(', ')
  if (work === '') return undefined
  return isComplete ? work : `at least ${work}`
}

function movesText(moves: number, bytes: number): string | undefined {
  if (moves === 0) return undefined
  return bytes < SIZE_SHOWN_BYTES_MIN ? counted(moves, 'move') : `${counted(moves, 'move')} (${mebibytes(bytes)})`
}

/** For a line of progress: the work that is left, and its least time if that is worth telling. */
export function withTime(left: string, { durationMsMin }: Forecast): string {
  return durationMsMin < TIME_SHOWN_MS_MIN ? left : `${left}, at least ${roughDuration(durationMsMin)}`
}

function timeText({ durationMsMin }: Forecast): string | undefined {
  if (durationMsMin < TIME_SHOWN_MS_MIN) return undefined
  return `at least ${roughDuration(durationMsMin)}, at the speed that snapshotBytesPerSecMax allows`
}

const RESOURCE_NAMES = { cpu: 'CPU time', link: 'the link', disk: "the disk's bandwidth" } as const

/** The blockers, and each node's figures with their targets. */
function formatDetails({ blockers, nodes, loadResources }: Forecast): string {
  const hasWeights = nodes.some(({ weight }) => weight !== 1)
  const rows = nodes.map(({ nodeId, state, weight, now, target }) => {
    const change = (format: (figures: RebalanceNode['now']) => string | number) =>
      [...new Set([format(now), format(target)])].join(' -> ')
    return [
      nodeId,
      state,
      ...(hasWeights ? [weight] : []),
      change(({ replicas }) => replicas),
      change(({ leaders }) => leaders),
      change(({ bytes }) => mebibytes(bytes)),
      change(({ load }) => (load === null ? '-' : `${Math.round(100 * load)} %`)),
    ]
  })
  const blocked = blockers.map(({ code, detail }) => `${cellText(`${code}: ${detail}`)}\n`).join('')
  const table = formatTable(
    ['NODE', 'STATE', ...(hasWeights ? ['WEIGHT'] : []), 'REPLICAS', 'LEADERS', 'SIZE', 'LOAD'],
    rows,
  )
  const resources = loadResources.map((resource) => RESOURCE_NAMES[resource]).join(' or ')
  const hasLoad = nodes.some(({ now }) => now.load !== null)
  const perWeight = hasWeights ? ' per unit of weight' : ''
  const unit = hasLoad ? `\nLOAD is the use of ${resources}${perWeight}. The mean of the nodes is 100 %.\n` : ''
  return `${blocked && `\n${blocked}`}\n${table}${unit}`
}
