import { type Finding, finding, listIds, type NodeId, roughDuration } from '@cordillera/base'
import type { NodeReport } from '../status/node-report.js'
import type { DoctorInput } from './doctor-input.js'

interface Suspect {
  readonly nodes: readonly NodeId[]
  readonly cause: string
  readonly next: string
}

/** Blames only trouble that was measured on the ranges' nodes since the first of the elections. */
export function* checkStability(input: DoctorInput): Iterable<Finding> {
  const unstable = input.reports.flatMap(({ healthStats }) => healthStats.unstable)
  const ids = new Set(unstable.map(({ rangeId }) => rangeId))
  const descriptors = input.view.descriptors.filter(({ rangeId }) => ids.has(rangeId))
  if (descriptors.length === 0) return
  const ranges = descriptors.map(({ rangeId }) => rangeId)
  const elections = unstable.reduce((most, range) => Math.max(most, range.elections), 0)
  const windowMs = unstable.reduce((most, range) => Math.max(most, range.firstAgoMs), 0)
  const holders = new Set(descriptors.flatMap(({ replicas }) => replicas.map(({ nodeId }) => nodeId)))
  const reports = input.reports.filter(({ nodeId }) => holders.has(nodeId))
  const suspects = reports.flatMap((report) => nodeSuspect(input, report, reports, windowMs) ?? [])
  // A restart or a pause breaks links too, so the network is the last suspect.
  if (suspects.length === 0) suspects.push(linkSuspect(reports, windowMs))
  yield finding({
    code: 'LEADERS_UNSTABLE',
    severity: 'warning',
    title: `Leaders of ${listIds('range', ranges)} keep failing: ${elections} elections in ${roughDuration(windowMs)}`,
    cause: suspects.map(({ cause }) => cause).join(' '),
    next: suspects[0]!.next,
    nodes: suspects.flatMap(({ nodes }) => nodes),
    ranges,
    since: input.timeAgo(windowMs),
  })
}

function nodeSuspect(
  input: DoctorInput,
  report: NodeReport,
  peers: readonly NodeReport[],
  windowMs: number,
): Suspect | undefined {
  const { nodeId, healthStats } = report
  const { disk, pause, uptimeMs } = healthStats
  const nodes = [nodeId]
  const drain = `until then: cordillera node drain ${input.machineOf(nodeId)}`
  if (disk.slowAgoMs !== null && disk.slowAgoMs < windowMs) {
    return { nodes, cause: `The disk of node ${nodeId} was slow.`, next: `check that disk; ${drain}` }
  }
  if (uptimeMs < windowMs && mayHaveCrashed(report, peers, windowMs)) {
    const cause = `Node ${nodeId} restarted ${roughDuration(uptimeMs)} ago.`
    return { nodes, cause, next: `find out from the log of node ${nodeId} why it stops; ${drain}` }
  }
  if (pause === null || pause.agoMs >= windowMs) return undefined
  const cause = `The process of node ${nodeId} stood still for ${roughDuration(pause.forMs)}.`
  return { nodes, cause, next: `check the CPU limit and swap of node ${nodeId}, and cordillera range hot; ${drain}` }
}

/** False for a node that is new or that stopped cleanly, if a peer was running to see that. */
function mayHaveCrashed({ nodeId }: NodeReport, peers: readonly NodeReport[], windowMs: number): boolean {
  const witnesses = peers.filter(({ healthStats }) => healthStats.uptimeMs >= windowMs)
  return witnesses.every(({ healthStats }) =>
    healthStats.suddenLosses.some((loss) => loss.nodeId === nodeId && loss.agoMs < windowMs),
  )
}

/** Picks the nodes with the most broken links. One end may have restarted and forgotten a break. */
function linkSuspect(reports: readonly NodeReport[], windowMs: number): Suspect {
  const lost = new Map<NodeId, Set<NodeId>>()
  const add = (from: NodeId, to: NodeId) => lost.set(from, (lost.get(from) ?? new Set<NodeId>()).add(to))
  for (const { nodeId, healthStats } of reports) {
    for (const loss of healthStats.suddenLosses.filter(({ agoMs }) => agoMs < windowMs)) {
      add(nodeId, loss.nodeId)
      add(loss.nodeId, nodeId)
    }
  }
  const most = Math.max(...Array.from(lost.values(), ({ size }) => size))
  const nodes = [...lost.keys()].filter((nodeId) => lost.get(nodeId)!.size === most)
  if (nodes.length === 0) {
    const cause = 'No slow disk, pause, restart or broken link was measured in that time.'
    return { nodes, cause, next: 'check the network for delay and packet loss; cordillera range hot' }
  }
  const named = listIds('node', nodes)
  return { nodes, cause: `Links to ${named} broke.`, next: `check the network and the log of ${named}` }
}
