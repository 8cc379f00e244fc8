import type {
  ClusterInfo,
  DiskUse,
  NodeInfo,
  NodeState,
  RangeFilter,
  RangeInfo,
  RangeList,
  RangeReplicaInfo,
} from '@cordillera/api'
import {
  type Finding,
  isoTime,
  type Key,
  type NodeId,
  problemSummary,
  type RangeId,
  type ReplicaId,
  spanLabel,
} from '@cordillera/base'
import { countMachines, type RegisteredNode, weightOf } from '@cordillera/placement'
import { type Descriptor, gapsBetween, type Span, spanContains, spansOverlap, splitKeyspace } from '@cordillera/ranges'
import { locationOf } from '../joining/bootstrap-document.js'
import type { NodeReport } from './node-report.js'
import { type NodeRangeReport, type RangeReports, rangeReportAt } from './range-reports.js'

export const ALL_KEYS: Span = { start: '', end: null }

/** The input from which this file's pure functions build the replies of the admin API. */
export interface ClusterView {
  readonly clusterId: string
  readonly version: string
  /** The time of the newest backup of everything. Undefined or 0 without a backup. */
  readonly lastBackupMs?: number
  readonly registered: readonly RegisteredNode[]
  /** In key order. */
  readonly descriptors: readonly Descriptor[]
  /** Nodes that did not answer are absent. */
  readonly reports: ReadonlyMap<NodeId, NodeReport>
  readonly reportOf: (nodeId: NodeId, rangeId: RangeId) => NodeRangeReport | undefined
}

export function lastBackupOf({ lastBackupMs }: ClusterView): { lastBackupAt?: string } {
  return lastBackupMs ? { lastBackupAt: isoTime(lastBackupMs) } : {}
}

export function describeCluster(view: ClusterView, findings: readonly Finding[]): ClusterInfo {
  const problems = problemSummary(findings)
  const electing = view.descriptors.filter((descriptor) => !hasLeader(view, descriptor)).length
  const leaders = electing === 0 ? 'every range has a leader' : `${count(electing, 'range')} electing a leader`
  const processes = view.registered.filter(({ nodeId }) => stateOf(view, nodeId) !== 'decommissioned')
  return {
    clusterId: view.clusterId,
    version: view.version,
    nodeCount: countMachines(processes),
    ...(processes.length > countMachines(processes) && { processCount: processes.length }),
    rangeCount: view.descriptors.length,
    healthy: problems === undefined,
    health: problems ?? [...nodesByState(view), leaders].join(', '),
    findings,
    ...lastBackupOf(view),
  }
}

function hasLeader(view: ClusterView, { rangeId, replicas }: Descriptor): boolean {
  return replicas.some(({ nodeId, replicaId }) => {
    const report = view.reportOf(nodeId, rangeId)
    return report?.replicaId === replicaId && report.isLeader
  })
}

function nodesByState(view: ClusterView): string[] {
  const firstNodes = { ...view, registered: view.registered.filter(({ machine }) => machine === undefined) }
  const leaving = (['draining', 'decommissioning'] as const).flatMap((state) => {
    const nodes = nodesIn(firstNodes, state)
    return nodes.length === 0 ? [] : [`${nodes.length} ${state} (${nodes.join(', ')})`]
  })
  return [`${count(nodesIn(firstNodes, 'live').length, 'node')} live`, ...leaving]
}

export function describeNode(view: ClusterView, node: RegisteredNode): NodeInfo {
  const report = view.reports.get(node.nodeId)
  const placed = () => view.descriptors.filter((d) => d.replicas.some((replica) => replica.nodeId === node.nodeId))
  const certificate = report?.healthStats.security.certificate
  return {
    nodeId: node.nodeId,
    ...(node.machine !== undefined && { machine: node.machine }),
    ...locationOf(node),
    ...(node.etcdAddress !== undefined && { etcdAddress: node.etcdAddress }),
    weight: weightOf(node),
    state: stateOf(view, node.nodeId),
    replicas: report?.ranges.rangeId.length ?? placed().length,
    leaders: report?.ranges.isLeader.reduce((sum, one) => sum + one, 0) ?? 0,
    bytes: report?.bytes ?? 0,
    ...(report?.disk && { disk: report.disk as DiskUse }),
    readsPerSec: rounded(report?.readsPerSec),
    writesPerSec: rounded(report?.writesPerSec),
    fsyncP50Ms: rounded(report?.fsyncP50Ms),
    fsyncP99Ms: rounded(report?.fsyncP99Ms),
    ...(certificate && { certificate: { ...certificate, trusts: [...certificate.trusts] } }),
  }
}

export function nodesIn(view: ClusterView, state: NodeState): NodeId[] {
  return view.registered.map(({ nodeId }) => nodeId).filter((nodeId) => stateOf(view, nodeId) === state)
}

function stateOf({ reports }: ClusterView, nodeId: NodeId): NodeState {
  for (const { driver } of reports.values()) if (driver?.decommissioned.includes(nodeId)) return 'decommissioned'
  const report = reports.get(nodeId)
  if (report !== undefined) return MEMBERSHIPS.find((state) => state === report.membership) ?? 'live'
  return [...reports.values()].some(({ decommissioned }) => decommissioned.includes(nodeId)) ? 'decommissioned' : 'down'
}

const MEMBERSHIPS = ['draining', 'decommissioning', 'decommissioned'] as const satisfies readonly NodeState[]

export function describeRange(view: ClusterView, descriptor: Descriptor): RangeInfo {
  const reported = new Map<ReplicaId, NodeRangeReport>()
  let leader: { nodeId: NodeId; report: NodeRangeReport } | undefined
  for (const { nodeId, replicaId } of descriptor.replicas) {
    const report = view.reportOf(nodeId, descriptor.rangeId)
    // During a replacement a node can be listed twice, but it runs only one of the replicas.
    if (report?.replicaId !== replicaId) continue
    reported.set(replicaId, report)
    if (report.isLeader && (leader === undefined || report.term > leader.report.term)) leader = { nodeId, report }
  }
  const replicas = descriptor.replicas.map((replica): RangeReplicaInfo => {
    const report = reported.get(replica.replicaId)
    return {
      ...replica,
      commitIndex: report?.commitIndex ?? null,
      appliedIndex: report?.appliedIndex ?? null,
      lag: report && leader ? Math.max(0, leader.report.lastIndex - report.appliedIndex) : null,
    }
  })
  return {
    rangeId: descriptor.rangeId,
    label: spanLabel(descriptor),
    ...displayBounds(descriptor),
    epoch: descriptor.epoch,
    leader: leader?.nodeId ?? null,
    term: leader?.report.term ?? 0,
    bytes: leader?.report.bytes ?? Math.max(0, ...Array.from(reported.values(), ({ bytes }) => bytes ?? 0)),
    readsPerSec: rounded(leader?.report.readsPerSec),
    writesPerSec: rounded(leader?.report.writesPerSec),
    replicas,
  }
}

/** Keeps the order of the descriptors, and ignores `limit`. */
export function selectDescriptors(descriptors: Iterable<Descriptor>, filter: RangeFilter): Descriptor[] {
  return [...descriptors].filter((descriptor) => {
    if (filter.from !== undefined && descriptor.start < filter.from) return false
    if (filter.rangeId !== undefined && descriptor.rangeId !== filter.rangeId) return false
    if (filter.node !== undefined && !descriptor.replicas.some((replica) => replica.nodeId === filter.node))
      return false
    if (filter.key !== undefined && !spanContains(descriptor, filter.key)) return false
    return filter.span === undefined || spansOverlap(descriptor, filter.span)
  })
}

/**
 * The keys that a page needs reports on, and where the next page starts. Undefined if no range can
 * match. The cached descriptors may be outdated or have gaps, so they only decide where a page ends.
 */
export function pageSpan(
  cached: Iterable<Descriptor>,
  filter: RangeFilter,
): { span: Span; next?: Key | undefined } | undefined {
  const { rangeId, key, span = ALL_KEYS, from = '', limit = Number.POSITIVE_INFINITY } = filter
  if (key !== undefined) return { span: { start: key, end: `${key}\0` } }
  const selected = selectDescriptors(cached, filter)
  if (rangeId !== undefined) return selected[0] && { span: { start: selected[0].start, end: selected[0].end } }
  const next = selected[limit]?.start
  return { span: { start: from > span.start ? from : span.start, end: next ?? span.end }, next }
}

/** `next` comes from {@link pageSpan}. It moves closer if the reports have revealed more ranges. */
export function describePage(view: ClusterView, filter: RangeFilter, next: Key | undefined): RangeList {
  const selected = selectDescriptors(view.descriptors, filter)
  const ranges = selected.slice(0, filter.limit).map((descriptor) => describeRange(view, descriptor))
  return { ranges, next: selected[ranges.length]?.start ?? next }
}

/** The parts of the span that have no descriptor, or whose range no node has reported on. */
export function unreportedSpans({ descriptors, reportOf }: ClusterView, span: Span): Span[] {
  const reported = descriptors.filter(({ rangeId, replicas }) =>
    replicas.some(({ nodeId }) => reportOf(nodeId, rangeId)),
  )
  return gapsBetween(reported)
    .filter((gap) => spansOverlap(gap, span))
    .map(({ start, end }) => ({ start: start || span.start, end: end ?? span.end }))
}

type Bounds = Pick<RangeInfo, 'keyspace' | 'hashed' | 'start' | 'end' | 'endKey' | 'endKeyspace' | 'endHashed'>

/** Strips the keyspace prefix. `keyspace` comes from the first bound that has one. */
function displayBounds(descriptor: Descriptor): Bounds {
  const start = splitKeyspace(descriptor.start)
  const end = descriptor.end === null ? undefined : splitKeyspace(descriptor.end)
  const first = start ?? end
  const endsInFirst = end !== undefined && end.keyspace === first?.keyspace && end.hashed === first.hashed
  return {
    keyspace: first?.keyspace ?? '',
    ...(first?.hashed === true && { hashed: true }),
    start: start?.key ?? '',
    end: endsInFirst ? end.key : null,
    ...(!endsInFirst && descriptor.end !== null && { endKey: end?.key ?? '' }),
    ...(!endsInFirst && end?.key && { endKeyspace: end.keyspace, endHashed: end.hashed }),
  }
}

export function indexReports(reports: ReadonlyMap<NodeId, NodeReport>): ClusterView['reportOf'] {
  const finders = new Map(Array.from(reports, ([nodeId, { ranges }]) => [nodeId, finderOf(ranges)]))
  return (nodeId, rangeId) => finders.get(nodeId)?.(rangeId)
}

function finderOf(ranges: RangeReports): (rangeId: RangeId) => NodeRangeReport | undefined {
  const positions = new Map<RangeId, number>()
  for (let at = 0; at < ranges.rangeId.length; at++) positions.set(ranges.rangeId[at]!, at)
  return (rangeId) => {
    const at = positions.get(rangeId)
    return at === undefined ? undefined : rangeReportAt(ranges, at)
  }
}

function rounded(value: number | undefined): number {
  return value === undefined ? 0 : Math.round(value * 100) / 100
}

function count(n: number, noun: string): string {
  return `${n} ${noun}${n === 1 ? '' : 's'}`
}
