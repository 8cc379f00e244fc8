import type { ClusterInfo, Overview, OverviewNode, OverviewRanges, RangeState } from '@cordillera/api'
import type { NodeId } from '@cordillera/base'
import type { RegisteredNode } from '@cordillera/placement'
import { type Descriptor, SYSTEM_RANGE_ID } from '@cordillera/ranges'
import { isMajority } from '@cordillera/replicas'
import type { DoctorInput } from './doctor/doctor-input.js'
import { type ClusterView, describeNode } from './status/cluster-view.js'
import { roughly } from './status/heat.js'
import type { NodeRangeReport } from './status/range-reports.js'

/** Nodes measure their load once a second, so faster polls would show little that is new. */
const REFRESH_MS_MIN = 1_000
/** Keeps the fraction of a core that overviews take independent of the number of ranges. */
const REFRESH_MS_PER_RANGE = 1

export function describeOverview(input: DoctorInput, cluster: ClusterInfo): Overview {
  const { view } = input
  const ranges = describeRanges(view)
  const sizes = sizesOfNodes(ranges)
  return {
    at: input.timeAgo(0),
    nodeId: input.self,
    refreshMs: Math.max(REFRESH_MS_MIN, REFRESH_MS_PER_RANGE * view.descriptors.length),
    cluster,
    nodes: view.registered.map((node) => overviewOf(input, node, sizes.get(node.nodeId) ?? NO_REPLICAS)),
    ranges,
  }
}

interface NodeSize {
  bytes: number
  hasUserData: boolean
  isPartial: boolean
}

const NO_REPLICAS: Readonly<NodeSize> = { bytes: 0, hasUserData: false, isPartial: false }

/** Only leaders measure sizes. The system range is so small that its size may be missing. */
function sizesOfNodes({ rangeId, bytes, replicaNodes }: OverviewRanges): Map<NodeId, NodeSize> {
  const sizes = new Map<NodeId, NodeSize>()
  for (const [i, measured] of bytes.entries()) {
    for (const nodeId of replicaNodes[i]!) {
      const size = sizes.getOrInsertComputed(nodeId, () => ({ ...NO_REPLICAS }))
      size.bytes += measured ?? 0
      if (rangeId[i] === SYSTEM_RANGE_ID) continue
      if (measured === null) size.isPartial = true
      else if (measured > 0) size.hasUserData = true
    }
  }
  return sizes
}

function overviewOf(input: DoctorInput, node: RegisteredNode, size: NodeSize): OverviewNode {
  const info = describeNode(input.view, node)
  const report = input.view.reports.get(node.nodeId)
  if (report === undefined) {
    const silentSince = input.silentSince(node.nodeId)
    const unknown = { bytes: null, startedAt: null, release: null, disk: null, memory: null }
    return { ...info, ...unknown, isSizePartial: true, isSilent: true, silentSince }
  }
  const { uptimeMs, disk, memory } = report.healthStats
  return {
    ...info,
    // A node that may hold data must not look empty to someone who decides on a recovery.
    bytes: size.isPartial && !size.hasUserData ? null : size.bytes,
    isSizePartial: size.isPartial,
    isSilent: false,
    silentSince: null,
    startedAt: input.timeAgo(uptimeMs),
    release: report.release,
    disk: { condition: report.store.condition, space: report.store.space, freeBytes: disk.freeBytes },
    memory: memory && { usedBytes: memory.usedBytes, limitBytes: memory.limitBytes },
  }
}

type Columns = { [Name in keyof OverviewRanges]: OverviewRanges[Name][number][] }

/** Keeps few objects per range, for the reason that `RangeReports` gives. */
function describeRanges(view: ClusterView): OverviewRanges {
  const ranges: Columns = {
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
  for (const descriptor of view.descriptors) addRange(ranges, view, descriptor)
  return ranges
}

/** Neighbours with equal lists share one array. */
function pushShared<Item>(column: (readonly Item[])[], list: readonly Item[]): void {
  const last = column.at(-1)
  column.push(last?.length === list.length && last.every((item, i) => item === list[i]) ? last : list)
}

function addRange(ranges: Columns, view: ClusterView, descriptor: Descriptor): void {
  const { rangeId, start, end, epoch, replicas } = descriptor
  const isSorted = replicas.every(({ nodeId }, i) => i === 0 || replicas[i - 1]!.nodeId <= nodeId)
  const members = isSorted ? replicas : replicas.toSorted((a, b) => a.nodeId - b.nodeId)
  let leader: { nodeId: NodeId; report: NodeRangeReport } | undefined
  let term = -1
  let commitIndex = 0
  let isComplete = true
  const reports = members.map(({ nodeId, replicaId, type }) => {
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
  const hasMajority = isComplete || isMajority(descriptor, (replica) => reports[members.indexOf(replica)] !== undefined)
  const state: RangeState = !hasMajority ? 'no-majority' : !leader ? 'no-leader' : isComplete ? 'ok' : 'degraded'
  const bytes = leader?.report.bytes ?? null
  const lags = reports.map((report) => (report ? commitIndex - report.appliedIndex : null))
  const [nodes, types] = [members.map(({ nodeId }) => nodeId), members.map(({ type }) => type)]
  ranges.rangeId.push(rangeId)
  ranges.bounds.push({ start, end })
  ranges.state.push(state)
  ranges.version.push(epoch.version)
  ranges.confVersion.push(epoch.confVersion)
  ranges.leader.push(leader?.nodeId ?? null)
  ranges.term.push(term < 0 ? null : term)
  ranges.bytes.push(bytes === null ? null : roughly(Math.round(bytes)))
  ranges.readsPerSec.push(leader ? roughly(leader.report.readsPerSec) : null)
  ranges.writesPerSec.push(leader ? roughly(leader.report.writesPerSec) : null)
  pushShared(ranges.replicaNodes, nodes)
  pushShared(ranges.replicaTypes, types)
  pushShared(ranges.replicaLags, lags)
}
