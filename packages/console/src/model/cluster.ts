import type { Overview, OverviewNode, RangeReplicaInfo, RangeState } from '@cordillera/api'
import { formatAge } from './format.js'
import { type Span, spanLabel } from './spans.js'

export type Tone = 'neutral' | 'good' | 'warning' | 'critical'
export type Role = 'leader' | 'follower' | 'learner' | 'silent'

export interface Replica {
  readonly nodeId: number
  readonly type: RangeReplicaInfo['type']
  readonly role: Role
}

/** Null stands for a figure that nobody reported. */
export interface Range extends Span {
  readonly rangeId: number
  readonly group: string
  readonly state: RangeState
  readonly version: number
  readonly confVersion: number
  readonly leader: number | null
  readonly term: number | null
  readonly bytes: number | null
  readonly reads: number | null
  readonly writes: number | null
  /** Reads and writes per second. */
  readonly load: number
  /** The entries that the slowest replica that reports has yet to apply. */
  readonly lag: number | null
  readonly replicas: readonly Replica[]
}

/** An overview with one object per range. */
export interface Cluster extends Omit<Overview, 'ranges'> {
  readonly atMs: number
  /** In key order, so the system range is first. */
  readonly ranges: readonly Range[]
  /** The nodes that are members, or still have a replica. */
  readonly members: readonly OverviewNode[]
}

/** From best to worst. */
export const RANGE_STATES = {
  ok: { label: 'Healthy', tone: 'good', rank: 0 },
  degraded: { label: 'Degraded', tone: 'warning', rank: 1 },
  'no-leader': { label: 'No leader', tone: 'warning', rank: 2 },
  'no-majority': { label: 'No majority', tone: 'critical', rank: 3 },
} as const satisfies Record<RangeState, { label: string; tone: Tone; rank: number }>

export function clusterOf(overview: Overview): Cluster {
  const arrays = overview.ranges
  const ranges = arrays.rangeId.map((rangeId, i): Range => {
    const [bounds, leader, lags] = [arrays.bounds[i]!, arrays.leader[i] ?? null, arrays.replicaLags[i]!]
    const [reads, writes] = [arrays.readsPerSec[i] ?? null, arrays.writesPerSec[i] ?? null]
    const knownLags = lags.filter((lag) => lag !== null)
    return {
      rangeId,
      start: bounds.start,
      end: bounds.end,
      group: spanLabel(bounds),
      state: arrays.state[i]!,
      version: arrays.version[i]!,
      confVersion: arrays.confVersion[i]!,
      leader,
      term: arrays.term[i] ?? null,
      bytes: arrays.bytes[i] ?? null,
      reads,
      writes,
      load: (reads ?? 0) + (writes ?? 0),
      lag: leader === null || knownLags.length === 0 ? null : Math.max(...knownLags),
      replicas: arrays.replicaNodes[i]!.map((nodeId, j) => {
        const type = arrays.replicaTypes[i]![j]!
        const isSilent = lags[j] === null && (type !== 'learner' || isSilentNode(overview, nodeId))
        const role = nodeId === leader ? 'leader' : isSilent ? 'silent' : type === 'learner' ? 'learner' : 'follower'
        return { nodeId, type, role }
      }),
    }
  })
  const holders = new Set(arrays.replicaNodes.flat())
  const members = overview.nodes.filter(({ state, nodeId }) => state !== 'decommissioned' || holders.has(nodeId))
  return { ...overview, atMs: Date.parse(overview.at), ranges, members }
}

/** A new learner has nothing to report until its Raft snapshot has arrived, and that is no fault. */
const isSilentNode = ({ nodes }: Overview, id: number): boolean =>
  nodes.some(({ nodeId, isSilent }) => nodeId === id && isSilent)

/** The sum of the known figures, or null if none is known. */
export function total(ranges: readonly Range[], figure: 'bytes' | 'reads' | 'writes'): number | null {
  let sum: number | null = null
  for (const range of ranges) if (range[figure] !== null) sum = (sum ?? 0) + range[figure]
  return sum
}

export function nodeStatus(node: OverviewNode, { atMs, nodes }: Cluster): { label: string; tone: Tone } {
  if (node.state === 'decommissioned') return { label: 'Decommissioned', tone: 'neutral' }
  if (node.isSilent) {
    const duration = node.silentSince === null ? '' : ` for ${formatAge(atMs - Date.parse(node.silentSince))}`
    return { label: `Down${duration}`, tone: 'critical' }
  }
  if (node.state === 'draining') {
    // A drain covers all processes of a machine.
    const leads = nodes.some((one) => (one === node || one.machine === node.nodeId) && one.leaders > 0)
    return { label: leads ? 'Draining' : 'Drained', tone: 'neutral' }
  }
  if (node.state === 'decommissioning') return { label: 'Decommissioning', tone: 'neutral' }
  return { label: 'Live', tone: 'good' }
}

/** An election is no finding in its first seconds, but its range does not serve either. */
export function healthTone({ cluster, ranges }: Cluster): Tone {
  if (cluster.healthy) return ranges.some(({ leader }) => leader === null) ? 'neutral' : 'good'
  return cluster.findings.some(({ severity }) => severity === 'critical') ? 'critical' : 'warning'
}

const COMMAND =
  /(cordillera (?:(?:node|range|settings|cert|upgrade|operator|debug|user|rebalance|wait) [a-z-]+|[a-z]+)(?: (?:--[a-z-]+|\d+|[A-Z]{2,}|\w+=\w+|certs)\b)*)/

export interface AdvicePart {
  readonly text: string
  readonly isCommand: boolean
}

/** Splits the advice of a finding into prose and commands. The first part is always prose. */
export function splitAdvice(advice: string): AdvicePart[] {
  // `split` puts each match of the pattern's group between the texts around it.
  return advice.split(COMMAND).map((text, i) => ({ text, isCommand: i % 2 === 1 }))
}
