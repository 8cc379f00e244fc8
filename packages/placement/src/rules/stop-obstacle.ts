import type { NodeId, RangeId, ReplicaId } from '@cordillera/base'
import type { ReplicaDescriptor } from '@cordillera/ranges'
import type { ClusterState, ReportedRange } from './cluster-state.js'
import { listRanges } from './describe.js'
import { machineOf } from './machines.js'
import { mustSplitFirst } from './split-first.js'

/** Nodes and replicas that cannot be counted on, although the cluster state may show them as up. */
export interface Unavailability {
  readonly silent: readonly NodeId[]
  readonly stopping: readonly NodeId[]
  /** Nodes that have the stop permit, or are trying to take it. */
  readonly permitted: readonly NodeId[]
  readonly quarantined: readonly ReplicaId[]
  readonly lagging: readonly ReplicaId[]
  /** Pairs of nodes without a direct link. Another node may relay their traffic. */
  readonly brokenLinks: readonly { readonly from: NodeId; readonly to: NodeId }[]
}

/** A few reasons show what to repair, and keep the refusal readable. */
const REASONS_MAX = 3

/**
 * Explains why the node and its siblings should not stop now. Returns undefined if each range in
 * which they vote keeps a majority of healthy, caught-up voters, and no other machine has the stop
 * permit. Running operators do not count until they finish.
 */
export function stopObstacle(state: ClusterState, nodeId: NodeId, unavailability?: Unavailability): string | undefined {
  const nodes = new Map(state.nodes.map((node) => [node.nodeId, node]))
  const machineAt = (id: NodeId): NodeId => nodes.get(id)?.machine ?? id
  const machine = machineAt(nodeId)
  // Even nodes that share no range take turns, because replicas may move before they stop.
  const first = unavailability?.permitted.map(machineAt).find((other) => other !== machine)
  if (first !== undefined) return `node ${first} is stopping first; its permit ends when it stops, or after a minute`
  const quarantined = new Set(unavailability?.quarantined)
  const lagging = new Set(unavailability?.lagging)

  function whyUnfit({ behind }: ReportedRange, { nodeId: id, replicaId }: ReplicaDescriptor): string | undefined {
    const node = nodes.get(id)
    if (node?.liveness.kind !== 'up' || unavailability?.silent.includes(id)) return `node ${id} is down`
    if (unavailability?.stopping.includes(id)) return `node ${id} is stopping`
    if (node.isUnhealthy) return `node ${id} has a slow or full disk, or keeps losing its links`
    if (quarantined.has(replicaId)) return `the replica on node ${id} is quarantined`
    return behind?.includes(id) || lagging.has(replicaId) ? `node ${id} is still catching up` : undefined
  }

  function whyNeeded(range: ReportedRange): string | undefined {
    // During a change of replicas, both the old and the new voters need a majority.
    for (const excluded of ['incoming', 'outgoing']) {
      const voters = range.descriptor.replicas.filter(({ type }) => type !== 'learner' && type !== excluded)
      const others = voters.filter((voter) => machineAt(voter.nodeId) !== machine)
      if (others.length === voters.length) continue
      if (mustSplitFirst(state, range))
        return 'no other node has a replica, and large ranges split before they are copied'
      if (2 * others.length <= voters.length) return 'too few other nodes have a replica'
      const unfit = others.flatMap((voter) => whyUnfit(range, voter) ?? [])
      if (2 * (others.length - unfit.length) <= voters.length) return unfit.join(' and ')
      if (range.leader === 0) return 'no leader has reported which replicas are up to date'
    }
    return undefined
  }

  const byReason = new Map<string, { readonly rangeId: RangeId }[]>()
  for (const range of state.ranges) {
    const reason = whyNeeded(range)
    if (reason === undefined) continue
    if (!byReason.has(reason)) byReason.set(reason, [])
    byReason.get(reason)!.push(range.descriptor)
  }
  if (byReason.size === 0) return unavailability && whyNeededAsRelay(state, machine, unavailability)
  const reasons = [...byReason].slice(0, REASONS_MAX).map(([reason, ranges]) => `${listRanges(ranges)}: ${reason}`)
  return `node ${machine} is needed for the majority of ${reasons.join('; and of ')}`
}

function whyNeededAsRelay(
  { nodes }: ClusterState,
  machine: NodeId,
  unavailability: Unavailability,
): string | undefined {
  const { silent, stopping, brokenLinks } = unavailability
  const staying = nodes
    .filter((node) => node.membership !== 'decommissioned' && machineOf(node) !== machine)
    .map((node) => node.nodeId)
    .filter((id) => !silent.includes(id) && !stopping.includes(id))
  const broken = new Set(brokenLinks.flatMap(({ from, to }) => [`${from} ${to}`, `${to} ${from}`]))
  for (const { from, to } of brokenLinks) {
    if (!staying.includes(from) || !staying.includes(to)) continue
    const canRelay = (via: NodeId): boolean => !broken.has(`${from} ${via}`) && !broken.has(`${via} ${to}`)
    if (nodes.some((node) => machineOf(node) === machine && canRelay(node.nodeId)) && !staying.some(canRelay)) {
      return `nodes ${from} and ${to} reach each other only through node ${machine}`
    }
  }
  return undefined
}
