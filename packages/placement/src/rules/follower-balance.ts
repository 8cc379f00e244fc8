import { SYSTEM_RANGE_ID } from '@cordillera/ranges'
import { replacement, whyNotMovable, whyNotMovableTo } from './candidates.js'
import type { LeaderBalancer } from './leader-balancer.js'
import type { RuleAction } from './operator.js'
import type { ProjectedCluster, ProjectedNode, ProjectedRange } from './projected-cluster.js'
import { isWorthwhile } from './tolerance-band.js'

/**
 * Moves followers off overloaded nodes. Every replica does most of the work of a write, so writes
 * gain from more nodes only if the followers spread out too.
 */
export function balanceFollowers(
  cluster: ProjectedCluster,
  loads: LeaderBalancer,
  take: (action: RuleAction) => void,
): void {
  for (const node of cluster.trusted.filter((one) => loads.isOverloaded(one)).sort((a, b) => b.load - a.load)) {
    const action = bestMoveFrom(cluster, loads, node)
    if (action !== undefined) take(action)
  }
}

function bestMoveFrom(cluster: ProjectedCluster, loads: LeaderBalancer, from: ProjectedNode): RuleAction | undefined {
  const { balanceTargets } = cluster
  let best: { range: ProjectedRange; to: ProjectedNode; gain: number } | undefined
  for (const range of from.held) {
    if (!hasBusyFollowers(range) || range.leader === from || range.rangeId === SYSTEM_RANGE_ID) continue
    if (whyNotMovable(cluster, range) !== undefined) continue
    const { asFollower } = range
    for (const to of cluster.trusted) {
      if (!loads.isWorthSnapshot(asFollower, from, to)) continue
      const forLoad = loads.gainOfShift(asFollower, from, to)
      const forTargets = balanceTargets.gainOfMove(range, from, to)
      const gain = forLoad + forTargets
      if (forLoad <= 0 || !isWorthwhile(forLoad, forTargets) || gain <= (best?.gain ?? 0)) continue
      if (whyNotMovableTo(cluster, range, from, to) === undefined) best = { range, to, gain }
    }
  }
  return best && { code: 'load', operator: replacement(best.range, from, best.to) }
}

/** The followers of a range that is mostly read do too little to be worth a snapshot. */
export function hasBusyFollowers({ load, followerLoad }: ProjectedRange): boolean {
  return followerLoad > load / 4
}
