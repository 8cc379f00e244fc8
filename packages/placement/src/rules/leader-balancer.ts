import { countWhile } from '@cordillera/base'
import { SYSTEM_RANGE_ID } from '@cordillera/ranges'
import {
  canTakeOver,
  canTransfer,
  replaceableVoters,
  replacement,
  transfer,
  whyNotMovable,
  whyNotMovableTo,
  wouldDecline,
} from './candidates.js'
import type { RuleAction } from './operator.js'
import {
  leadershipUsage,
  type ProjectedCluster,
  type ProjectedNode,
  type ProjectedRange,
  usageWith,
} from './projected-cluster.js'
import { addUsage, loadOf, NO_USAGE, type Usage } from './resources.js'
import {
  costOf,
  costOfUsage,
  countBand,
  isOutside,
  isWorthwhile,
  type LoadBand,
  loadBand,
  movableLoad,
  shiftBand,
  type ToleranceBand,
} from './tolerance-band.js'

/**
 * Balances the load while some node has a bottleneck, and the leader counts at all times. Load
 * comes first: a move for load may make the counts less even, but a transfer for the counts never
 * does that to the load. So the two cannot undo each other; see decision 0004. The rules that move
 * replicas ask this class what a move does to the load.
 *
 * Leaderships move only among the nodes that `leadersIn` prefers, but followers load all nodes.
 *
 * This class never transfers the system range's leader. It runs these rules, and its successor
 * would have to rebuild the cluster state and might then move it back.
 */
export class LeaderBalancer {
  readonly #cluster: ProjectedCluster
  /** By the index of the node. */
  readonly #counts: readonly ToleranceBand[]
  readonly #loads: LoadBand<ProjectedRange>
  /** For the nodes that may not lead. Its target is lower if they cannot take an even share. */
  readonly #followerLoads: ToleranceBand
  /** A receiver must end this far below the giver's old load, so noise cannot undo the move. */
  readonly #marginPerSec: number
  /** False while nothing is full, or the load may pass. A move would then relieve nothing. */
  readonly #movesLoad: boolean

  constructor(cluster: ProjectedCluster) {
    this.#cluster = cluster
    const { nodes, leading, trusted, trustedSize, ranges, bottlenecks, state, areLeadersCrowded } = cluster
    const { balanceTolerance, balanceLoadMinPerSec, rangeSplitEagerly, isLoadNew } = state.settings
    const led = ranges.filter(({ leader }) => leader?.mayLead === true)
    this.#counts = nodes.map(({ size }) =>
      countBand((size * led.length) / Math.max(1, leading.length), balanceTolerance),
    )
    const served = ranges.filter(({ leader }) => leader?.isTrusted === true)
    const sizes = (areLeadersCrowded ? leading : trusted).map(({ size }) => size).sort((a, b) => b - a)
    this.#loads = loadBand(served, sizes, balanceTolerance, balanceLoadMinPerSec, !areLeadersCrowded)
    this.#followerLoads = areLeadersCrowded
      ? shiftBand(this.#loads, followersLoad(served) / (trustedSize - leading.length))
      : this.#loads
    this.#marginPerSec = (this.#loads.innerHigh - this.#loads.innerLow) / 2
    this.#movesLoad = (bottlenecks.length > 0 && !isLoadNew) || rangeSplitEagerly
  }

  /** Tries single transfers, then exchanges. Moves replicas only once no transfer is running. */
  decide(take: (choice: RuleAction) => void, mayMoveReplicas: boolean): void {
    const { leading } = this.#cluster
    if (leading.some((node) => this.#hasUnevenLoad(node))) {
      for (const node of this.#worstFirst('load')) this.#transferFor('load', node, take)
      for (const node of this.#worstFirst('load')) this.#exchangeFor(node, take)
    }
    if (leading.some(({ at, leaders }) => isOutside(this.#counts[at]!, leaders))) {
      for (const node of this.#worstFirst('leader-count')) this.#transferFor('leader-count', node, take)
    }
    if (!mayMoveReplicas || leading.some(({ transfersFrom }) => transfersFrom > 0)) return
    for (const node of this.#worstFirst('load')) {
      if (!this.isOverloaded(node)) continue
      const choice = this.#bestMoveFrom(node)
      if (choice !== undefined) take(choice)
    }
  }

  isOutside(node: ProjectedNode): boolean {
    return isOutside(this.#counts[node.at]!, node.leaders) || this.#hasUnevenLoad(node)
  }

  #hasUnevenLoad(node: ProjectedNode): boolean {
    return this.#movesLoad && isOutside(this.#loads, this.#loadOf(node))
  }

  isOverloaded(node: ProjectedNode): boolean {
    return this.#movesLoad && this.#loadOf(node) > this.#bandOf(node).high
  }

  #bandOf({ mayLead, isTrusted }: ProjectedNode): ToleranceBand {
    return isTrusted && !mayLead ? this.#followerLoads : this.#loads
  }

  /**
   * A snapshot costs more than a transfer, so it needs twice the margin. Measurements of a large
   * range are off by more, so it needs more still.
   */
  isWorthSnapshot(usage: Usage, from: ProjectedNode, to: ProjectedNode): boolean {
    const { load, difference } = judgeShift(usage, from, to)
    return load >= this.#marginPerSec / 2 && difference >= 2 * this.#marginPerSec + load * NOISE
  }

  /** The cost saved by moving this usage. A hot range counts in full, so nothing joins it. */
  gainOfShift(usage: Usage, from: ProjectedNode, to: ProjectedNode): number {
    return this.#saved(from, usage, -1) + this.#saved(to, usage, 1)
  }

  #saved(node: ProjectedNode, change: Usage, sign: 1 | -1): number {
    return LOAD_WEIGHT * (this.#costAt(node, node.usage) - this.#costAt(node, usageWith(node, change, sign)))
  }

  /** A node of twice the size costs as much as two, so the sum is least when all loads are equal. */
  #costAt(node: ProjectedNode, usage: Usage): number {
    return node.size * costOfUsage(this.#bandOf(node), usage)
  }

  isHot(range: ProjectedRange): boolean {
    return this.#loads.hotRanges.has(range)
  }

  /** A node's cost is 0 within the inner band. */
  #costOf(goal: Goal, node: ProjectedNode): number {
    return goal === 'load' ? costOf(this.#loads, this.#loadOf(node)) : costOf(this.#counts[node.at]!, node.leaders)
  }

  #worstFirst(goal: Goal): ProjectedNode[] {
    const costs = this.#cluster.leading.map((node) => ({ node, cost: this.#costOf(goal, node) }))
    return costs.sort((a, b) => b.cost - a.cost || a.node.nodeId - b.node.nodeId).map(({ node }) => node)
  }

  /** True above half of a node's even share. */
  #isLarge({ load }: ProjectedRange): boolean {
    return load > Math.max(this.#loads.target / 2, this.#cluster.state.settings.balanceLoadMinPerSec)
  }

  /**
   * The node's load, as far as moves can even it out. A hot range may exceed an even share even on
   * the largest node. No move helps with that excess, so it is left out.
   */
  #loadOf(node: ProjectedNode): number {
    return movableLoad(this.#loads, node.load, this.#hotLoadOf(node) / (this.#cluster.sizes[0] ?? 1))
  }

  #hotLoadOf(node: ProjectedNode): number {
    let largest = 0
    for (const { leader, load } of this.#loads.hotRanges) if (leader === node) largest = Math.max(largest, load)
    return largest
  }

  /** Transfers to and from the node, best first, until it is in the inner band. */
  #transferFor(goal: Goal, node: ProjectedNode, take: (action: RuleAction) => void): void {
    if (this.#costOf(goal, node) === 0) return
    // A large range goes to another machine if it can, because that adds processors.
    const rank = ({ range, from, to }: Transfer) => Number(this.#isLarge(range) && this.#cluster.shareHost(from, to))
    const transfers = this.#transfersOf(goal, node).sort((a, b) => rank(a) - rank(b) || b.gain - a.gain)
    for (const { range, from, to } of transfers) {
      if (this.#costOf(goal, node) === 0) return
      if (range.status !== 'free' || !canTransfer(this.#cluster, from, to)) continue
      // Earlier transfers have changed the balance.
      if (this.#gainOf(goal, range, from, to) > 0) take({ code: goal, operator: transfer(range, from, to) })
    }
  }

  /** Swaps two leaderships. With few ranges per node, any single transfer would overshoot. */
  #exchangeFor(node: ProjectedNode, take: (action: RuleAction) => void): void {
    if (this.#costOf('load', node) === 0) return
    let best: (Exchange & { readonly other: ProjectedNode }) | undefined
    const held = node.held.filter((range) => this.#mayExchange(range))
    for (const other of this.#cluster.leading) {
      if (other === node || !this.#canExchange(node, other)) continue
      const exchange = this.#bestExchange(node, other, held)
      if (exchange !== undefined && exchange.gain > (best?.gain ?? 0)) best = { ...exchange, other }
    }
    if (best === undefined) return
    const { given, taken, other } = best
    const [away, back] = [transfer(given, node, other), transfer(taken, other, node)]
    const isBusier = node.load > other.load
    take({ code: 'load', operator: isBusier ? away : back })
    take({ code: 'exchange', operator: isBusier ? back : away })
  }

  /**
   * The gain peaks at one difference in load, so each range only needs to try the two partners
   * closest to it. Trying all pairs would take seconds with thousands of ranges.
   */
  #bestExchange(node: ProjectedNode, other: ProjectedNode, held: readonly ProjectedRange[]): Exchange | undefined {
    const takeable = held.filter((range) => range.leader === other && canTakeOver(range, node))
    if (takeable.length === 0) return undefined
    takeable.sort((a, b) => leadershipLoad(a) - leadershipLoad(b))
    const apart = node.load - other.load
    // Even out the two loads, or shift less if the margin requires it.
    const evening = Math.abs(apart) / (1 / node.size + 1 / other.size)
    const most = (Math.abs(apart) - this.#marginPerSec) * (apart > 0 ? other : node).size
    const wanted = Math.sign(apart) * Math.min(evening, most)
    let best: Exchange | undefined
    for (const given of held) {
      if (given.leader !== node || !canTakeOver(given, other)) continue
      const above = countWhile(takeable, (range) => leadershipLoad(range) < leadershipLoad(given) - wanted)
      for (const taken of takeable.slice(Math.max(0, above - 1), above + 1)) {
        const gain = this.#gainOfExchange(node, other, addUsage(leadershipUsage(given), leadershipUsage(taken), -1))
        if (gain > (best?.gain ?? 0)) best = { given, taken, gain }
      }
    }
    return best
  }

  /** The noise in the loads of two large ranges would swap them back and forth. */
  #mayExchange(range: ProjectedRange): boolean {
    const isAlone = range.partner === undefined && range.rangeId !== SYSTEM_RANGE_ID
    return range.status === 'free' && isAlone && !this.#isLarge(range)
  }

  #canExchange(a: ProjectedNode, b: ProjectedNode): boolean {
    return canTransfer(this.#cluster, a, b) && canTransfer(this.#cluster, b, a)
  }

  /** Returns 0 unless the exchange halves the cost and keeps the margin. */
  #gainOfExchange(node: ProjectedNode, other: ProjectedNode, shifted: Usage): number {
    const [usage, otherUsage] = [usageWith(node, shifted, -1), usageWith(other, shifted)]
    const [giver, given, received] = node.load > other.load ? [node, usage, otherUsage] : [other, otherUsage, usage]
    const relief = giver.load - loadOf(given)
    if (giver.load - loadOf(received) < this.#marginPerSec || relief < this.#marginPerSec / 2) return 0
    const before = this.#costAt(node, node.usage) + this.#costAt(other, other.usage)
    const after = this.#costAt(node, usage) + this.#costAt(other, otherUsage)
    return after * 2 < before ? before - after : 0
  }

  #transfersOf(goal: Goal, node: ProjectedNode): Transfer[] {
    const transfers: Transfer[] = []
    for (const range of node.held) {
      const from = range.leader
      if (range.status !== 'free' || from === undefined || !from.mayLead || !range.voters.includes(node)) continue
      for (const to of range.voters) {
        if (from !== node && to !== node) continue
        if (!to.mayLead || !canTransfer(this.#cluster, from, to) || !canTakeOver(range, to)) continue
        if (range.partner !== undefined && !range.partner.members.includes(to)) continue
        const gain = this.#gainOf(goal, range, from, to)
        if (gain > 0) transfers.push({ range, from, to, gain })
      }
    }
    return transfers
  }

  /** The cost that a transfer saves, or 0 if it is not worthwhile. */
  #gainOf(goal: Goal, range: ProjectedRange, from: ProjectedNode, to: ProjectedNode): number {
    if (range.rangeId === SYSTEM_RANGE_ID) return 0
    const shifted = leadershipUsage(range)
    const forLoad = this.gainOfShift(shifted, from, to)
    const saved = ({ at, leaders }: ProjectedNode, change: number): number =>
      costOf(this.#counts[at]!, leaders) - costOf(this.#counts[at]!, leaders + change)
    const forCounts = saved(from, -1) + saved(to, 1)
    if (goal === 'leader-count') return isWorthwhile(forCounts) && forLoad >= 0 ? forCounts + forLoad : 0
    const { load, difference } = judgeShift(shifted, from, to)
    if (!isWorthwhile(forLoad) || difference < this.#marginPerSec + load * NOISE) return 0
    // A slight relief is not worth uneven counts, except that a hot range needs its node for itself.
    if (this.#hotLoadOf(from) > 0) return forLoad
    return isWorthwhile(forLoad, forCounts) ? forLoad + forCounts : 0
  }

  /**
   * True if a replica move that saves `gain` towards the targets still pays with the load that it
   * moves.
   */
  mayMoveReplica(range: ProjectedRange, from: ProjectedNode, to: ProjectedNode, gain: number): boolean {
    // The range may split as soon as the new node may lead, and then only a part is copied.
    if (!to.isTrusted && this.#isLarge(range)) return false
    if (range.leader !== from) return isWorthwhile(gain, this.gainOfShift(range.asFollower, from, to))
    // While `to` may not lead, the leader's replica stays on its machine. Machines often join
    // together, and as soon as one more machine had joined, the range would be copied back.
    if (!to.mayLead) return from.machine === to.machine
    return isWorthwhile(gain, this.gainOfShift(range.asLeader, from, to))
  }

  /** Sheds load to a node without a replica, which replaces a follower and then leads. */
  #bestMoveFrom(node: ProjectedNode): RuleAction | undefined {
    let best: { range: ProjectedRange; follower: ProjectedNode; to: ProjectedNode; total: number } | undefined
    const { leading, balanceTargets } = this.#cluster
    const targets = leading.filter((to) => this.#loadOf(to) <= this.#loads.target)
    const loadMin = (Math.min(node.size, ...targets.map(({ size }) => size)) * this.#marginPerSec) / 2
    for (const range of node.held) {
      if (range.leader !== node || range.load < loadMin || range.rangeId === SYSTEM_RANGE_ID) continue
      if (whyNotMovable(this.#cluster, range) !== undefined) continue
      for (const to of targets) {
        if (range.members.includes(to)) continue
        if (!this.isWorthSnapshot(range.asLeader, node, to)) continue
        const follower = this.#followerToReplace(range, to)
        if (follower === undefined || wouldDecline(range, to, follower)) continue
        const forLoad = this.#gainOfNewLeader(range, follower, to)
        const forTargets = balanceTargets.gainOfMove(range, follower, to)
        const total = forLoad + forTargets
        if (forLoad > 0 && isWorthwhile(forLoad, forTargets) && (best === undefined || total > best.total))
          best = { range, follower, to, total }
      }
    }
    return best && { code: 'load', operator: replacement(best.range, best.follower, best.to, true) }
  }

  /** The cost saved if a replica on `to` replaces the one on `replaced`, and then leads. */
  #gainOfNewLeader(range: ProjectedRange, replaced: ProjectedNode, to: ProjectedNode): number {
    const { leader, asLeader, asFollower } = range
    if (replaced === leader) return this.gainOfShift(asLeader, leader, to)
    const leadership = leadershipUsage(range)
    return this.#saved(leader!, leadership, -1) + this.#saved(replaced, asFollower, -1) + this.#saved(to, asLeader, 1)
  }

  /**
   * The follower on the fullest node that can go without losing diversity, or a leader that cannot
   * hand over.
   */
  #followerToReplace(range: ProjectedRange, to: ProjectedNode): ProjectedNode | undefined {
    let best: ProjectedNode | undefined
    for (const follower of replaceableVoters(range)) {
      if (whyNotMovableTo(this.#cluster, range, follower, to) !== undefined) continue
      if (best === undefined || follower.replicas / follower.size > best.replicas / best.size) best = follower
    }
    return best
  }
}

/**
 * `load` is what the usage amounts to on the smaller of the two nodes. `difference` is the giver's
 * load before the move minus the receiver's load after it.
 */
function judgeShift(usage: Usage, from: ProjectedNode, to: ProjectedNode): { load: number; difference: number } {
  return { load: loadOf(usage) / Math.min(from.size, to.size), difference: from.load - loadOf(usageWith(to, usage)) }
}

function followersLoad(ranges: readonly ProjectedRange[]): number {
  return loadOf(
    ranges.reduce((sum, { asFollower, members }) => addUsage(sum, asFollower, members.length - 1), NO_USAGE),
  )
}

function leadershipLoad(range: ProjectedRange): number {
  return loadOf(leadershipUsage(range))
}

/** The weight of the load's cost, against the costs of replica counts and data. */
const LOAD_WEIGHT = 4
/** How far the measured load of a range may be off, as a fraction. */
const NOISE = 1 / 8

/** The figure that a transfer evens out. */
type Goal = 'load' | 'leader-count'

interface Transfer {
  readonly range: ProjectedRange
  readonly from: ProjectedNode
  readonly to: ProjectedNode
  readonly gain: number
}

interface Exchange {
  readonly given: ProjectedRange
  readonly taken: ProjectedRange
  readonly gain: number
}
