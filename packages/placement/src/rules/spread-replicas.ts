import {
  allowsSoon,
  losesPreferred,
  replaceableVoters,
  replacement,
  whyNotMovable,
  whyNotMovableTo,
} from './candidates.js'
import type { RuleChoice } from './operator.js'
import type { ProjectedCluster, ProjectedNode, ProjectedRange } from './projected-cluster.js'

type Move = { from: ProjectedNode; to: ProjectedNode; gain: number; canStart: boolean; keepsPreferred: boolean }

/** Replaces the follower whose move most improves the spread over failure domains. */
export function chooseSpread(cluster: ProjectedCluster, range: ProjectedRange): RuleChoice {
  const { voters } = range
  if (cluster.diversity(voters) >= cluster.bestDiversity(voters.length)) return 'well-spread'
  const wait = whyNotMovable(cluster, range, 'spread')
  if (!allowsSoon(wait)) return wait
  let best: Move | undefined
  for (const from of replaceableVoters(range)) {
    const before = cluster.distanceTo(from, voters)
    for (const to of cluster.receivers) {
      const gain = cluster.distanceTo(to, voters, from) - before
      if (gain <= 0 || (best !== undefined && gain < best.gain)) continue
      const reason = whyNotMovableTo(cluster, range, from, to, 'spread')
      if (!allowsSoon(reason)) continue
      const move = { from, to, gain, canStart: reason === undefined, keepsPreferred: !losesPreferred(range, from, to) }
      if (best === undefined || gain > best.gain || isBetter(move, best)) best = move
    }
  }
  if (best === undefined) return 'no-better-node'
  if (!best.canStart || wait !== undefined) return 'enough-under-way'
  return { code: 'failure-domain', operator: replacement(range, best.from, best.to) }
}

/** Breaks ties: prefers a move that respects `leadersIn`, can start now, and evens out the counts. */
function isBetter({ from, to, canStart, keepsPreferred }: Move, than: Move): boolean {
  if (keepsPreferred !== than.keepsPreferred) return keepsPreferred
  if (canStart !== than.canStart) return canStart
  const held = ({ replicas, size }: ProjectedNode): number => replicas / size
  return held(from) - held(to) > held(than.from) - held(than.to)
}
