import type { NodeInfo } from '@cordillera/api'
import { isoTime } from '@cordillera/base'
import { type ClusterAction, type CommandContext, parseId, parseWeight, show } from '../command-context.js'
import { jsonBody } from '../http/api-client.js'
import { type Cell, formatFields, formatTable } from '../output/table.js'
import { runOperator } from './operator-commands.js'

const NODE_COLUMNS = {
  NODE: 'nodeId',
  STATE: 'state',
  HTTP: 'httpAddress',
  PEER: 'peerAddress',
  LOCALITY: 'locality',
  WEIGHT: 'weight',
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
    const notes = nodes.flatMap(({ nodeId, silentSince }) =>
      silentSince ? `Node ${nodeId} has been down since ${silentSince}.\n` : [],
    )
    return formatNodes(nodes, Boolean(context.flags.all)) + (notes.length > 0 ? `\n${notes.join('')}` : '')
  })
}

function formatNodes(nodes: readonly NodeInfo[], showsProcesses: boolean): string {
  const headings = Object.keys(NODE_COLUMNS)
  if (showsProcesses)
    return formatTable(
      [...headings, 'MACHINE'],
      nodes.map((node) => [...rowOf(node), node.machine ?? node.nodeId]),
    )
  const firsts = nodes.filter(({ machine }) => machine === undefined)
  if (firsts.length === nodes.length) return formatTable(headings, nodes.map(rowOf))
  return formatTable(
    [...headings, 'PROCESSES'],
    firsts.map((first) => machineRow(first, nodes)),
  )
}

/** The API has 0 for these figures of a node that does not answer. */
const UNKNOWN = { bytes: null, readsPerSec: null, writesPerSec: null, fsyncP50Ms: null, fsyncP99Ms: null }

const withUnknowns = (node: ShownNode) => (node.state === 'down' ? { ...node, ...UNKNOWN } : node)

type ShownNode = Omit<NodeInfo, 'bytes'> & { readonly bytes: number | null }

function rowOf(node: ShownNode): Cell[] {
  return Object.values(NODE_COLUMNS).map((name) => withUnknowns(node)[name] ?? null)
}

/** Adds up the processes of a machine, and shows the slowest of their syncs. Its size needs all. */
function machineRow(first: NodeInfo, nodes: readonly NodeInfo[]): Cell[] {
  const all = [first, ...nodes.filter(({ machine, state }) => machine === first.nodeId && state !== 'decommissioned')]
  const up = all.filter(({ state }) => state !== 'down')
  const total = { ...first, state: (up[0] ?? first).state }
  for (const name of ['replicas', 'leaders', 'bytes', 'readsPerSec', 'writesPerSec'] as const) {
    total[name] = Number(all.reduce((sum, node) => sum + node[name], 0).toFixed(2))
  }
  for (const name of ['fsyncP50Ms', 'fsyncP99Ms'] as const) total[name] = Math.max(...all.map((node) => node[name]))
  const bytes = up.length < all.length ? null : total.bytes
  return [...rowOf({ ...total, bytes }), first.state === 'decommissioned' ? null : `${up.length}/${all.length}`]
}

export function nodeShow(context: CommandContext): Promise<void> {
  return show<{ nodes: NodeInfo[] }>(context, nodePath(context), ({ nodes }) =>
    nodes
      .map(withUnknowns)
      .map(({ nodeId, certificate, disk = {}, ...fields }) =>
        formatFields(['NODE', nodeId], {
          ...fields,
          ...Object.fromEntries(Object.entries(disk).map(([use, bytes]) => [`disk.${use}`, bytes])),
          certificateExpiresAt: certificate && isoTime(certificate.expiresAtMs),
        }),
      )
      .join(''),
  )
}

export function nodeWeight(context: CommandContext): Promise<void> {
  const [node, text] = context.args
  const request = { method: 'PUT', ...jsonBody({ weight: parseWeight('WEIGHT', text) }) } as const
  const format = ({ weight }: { weight: number }) => `node ${node} has a weight of ${weight}\n`
  return show(context, `${nodePath(context)}/weight`, format, request)
}

export function nodeCommand(name: 'drain' | 'undrain' | 'decommission' | 'recommission'): ClusterAction {
  return (context) => {
    const query = context.flags.force ? '?force=true' : ''
    return runOperator(context, { target: `${nodePath(context)}/${name}${query}` })
  }
}

const nodePath = ({ args }: CommandContext): string => `/v1/admin/nodes/${parseId('NODE', args[0])}`
