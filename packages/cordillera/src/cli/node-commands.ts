import { isoTime } from '@cordillera/base'
import type { NodeInfo } from '@cordillera/server'
import { type ClusterAction, type CommandContext, parseId, show } from './command-context.js'
import { runOperator } from './operator-commands.js'
import { formatFields, formatTable } from './table.js'

const NODE_COLUMNS = {
  NODE: 'nodeId',
  STATE: 'state',
  HTTP: 'httpAddress',
  PEER: 'peerAddress',
  LOCALITY: 'locality',
  REPLICAS: 'replicas',
  LEADERS: 'leaders',
  BYTES: 'bytes',
  'READS/S': 'readsPerSec',
  'WRITES/S': 'writesPerSec',
  'FSYNC P50 MS': 'fsyncP50Ms',
  'FSYNC P99 MS': 'fsyncP99Ms',
} as const satisfies Readonly<Record<string, keyof NodeInfo>>

export function nodeList(context: CommandContext): Promise<void> {
  return show<{ nodes: NodeInfo[] }>(context, '/v1/admin/nodes', ({ nodes }) => {
    const rows = nodes.map((node) => Object.values(NODE_COLUMNS).map((name) => node[name] ?? null))
    return formatTable(Object.keys(NODE_COLUMNS), rows)
  })
}

export function nodeShow(context: CommandContext): Promise<void> {
  return show<{ nodes: NodeInfo[] }>(context, nodePath(context), ({ nodes }) =>
    nodes
      .map(({ nodeId, certificate, ...fields }) =>
        formatFields(['NODE', nodeId], {
          ...fields,
          certificateExpiresAt: certificate && isoTime(certificate.expiresAtMs),
        }),
      )
      .join(''),
  )
}

export function nodeCommand(name: 'drain' | 'undrain' | 'decommission' | 'recommission'): ClusterAction {
  return (context) => runOperator(context, { target: `${nodePath(context)}/${name}` })
}

const nodePath = ({ args }: CommandContext): string => `/v1/admin/nodes/${parseId('NODE', args[0])}`
