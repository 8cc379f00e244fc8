import type { RebalanceBlocker, RebalancePlanRequest } from '@cordillera/api'
import { badRequest, notFound } from '@cordillera/base'
import { hasQuorum } from '../rules/candidates.js'
import type { ClusterPicture, NodePicture } from '../rules/cluster-picture.js'
import { decideDecommission } from '../rules/decommission.js'
import { describeRefusal, listRanges } from '../rules/describe.js'
import { isSilent, isStaying } from '../rules/forecast.js'
import { effectiveReplicas } from '../rules/initial-placement.js'
import { chooseDrain, chooseRepair } from '../rules/keep-replicas.js'
import { type Locality, parseLocality } from '../rules/locality.js'
import { isNamedBy } from '../rules/machines.js'
import { type ProjectedRange, Projection } from '../rules/projection.js'
import { IDLE } from '../rules/resources.js'

/** Lists the present blockers, and the work that the rules leave undone when they rest in `end`. */
export function* obstacles(now: Projection, end: Projection): Generator<RebalanceBlocker> {
  function* refusal(cluster: Projection, code: 'no-quorum' | 'no-leader' | 'no-target', ranges: ProjectedRange[]) {
    if (ranges.length === 0) return
    const kind = chooseDrain(cluster, ranges[0]!) === code ? 'drain-leaders' : 'keep-replicas'
    yield { code, detail: `${listRanges(ranges)}: ${describeRefusal(cluster, kind, code, ranges[0]!)}` }
  }
  const lost = now.ranges.filter(({ voters }) => !hasQuorum(voters))
  const leaderless = now.ranges.filter(({ voters, leader }) => leader === undefined && hasQuorum(voters))
  const stuck = end.ranges.filter((range) => [chooseRepair(end, range), chooseDrain(end, range)].includes('no-target'))
  for (const [at, node] of now.picture.nodes.entries()) {
    if (isSilent(now.picture, node))
      yield { code: 'node-down', detail: `node ${node.nodeId} is unreachable, and does not count as dead yet` }
    const { freeBytes = 1 } = end.picture.nodes[at]!.disk ?? {}
    if (freeBytes <= 0 && (stuck.length > 0 || freeBytes < node.disk!.freeBytes))
      yield { code: 'disk-space', detail: `node ${node.nodeId} runs out of disk space: add a node or free space` }
  }
  yield* refusal(now, 'no-quorum', lost)
  yield* refusal(now, 'no-leader', leaderless)
  yield* refusal(end, 'no-target', stuck)
}

/** The picture just after the change of a plan, and why that change cannot work. */
export function withChange(present: ClusterPicture, { add = 0, locality, remove = [], set }: RebalancePlanRequest) {
  const tiers = locality === undefined || add === 0 ? undefined : parseLocality(locality)
  if (locality !== undefined && !tiers) throw badRequest('locality needs nodes to add, and a form like zone=a')
  const bare = { ...present, settings: { ...present.settings, ...set, placementEnabled: true }, ranges: [] }
  const blockers: RebalanceBlocker[] = []
  let { nodes } = present
  for (let i = 0; i < add; i++) nodes = [...nodes, newNode(nodes, tiers)]
  for (const nodeId of remove) {
    if (!present.nodes.some((node) => node.nodeId === nodeId)) throw notFound(`there is no node ${nodeId}`)
    const { verdict, code, detail } = decideDecommission({ ...bare, nodes }, nodeId)
    if (verdict === 'blocked') blockers.push({ code, detail: `node ${nodeId} must stay: ${detail}` })
    if (verdict !== 'possible') continue
    nodes = nodes.map((node) => (isNamedBy(node, nodeId) ? { ...node, membership: 'decommissioning' } : node))
  }
  const [before, after] = [new Projection(bare), new Projection({ ...bare, nodes })]
  if (after.replicas < effectiveReplicas(set?.replicas ?? 1, Number.POSITIVE_INFINITY))
    blockers.push({ code: 'too-few-nodes', detail: 'each replica of a range needs a node of its own: add nodes' })
  if (blockers.length === 0 && after.bestDiversity(before.replicas) < before.bestDiversity(before.replicas))
    blockers.push({ code: 'too-few-zones', detail: 'a failure domain would be left empty: add a node in it first' })
  return { picture: { ...present, settings: { ...present.settings, ...set }, nodes }, blockers }
}

/** A host of its own, with an empty disk like that of a node in the zone that has the fewest. */
function newNode(nodes: readonly NodePicture[], locality: Locality | undefined): NodePicture {
  const nodeId = Math.max(...nodes.map((node) => node.nodeId)) + 1
  const staying = nodes.filter(isStaying)
  const zones = staying.map((node) => JSON.stringify(node.locality.filter(({ key }) => key !== 'host')))
  const sizes = zones.map((zone) => zones.filter((other) => other === zone).length)
  const { disk, locality: tiers } = staying[sizes.indexOf(Math.min(...sizes))]!
  const peerAddress = `new-${nodeId}`
  locality ??= tiers.map((tier) => (tier.key === 'host' ? { ...tier, value: peerAddress } : tier))
  const idle = {
    isUnhealthy: false,
    utilization: IDLE,
    limits: [],
    disk: disk && { ...disk, freeBytes: disk.capacityBytes },
  }
  return { nodeId, peerAddress, locality, membership: 'member', contact: { kind: 'up', sinceMs: 0 }, ...idle }
}
