import type { PauseState, RebalanceNode, RebalancePlan, RebalanceStatus } from '@cordillera/api'
import { mebibytes, roughDuration } from '@cordillera/base'
import { parseDurationMs } from '@cordillera/runtime'
import { jsonBody } from './api-client.js'
import { type AddCommand, type CommandContext, ExitStatus, parseId, show } from './command-context.js'
import { fetchSchemas, patchOf } from './settings-commands.js'
import { cellText, formatFields, formatTable } from './table.js'

export const REBALANCE_PATH = '/v1/admin/rebalance'
const STALL_SHOWN_MS = 10_000
const RESUME = '"cordillera rebalance resume"'

export function addRebalanceCommands(add: AddCommand): void {
  add('status', 'show the work that is left, and what blocks it', rebalanceStatus)
  add('plan', 'show what a change would move, without making it', rebalancePlan)
    .option('--add <N>', 'number of nodes that join')
    .option('--locality <locality>', 'locality of those nodes, such as zone=b')
    .option('--remove <NODE...>', 'nodes to decommission')
    .option('--set <name=value...>', 'settings to change, such as replicas=5')
    .addHelpText('after', '\nExit status: 0 the change can work, 2 it cannot, 1 the command failed.')
  add('pause', 'stop balancing; repairs go on', post('pause')).option('--for <duration>', 'resume after it, such as 1h')
  add('resume', 'end a pause', post('resume'))
}

const post = (command: 'pause' | 'resume') => async (context: CommandContext) => {
  const body = jsonBody({ durationMs: context.flags.for && parseDurationMs('--for', String(context.flags.for)) })
  const { pause } = await context.client.json<PauseState>(`${REBALANCE_PATH}/${command}`, { method: 'POST', ...body })
  context.print({ pause }, `rebalancing is ${pause === null ? 'on' : `paused until ${pause.until ?? RESUME}`}\n`)
}

function rebalanceStatus(context: CommandContext): Promise<void> {
  return show<RebalanceStatus>(context, REBALANCE_PATH, (status) => {
    const { balanced, pause, bottleneck, movesDone, bytesDone, stalledMs } = status
    const summary = formatFields(['BALANCED', balanced ? 'yes' : 'no'], {
      paused: pause === null ? undefined : `until ${pause.until ?? RESUME}`,
      done: balanced ? undefined : `${counted(movesDone, 'move')} (${mebibytes(bytesDone)})`,
      left: balanced ? undefined : workText(status),
      'time left': status.durationMs === 0 ? undefined : timeText(status),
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
    remove: remove?.map((node) => parseId('--remove', node)),
    set: set && patchOf(set, await fetchSchemas(client)),
  }
  const plan = await client.json<RebalancePlan>(`${REBALANCE_PATH}/plan`, { method: 'POST', ...jsonBody(body) })
  const fields = plan.feasible ? { work: workText(plan), time: timeText(plan) } : {}
  print(plan, formatFields(['FEASIBLE', plan.feasible ? 'yes' : 'no'], fields) + formatDetails(plan))
  if (!plan.feasible) throw new ExitStatus(2)
}

type Forecast = Omit<RebalancePlan, 'feasible'>

export const counted = (count: number, noun: string): string => `${count} ${noun}${count === 1 ? '' : 's'}`

export function workText({ moves, bytes, transfers, isComplete }: Forecast): string {
  const work = `${counted(moves, 'move')} (${mebibytes(bytes)}), ${counted(transfers, 'leader transfer')}`
  return isComplete ? work : `at least ${work}`
}

function timeText({ bytes, durationMs, bytesPerSec, isRateMeasured }: Forecast): string {
  const rate = ` at ${mebibytes(bytesPerSec)}/s${isRateMeasured ? '' : ' (no copy has been timed yet)'}`
  return `about ${roughDuration(durationMs)}${bytes === 0 ? '' : rate}`
}

/** The blockers, and each node's figures with their targets. */
function formatDetails({ blockers, nodes }: Forecast): string {
  const rows = nodes.map(({ nodeId, state, now, target }) => {
    const change = (name: keyof RebalanceNode['now'], format = (value: number) => `${Math.round(value)}`) =>
      [...new Set([format(now[name]), format(target[name])])].join(' -> ')
    return [nodeId, state, change('replicas'), change('leaders'), change('bytes', mebibytes), change('load')]
  })
  const blocked = blockers.map(({ code, detail }) => `${cellText(`${code}: ${detail}`)}\n`).join('')
  return `${blocked && `\n${blocked}`}\n${formatTable(['NODE', 'STATE', 'REPLICAS', 'LEADERS', 'SIZE', 'LOAD'], rows)}`
}
