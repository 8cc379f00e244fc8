import type { ClusterInfo, Overview, OverviewNode, OverviewRanges, RangeState } from '@cordillera/api'
import type { NodeId } from '@cordillera/base'
import type { RegisteredNode } from '@cordillera/cluster'
import type { Descriptor } from '@cordillera/ranges'
import type { Facts } from '../doctor/facts.js'
import { isMajority } from '../doctor/majority-check.js'
import { type ClusterView, describeNode } from './cluster-view.js'
import { roughly } from './heat.js'
import type { NodeRangeReport } from './range-reports.js'

const REFRESH_MS_MIN = 1_000
/** Keeps the share of a core that overviews take independent of the number of ranges. */
const REFRESH_MS_PER_RANGE = 1

export function describeOverview(facts: Facts, cluster: ClusterInfo): Overview {
  const { view } = facts
  const ranges = describeRanges(view)
  // Only leaders measure sizes.
  const bytesOf = new Map<NodeId, number>()
  ranges.bytes.forEach((bytes, i) => {
    if (bytes !== null) for (const id of ranges.replicaNodes[i]!) bytesOf.set(id, (bytesOf.get(id) ?? 0) + bytes)
  })
  return {
    at: facts.timeAgo(0),
    nodeId: facts.self,
    refreshMs: Math.max(REFRESH_MS_MIN, REFRESH_MS_PER_RANGE * view.descriptors.length),
    cluster,
    nodes: view.registered.map((node) => overviewOf(facts, node, bytesOf.get(node.nodeId) ?? 0)),
    ranges,
  }
}

function overviewOf(facts: Facts, node: RegisteredNode, bytes: number): OverviewNode {
  const info = describeNode(facts.view, node)
  const report = facts.view.reports.get(node.nodeId)
  if (report === undefined) {
    const downForMs = info.state === 'dead' && facts.isDown(node.nodeId) ? facts.downForMs(node.nodeId) : 0
    const silentSince = downForMs > 0 ? facts.timeAgo(downForMs) : null
    return { ...info, isSilent: true, silentSince, startedAt: null, release: null, disk: null, memory: null }
  }
  const { uptimeMs, disk, memory } = report.vitals
  return {
    ...info,
    bytes,
    isSilent: false,
    silentSince: null,
    startedAt: facts.timeAgo(uptimeMs),
    release: report.release,
    disk: { condition: report.store.condition, space: report.store.space, freeBytes: disk.freeBytes },
    memory: memory && { usedBytes: memory.usedBytes, limitBytes: memory.limitBytes },
  }
}

type Row = { readonly [Name in keyof OverviewRanges]: OverviewRanges[Name][number] }

/** Keeps few objects per range, for the reason that `RangeReports` gives. */
function describeRanges(view: ClusterView): OverviewRanges {
  const ranges: { [Name in keyof Row]: Row[Name][] } = {
    rangeId: [],
    bounds: [],
    state: [],
    version: [],
    confVersion: [],
    leader: [],
    term: [],
    bytes: [],
    readsPerSec: [],
    writesPerSec: [],
    replicaNodes: [],
    replicaTypes: [],
    replicaLags: [],
  }
  for (const descriptor of view.descriptors) {
    const row = rowOf(view, descriptor)
    ranges.rangeId.push(row.rangeId)
    ranges.bounds.push(row.bounds)
    ranges.state.push(row.state)
    ranges.version.push(row.version)
    ranges.confVersion.push(row.confVersion)
    ranges.leader.push(row.leader)
    ranges.term.push(row.term)
    ranges.bytes.push(row.bytes)
    ranges.readsPerSec.push(row.readsPerSec)
    ranges.writesPerSec.push(row.writesPerSec)
    pushShared(ranges.replicaNodes, row.replicaNodes)
    pushShared(ranges.replicaTypes, row.replicaTypes)
    pushShared(ranges.replicaLags, row.replicaLags)
  }
  return ranges
}

/** Neighbours with equal lists share one array. */
function pushShared<Item>(column: (readonly Item[])[], list: readonly Item[]): void {
  const last = column.at(-1)
  column.push(last?.length === list.length && last.every((item, i) => item === list[i]) ? last : list)
}

function rowOf(view: ClusterView, descriptor: Descriptor): Row {
  const { rangeId, start, end, epoch, replicas } = descriptor
  const isSorted = replicas.every(({ nodeId }, i) => i === 0 || replicas[i - 1]!.nodeId <= nodeId)
  const places = isSorted ? replicas : replicas.toSorted((a, b) => a.nodeId - b.nodeId)
  let leader: { nodeId: NodeId; report: NodeRangeReport } | undefined
  let term = -1
  let commitIndex = 0
  let isComplete = true
  const reports = places.map(({ nodeId, replicaId, type }) => {
    const report = view.reportOf(nodeId, rangeId)
    if (report?.replicaId !== replicaId) {
      if (type !== 'learner') isComplete = false
      return undefined
    }
    if (report.isLeader && report.term > (leader?.report.term ?? -1)) leader = { nodeId, report }
    term = Math.max(term, report.term)
    commitIndex = Math.max(commitIndex, report.commitIndex)
    return report
  })
  // A quiescent leader keeps its role after its followers have died.
  const hasMajority = isComplete || isMajority(descriptor, (place) => reports[places.indexOf(place)] !== undefined)
  const state: RangeState = !hasMajority ? 'no-majority' : !leader ? 'no-leader' : isComplete ? 'ok' : 'degraded'
  const bytes = leader?.report.bytes ?? null
  return {
    rangeId,
    bounds: { start, end },
    state,
    version: epoch.version,
    confVersion: epoch.confVersion,
    leader: leader?.nodeId ?? null,
    term: term < 0 ? null : term,
    bytes: bytes === null ? null : roughly(bytes),
    readsPerSec: leader ? roughly(leader.report.readsPerSec) : null,
    writesPerSec: leader ? roughly(leader.report.writesPerSec) : null,
    replicaNodes: places.map(({ nodeId }) => nodeId),
    replicaTypes: places.map(({ type }) => type),
    replicaLags: reports.map((report) => (report ? commitIndex - report.appliedIndex : null)),
  }
}
