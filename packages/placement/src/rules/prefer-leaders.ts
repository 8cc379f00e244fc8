import {
  allowsSoon,
  canTakeOver,
  canTransfer,
  chooseTarget,
  replacement,
  transfer,
  whyBlocked,
  whyNotMovable,
  whyNotMovableTo,
} from './candidates.js'
import { bestRank } from './leader-preference.js'
import type { RuleChoice } from './operator.js'
import type { ProjectedCluster, ProjectedNode, ProjectedRange } from './projected-cluster.js'
import type { RefusalCode } from './reasons.js'

/**
 * Brings a range's leadership to the best locality that `leadersIn` names, after giving the range a
 * voter there if it has none.
 *
 * This rule also moves the system range, and so the driver that runs it. Every driver finds the
 * same ranks, and a leadership only ever goes to a better one, so no successor moves it back.
 */
export function choosePreferred(
  cluster: ProjectedCluster,
  range: ProjectedRange,
  whyReplicasWait?: RefusalCode,
): RuleChoice {
  const { leader, voters } = range
  if (leader === undefined) return 'no-leader'
  if (leader.rank <= cluster.firstRank)
    return leader.rank < cluster.preference.length ? 'preferred' : 'no-preferred-node'
  const blocked = whyBlocked(range)
  if (blocked !== undefined) return blocked
  const successors = voters.filter((node) => node.isTrusted && node.rank < leader.rank && canTakeOver(range, node))
  if (successors.length > 0) return chooseSuccessor(cluster, range, leader, successors)
  if (bestRank(voters) <= bestRank(cluster.leading)) return 'preferred-unavailable'
  return whyReplicasWait ?? chooseVoter(cluster, range)
}

function chooseSuccessor(
  cluster: ProjectedCluster,
  range: ProjectedRange,
  leader: ProjectedNode,
  successors: readonly ProjectedNode[],
): RuleChoice {
  const rank = bestRank(successors)
  const open = successors.filter((node) => node.rank === rank && canTransfer(cluster, leader, node))
  if (open.length === 0) return 'enough-under-way'
  const to = open.reduce((a, b) => ((b.leaders + 1) / b.size < (a.leaders + 1) / a.size ? b : a))
  return { code: 'preferred-locality', operator: transfer(range, leader, to) }
}

/** Replaces the voter that adds least to the spread. Among equals, a follower on a full node goes. */
function chooseVoter(cluster: ProjectedCluster, range: ProjectedRange): RuleChoice {
  const wait = whyNotMovable(cluster, range, 'preference')
  if (!allowsSoon(wait)) return wait
  const { voters, leader } = range
  const apart = (node: ProjectedNode): number => cluster.distanceTo(node, voters)
  const order = (a: ProjectedNode, b: ProjectedNode): number =>
    apart(a) - apart(b) ||
    Number(a === leader) - Number(b === leader) ||
    b.rank - a.rank ||
    b.replicas / b.size - a.replicas / a.size
  for (const from of voters.toSorted(order)) {
    const targets = cluster.leading.filter((to) => allowsSoon(whyNotMovableTo(cluster, range, from, to, 'preference')))
    if (targets.length === 0) continue
    const to = wait ?? chooseTarget(cluster, range, from, targets)
    return typeof to === 'string' ? to : { code: 'preferred-locality', operator: replacement(range, from, to, true) }
  }
  return 'no-preferred-voter'
}
