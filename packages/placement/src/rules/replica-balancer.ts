import { SYSTEM_RANGE_ID } from '@cordillera/ranges'
import type { BalanceTargets, SizedRange } from './balance-targets.js'
import {
  allowsSoon,
  canSend,
  chooseTarget,
  hasNoTransferTarget,
  type MoveGoal,
  replacement,
  tieBreak,
  whyNotMovable,
  whyNotMovableTo,
} from './candidates.js'
import type { LeaderBalancer } from './leader-balancer.js'
import type { ActionCode, RuleAction, RuleChoice } from './operator.js'
import type { ProjectedCluster, ProjectedNode, ProjectedRange } from './projected-cluster.js'
import { isWorthwhile } from './tolerance-band.js'

interface Candidate {
  readonly range: ProjectedRange
  readonly gain: number
}

/** Moves replicas off disks that are too full. That cannot wait, and need not even anything out. */
export function shedReplicas(cluster: ProjectedCluster, take: (action: RuleAction) => void): void {
  // The nodes take turns, because the loop also visits those that it appends.
  const turns = [...cluster.nodes]
  for (const from of turns) {
    const action = cluster.balanceTargets.isOverfull(from) ? bestShed(cluster, from) : undefined
    if (action === undefined) continue
    take(action)
    turns.push(from)
  }
}

/**
 * Picks the range that brings the node closest to its target: the largest, until that would
 * overshoot. Small ranges go only if no other can, even after a wait. So does a range's last voter
 * in the preferred locality.
 */
function bestShed(cluster: ProjectedCluster, from: ProjectedNode): RuleAction | undefined {
  const { balanceTargets } = cluster
  const excessBytes = from.diskBytes - balanceTargets.of(from).data.target
  const goals: readonly MoveGoal[] = cluster.preference.length > 0 ? ['balance', 'space'] : ['balance']
  for (const [isSmall, goal] of [false, true].flatMap((small) => goals.map((one) => [small, one] as const))) {
    let [best, bestMissBytes, isWaiting]: [RuleAction | undefined, number, boolean] = [undefined, Infinity, false]
    for (const range of from.held) {
      const missBytes = Math.abs(excessBytes - range.diskBytes)
      if (balanceTargets.isSmall(range) !== isSmall || missBytes >= bestMissBytes || !range.voters.includes(from))
        continue
      if (isWaiting && !canSend(cluster, range)) continue
      const choice = chooseShed(cluster, range, from, goal)
      if (typeof choice !== 'string') [best, bestMissBytes] = [choice, missBytes]
      else if (choice === 'enough-under-way') isWaiting = true
    }
    if (best !== undefined || isWaiting) return best
  }
  return undefined
}

export function chooseShed(
  cluster: ProjectedCluster,
  range: ProjectedRange,
  from: ProjectedNode,
  goal: MoveGoal = 'space',
): RuleChoice {
  if (range.rangeId === SYSTEM_RANGE_ID || range.diskBytes === 0) return 'overfull-disk'
  const wait = whyNotMovable(cluster, range)
  if (!allowsSoon(wait)) return wait
  const reasons = cluster.receivers.map((to) => whyNotMovableTo(cluster, range, from, to, goal))
  const targets = cluster.receivers.filter((_, i) => allowsSoon(reasons[i]))
  if (targets.length === 0) return reasons.includes('loses-spread') ? 'loses-spread' : 'overfull-disk'
  const to = wait ?? chooseTarget(cluster, range, from, targets)
  return typeof to === 'string' ? to : { code: 'disk-space', operator: replacement(range, from, to) }
}

/** Brings each node's replicas and data to its target, without reducing any range's diversity. */
export class ReplicaBalancer {
  readonly #cluster: ProjectedCluster
  readonly #balanceTargets: BalanceTargets
  readonly #leaders: LeaderBalancer
  /** The nodes that were below a band when the round began, such as new ones. */
  readonly #lacking: readonly ProjectedNode[]
  /** By the giver, and by the locality of the receiver. */
  readonly #movable = new Map<ProjectedNode, Map<string, readonly ProjectedRange[]>>()

  constructor(cluster: ProjectedCluster, leaders: LeaderBalancer) {
    this.#cluster = cluster
    this.#balanceTargets = cluster.balanceTargets
    this.#leaders = leaders
    this.#lacking = cluster.receivers.filter((node) => this.#isBelow(node))
  }

  /** A node inside its bands starts no move, so noise in the free space cannot undo one. */
  decide(take: (choice: RuleAction) => void): void {
    if (!this.#cluster.receivers.some((node) => this.#balanceTargets.isOutside(node))) return
    for (const node of this.#fullestFirst())
      repeat(() => (this.#isAbove(node) ? this.#moveFrom(node) : undefined), take)
    for (const node of this.#fullestFirst().reverse())
      repeat(() => (this.#isBelow(node) ? this.#moveTo(node) : undefined), take)
  }

  #isAbove(node: ProjectedNode): boolean {
    const { replicas, data } = this.#balanceTargets.of(node)
    return node.replicas > replicas.high || node.diskBytes > data.high
  }

  #isBelow(node: ProjectedNode): boolean {
    const { replicas, data } = this.#balanceTargets.of(node)
    return node.replicas < replicas.low || node.diskBytes < data.low
  }

  #fullestFirst(): ProjectedNode[] {
    const nodes = this.#cluster.receivers.map((node) => ({ node, excess: this.#balanceTargets.excessOf(node) }))
    return nodes.sort((a, b) => b.excess - a.excess || a.node.nodeId - b.node.nodeId).map(({ node }) => node)
  }

  #moveFrom(from: ProjectedNode): RuleAction | undefined {
    return firstOf(this.#fullestFirst().reverse(), (to) => this.#move(from, to))
  }

  #moveTo(to: ProjectedNode): RuleAction | undefined {
    return firstOf(this.#fullestFirst(), (from) => this.#move(from, to))
  }

  /**
   * Picks by hash among the ranges that gain about the most, so that load does not bias the choice.
   */
  #move(from: ProjectedNode, to: ProjectedNode): RuleAction | undefined {
    if (!this.#mayGain(from, to)) return undefined
    const candidates: Candidate[] = []
    const mayBeSmall = isWorthwhile(this.#netGainOf({ diskBytes: 0 }, from, to))
    for (const range of this.#movableBetween(from, to)) {
      if (!mayBeSmall && this.#balanceTargets.isSmall(range)) continue
      const gain = this.#gainOf(range, from, to)
      if (gain !== undefined) candidates.push({ range, gain })
    }
    // A follower moves with less disturbance than a leader.
    const followers = candidates.filter(({ range }) => range.leader !== from)
    const best = pickAmongBest(followers.length > 0 ? followers : candidates, to)
    return best && { code: this.#codeOf(best, from, to), operator: replacement(best.range, from, to) }
  }

  #codeOf({ range, gain }: Candidate, from: ProjectedNode, to: ProjectedNode): ActionCode {
    return this.#balanceTargets.gainForData(range, from, to) > (gain * 2) / 3 ? 'data-size' : 'replica-count'
  }

  /** Rules most pairs of nodes out without a look at their ranges. */
  #mayGain(from: ProjectedNode, to: ProjectedNode): boolean {
    if (from === to || to.receiving.moves >= this.#cluster.state.settings.movesPerNodeMax) return false
    // Filling a new node evens out the others too, so moves between them meanwhile are wasted.
    if (!this.#isBelow(to) && this.#lacking.some((node) => node !== to && node.receiving.moves > 0)) return false
    const [giver, receiver] = [this.#balanceTargets.of(from), this.#balanceTargets.of(to)]
    return (
      from.replicas - giver.replicas.target - (to.replicas - receiver.replicas.target) > 1 ||
      (from.diskBytes - giver.data.target > to.diskBytes - receiver.data.target &&
        (from.diskBytes > giver.data.innerHigh || to.diskBytes < receiver.data.innerLow))
    )
  }

  /**
   * Narrows the search, and is cached for the round. Zones of unequal size keep nodes outside
   * their bands for good, and every round then asks for most pairs of nodes.
   */
  #movableBetween(from: ProjectedNode, to: ProjectedNode): readonly ProjectedRange[] {
    const cluster = this.#cluster
    const byLocality = this.#movable.getOrInsertComputed(from, () => new Map())
    return byLocality.getOrInsertComputed(JSON.stringify(cluster.state.nodes[to.at]!.locality), () =>
      from.held.filter(
        (range) =>
          canSend(cluster, range) && cluster.diversityGain(range, from, to) >= 0 && range.voters.includes(from),
      ),
    )
  }

  #netGainOf(range: SizedRange, from: ProjectedNode, to: ProjectedNode): number {
    return this.#balanceTargets.gainOfMove(range, from, to) - this.#balanceTargets.priceOfMove(range, from, to)
  }

  /** Returns undefined unless the replica can move, and that pays. */
  #gainOf(range: ProjectedRange, from: ProjectedNode, to: ProjectedNode): number | undefined {
    const cluster = this.#cluster
    if (whyNotMovable(cluster, range) ?? whyNotMovableTo(cluster, range, from, to)) return undefined
    const gain = this.#netGainOf(range, from, to)
    if (!isWorthwhile(gain)) return undefined
    if (range.leader === from && !this.#mayMoveLeader(range, from, to)) return undefined
    return this.#leaders.mayMoveReplica(range, from, to, gain) ? gain : undefined
  }

  /**
   * Leaderships follow the load, which knows nothing of data. So a node may lead all of its large
   * ranges. In the preferred locality, it may lead all of its ranges.
   */
  #mayMoveLeader(range: ProjectedRange, from: ProjectedNode, to: ProjectedNode): boolean {
    if (range.voters.length === 1) return from.machine !== to.machine || !this.#staysWithOracle(range, from)
    if (hasNoTransferTarget(range)) return range.rangeId !== SYSTEM_RANGE_ID
    const hasTooMuch = from.diskBytes > this.#balanceTargets.of(from).data.high
    return range.rangeId !== SYSTEM_RANGE_ID && hasTooMuch && this.#balanceTargets.gainForData(range, from, to) > 0
  }

  /** Moving the oracle delays all writes. A range beside it gets timestamps without a hop. */
  #staysWithOracle(range: ProjectedRange, node: ProjectedNode): boolean {
    const system = this.#cluster.range(SYSTEM_RANGE_ID)
    return system?.leader === node && (range === system || node.replicas === 2)
  }
}

function pickAmongBest(candidates: readonly Candidate[], to: ProjectedNode): Candidate | undefined {
  const hashOf = ({ range }: Candidate): number => tieBreak(range.rangeId, to.nodeId)
  const most = candidates.reduce((largest, one) => Math.max(largest, one.gain), 0)
  let best: Candidate | undefined
  for (const one of candidates) {
    if (one.gain >= most / 2 && (best === undefined || hashOf(one) < hashOf(best))) best = one
  }
  return best
}

/** Takes each action, until `next` returns undefined. */
function repeat(next: () => RuleAction | undefined, take: (choice: RuleAction) => void): void {
  for (let choice = next(); choice !== undefined; choice = next()) take(choice)
}

function firstOf<T>(nodes: readonly ProjectedNode[], find: (node: ProjectedNode) => T | undefined): T | undefined {
  for (const node of nodes) {
    const found = find(node)
    if (found !== undefined) return found
  }
  return undefined
}
