import type { UpgradeInfo } from '@cordillera/api'
import { type ClusterAction, type CommandContext, show } from '../command-context.js'
import { withRemedy } from '../http/api-client.js'
import { formatTable } from '../output/table.js'

const TARGET = '/v1/admin/upgrade'
const RETRY_IS_SAFE = 'check with "cordillera upgrade status"; repeating the command is safe'

export function upgradeStatus(context: CommandContext): Promise<void> {
  return show(context, TARGET, formatUpgrade)
}

export function upgradeCommand(name: 'hold' | 'finalize'): ClusterAction {
  return (context) =>
    withRemedy(RETRY_IS_SAFE, () => show(context, `${TARGET}/${name}`, formatUpgrade, { method: 'POST' }))
}

function formatUpgrade(info: UpgradeInfo): string {
  const rows = info.nodes.map((node) => [node.nodeId, node.release, stateOf(node, info.release)])
  const clients = info.clients.map(({ release, count }) => [count, release, 'can stay'])
  return [
    `${[headline(info), ...info.waitingFor].join('\n')}\n`,
    formatTable(['NODE', 'RELEASE', 'STATE'], rows),
    ...(clients.length === 0 ? [] : [formatTable(['CLIENTS', 'RELEASE', 'STATE'], clients)]),
  ].join('\n')
}

function headline({ nodes, release, protocol, next }: UpgradeInfo): string {
  const older = nodes.map((node) => node.release).filter((name) => name !== release)
  const progress =
    older.length === 0
      ? `All nodes have ${release}.`
      : `${[...new Set(older)].join(', ')} → ${release}: ${nodes.length - older.length} of ${nodes.length} nodes are done.`
  return `${progress} ${next === null ? `Protocol ${protocol} is finalized.` : 'Each node can still go back.'}`
}

function stateOf(node: UpgradeInfo['nodes'][number], release: string): string {
  if (!node.running) return 'away'
  if (node.release === release) return 'ready'
  return `old release; ${node.canStop ? 'all of its ranges can spare it now' : 'some ranges cannot spare it now'}`
}
