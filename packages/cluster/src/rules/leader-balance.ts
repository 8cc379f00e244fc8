import { countWhile } from '@cordillera/base'
import { SYSTEM_RANGE_ID } from '@cordillera/ranges'
import {
  type Band,
  costOf,
  costOfUsage,
  countBand,
  isOutside,
  isOutsideInner,
  isWorthwhile,
  type LoadBand,
  loadBand,
  movableLoad,
} from './bands.js'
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
import type { Action, ActionCode } from './operator.js'
import { leadershipUsage, type ProjectedNode, type ProjectedRange, type Projection } from './projection.js'
import { addUsage, loadOf, type Usage } from './resources.js'

/**
 * Balances leader counts and load together, by one sum of costs. See decision 0004. The rules that
 * move replicas ask this class what a move does to the load.
 *
 * The system range's leader is never transferred. It runs these rules, and its successor would have
 * to rebuild the picture and might then move it back.
 */
export class LeaderBalance {
  readonly #cluster: Projection
  readonly #counts: Band
  readonly #loads: LoadBand<ProjectedRange>
  /** A receiver must end this far below the giver's old load, so noise cannot undo the move. */
  readonly #marginPerSec: number
  /** The ranges that are hot, or that noise may show as hot in the next round. */
  readonly #nearlyHot: readonly ProjectedRange[]

  constructor(cluster: Projection) {
    this.#cluster = cluster
    const { leading, ranges, picture } = cluster
    const { balanceTolerance, balanceLoadMinPerSec } = picture.settings
    const led = ranges.filter(({ leader }) => leader?.mayLead === true)
    this.#counts = countBand(led.length / Math.max(1, leading.length), balanceTolerance)
    this.#loads = loadBand(led, leading.length, balanceTolerance, balanceLoadMinPerSec)
    this.#marginPerSec = (this.#loads.innerHigh - this.#loads.innerLow) / 2
    this.#nearlyHot = led.filter(({ load }) => load * (1 + NOISE) > this.#loads.unit)
  }

  /** Tries single transfers, then exchanges. Moves replicas only once no transfer is running. */
  decide(take: (choice: Action) => void, mayMoveReplicas: boolean): void {
    const { leading } = this.#cluster
    if (!leading.some((node) => this.isOutside(node))) return
    const isLoadUneven = leading.some((node) => isOutside(this.#loads, this.#loadOf(node)))
    for (const node of this.#worstFirst()) if (this.#isOutsideInner(node)) this.#transferFor(node, take)
    for (const node of isLoadUneven ? this.#worstFirst() : []) this.#exchangeFor(node, take)
    if (!mayMoveReplicas || leading.some(({ transfersFrom }) => transfersFrom > 0)) return
    for (const node of this.#worstFirst()) {
      if (!this.isOverloaded(node)) continue
      const choice = this.#bestMoveFrom(node)
      if (choice !== undefined) take(choice)
    }
  }

  isOutside(node: ProjectedNode): boolean {
    return isOutside(this.#countsOf(node), node.leaders) || isOutside(this.#loads, this.#loadOf(node))
  }

  isOverloaded(node: ProjectedNode): boolean {
    return this.#loadOf(node) > this.#loads.high
  }

  /**
   * A snapshot costs more than a transfer, so it needs twice the margin. Measurements of a large
   * range are off by more, so it needs more still. `difference` is as in {@link Gain}.
   */
  isWorthSnapshot(load: number, difference: number): boolean {
    return load >= this.#marginPerSec / 2 && difference >= 2 * this.#marginPerSec + load * NOISE
  }

  /** The cost saved by moving this usage. A hot range counts in full, so nothing joins it. */
  gainOfShift(taken: Usage, from: ProjectedNode, to: ProjectedNode, added = taken): number {
    const after = this.#costOfBoth(addUsage(from.usage, taken, -1), addUsage(to.usage, added))
    return LOAD_WEIGHT * (this.#costOfBoth(from.usage, to.usage) - after)
  }

  #costOfBoth(one: Usage, other: Usage): number {
    return costOfUsage(this.#loads, one) + costOfUsage(this.#loads, other)
  }

  isHot(range: ProjectedRange): boolean {
    return this.#loads.hotRanges.has(range)
  }

  #isOutsideInner(node: ProjectedNode): boolean {
    return isOutsideInner(this.#countsOf(node), node.leaders) || isOutsideInner(this.#loads, this.#loadOf(node))
  }

  #worstFirst(): ProjectedNode[] {
    const costs = this.#cluster.leading.map((node) => ({ node, cost: this.#cost(node) }))
    return costs.sort((a, b) => b.cost - a.cost || a.node.nodeId - b.node.nodeId).map(({ node }) => node)
  }

  #cost(node: ProjectedNode): number {
    return costOf(this.#countsOf(node), node.leaders) + LOAD_WEIGHT * costOf(this.#loads, this.#loadOf(node))
  }

  /** True above half of a node's even share. */
  #isLarge({ load }: ProjectedRange): boolean {
    return load > Math.max(this.#loads.target / 2, this.#cluster.picture.settings.balanceLoadMinPerSec)
  }

  #loadOf(node: ProjectedNode): number {
    return movableLoad(this.#loads, node.load, this.#hotLoadOf(node))
  }

  /** A node that leads a hot range needs no other leaderships. */
  #countsOf(node: ProjectedNode, leadsHotRange = this.#hotLoadOf(node) > 0): Band {
    return leadsHotRange ? { ...this.#counts, low: 0, innerLow: 0 } : this.#counts
  }

  #hotLoadOf(node: ProjectedNode): number {
    let largest = 0
    for (const { leader, load } of this.#loads.hotRanges) if (leader === node) largest = Math.max(largest, load)
    return largest
  }

  /** A receiver with a nearly hot range gains nothing. It would shed the leadership once that is hot. */
  #gainOfCount(from: ProjectedNode, to: ProjectedNode): number {
    const saved = ({ leaders }: ProjectedNode, band: Band, change: number): number =>
      costOf(band, leaders) - costOf(band, leaders + change)
    const isFull = this.#nearlyHot.some(({ leader }) => leader === to)
    return saved(from, this.#countsOf(from), -1) + saved(to, this.#countsOf(to, isFull), 1)
  }

  /** Transfers to and from the node, best first, until it is in the inner band. */
  #transferFor(node: ProjectedNode, take: (action: Action) => void): void {
    // A large range goes to another machine if it can, because that adds processors.
    const rank = ({ range, from, to }: Transfer) => Number(this.#isLarge(range) && this.#cluster.shareHost(from, to))
    const transfers = this.#transfersOf(node).sort((a, b) => rank(a) - rank(b) || b.total - a.total)
    for (const { range, from, to } of transfers) {
      if (!this.#isOutsideInner(node)) return
      if (range.state !== 'free' || !canTransfer(this.#cluster, from, to)) continue
      // Earlier transfers have changed the balance.
      const gain = this.#gainOf(range, from, to)
      if (gain === undefined) continue
      take({ code: gain.code, operator: transfer(range, from, to) })
    }
  }

  /** Swaps two leaderships. With few ranges per node, any single transfer would overshoot. */
  #exchangeFor(node: ProjectedNode, take: (action: Action) => void): void {
    if (!isOutsideInner(this.#loads, this.#loadOf(node))) return
    let best: (Exchange & { readonly other: ProjectedNode }) | undefined
    const held = node.held.filter((range) => this.#mayExchange(range))
    for (const other of this.#cluster.leading) {
      if (other === node || !this.#canExchange(node, other)) continue
      const exchange = this.#bestExchange(node, other, held)
      if (exchange !== undefined && exchange.gain > (best?.gain ?? 0)) best = { ...exchange, other }
    }
    if (best === undefined) return
    const { given, taken, other } = best
    const transfers = [transfer(given, node, other), transfer(taken, other, node)]
    for (const operator of leadershipLoad(given) > leadershipLoad(taken) ? transfers : transfers.reverse()) {
      take({ code: 'load', operator })
    }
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
    // Close half the gap, or less if the margin requires it.
    const wanted = Math.sign(apart) * Math.min(Math.abs(apart) / 2, Math.abs(apart) - this.#marginPerSec)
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
    return range.state === 'free' && isAlone && !this.#isLarge(range)
  }

  #canExchange(a: ProjectedNode, b: ProjectedNode): boolean {
    return canTransfer(this.#cluster, a, b) && canTransfer(this.#cluster, b, a)
  }

  /** Returns 0 unless the exchange halves the cost and keeps the margin. */
  #gainOfExchange(node: ProjectedNode, other: ProjectedNode, shifted: Usage): number {
    const [usage, otherUsage] = [addUsage(node.usage, shifted, -1), addUsage(other.usage, shifted)]
    const [giver, given, received] = node.load > other.load ? [node, usage, otherUsage] : [other, otherUsage, usage]
    const relief = giver.load - loadOf(given)
    if (giver.load - loadOf(received) < this.#marginPerSec || relief < this.#marginPerSec / 2) return 0
    const before = this.#costOfBoth(node.usage, other.usage)
    const after = this.#costOfBoth(usage, otherUsage)
    return after * 2 < before ? before - after : 0
  }

  #transfersOf(node: ProjectedNode): Transfer[] {
    const transfers: Transfer[] = []
    for (const range of node.held) {
      const from = range.leader
      if (range.state !== 'free' || from === undefined || !from.mayLead || !range.voters.includes(node)) continue
      for (const to of range.voters) {
        if (from !== node && to !== node) continue
        if (!to.mayLead || !canTransfer(this.#cluster, from, to) || !canTakeOver(range, to)) continue
        if (range.partner !== undefined && !range.partner.members.includes(to)) continue
        const gain = this.#gainOf(range, from, to)
        if (gain !== undefined) transfers.push({ range, from, to, total: gain.total })
      }
    }
    return transfers
  }

  /** Returns undefined if moving the leadership is not worthwhile. */
  #gainOf(range: ProjectedRange, from: ProjectedNode, to: ProjectedNode): Gain | undefined {
    if (range.rangeId === SYSTEM_RANGE_ID) return undefined
    const counts = this.#gainOfCount(from, to)
    // A sole voter leaves nothing behind.
    const taken = range.voters.length === 1 ? range.asLeader : leadershipUsage(range)
    const added = range.members.includes(to) ? taken : range.asLeader
    const loads = this.gainOfShift(taken, from, to, added)
    if (!isWorthwhile(counts, loads)) return undefined
    const load = loadOf(taken)
    const loadAfter = loadOf(addUsage(to.usage, added))
    const difference = from.load - loadAfter
    const isForLoad = loads > 0 && difference >= this.#marginPerSec + load * NOISE
    // Even counts are not worth overloading a node. That would undo a split for load.
    const overloads = loads < 0 && load >= this.#marginPerSec && loadAfter > this.#loads.high
    const isForCount = !overloads && counts > 0 && from.leaders - to.leaders >= 2
    if (!isForLoad && !isForCount) return undefined
    return { total: counts + loads, difference, code: isForLoad && loads >= counts ? 'load' : 'leader-count' }
  }

  /**
   * True if a replica move that evens out shares by `gain` still pays with the load that it moves.
   */
  mayMoveReplica(range: ProjectedRange, from: ProjectedNode, to: ProjectedNode, gain: number): boolean {
    // The range may split as soon as the new node may lead, and then only a part is copied.
    if (!to.mayLead && this.#isLarge(range)) return false
    if (range.leader !== from) return isWorthwhile(gain, this.gainOfShift(range.asFollower, from, to))
    // Machines often join together. With one more, the range would be copied back to `from`.
    if (!to.mayLead) return from.machine === to.machine
    return isWorthwhile(gain, this.#gainOfCount(from, to), this.gainOfShift(range.asLeader, from, to))
  }

  /** Sheds load to a node without a replica, which replaces a follower and then leads. */
  #bestMoveFrom(node: ProjectedNode): Action | undefined {
    let best: { range: ProjectedRange; follower: ProjectedNode; to: ProjectedNode; total: number } | undefined
    const { leading, shares } = this.#cluster
    const targets = leading.filter((to) => this.#loadOf(to) <= this.#loads.target)
    for (const range of node.held) {
      if (range.leader !== node || range.load < this.#marginPerSec / 2) continue
      if (whyNotMovable(this.#cluster, range) !== undefined) continue
      for (const to of targets) {
        if (range.members.includes(to)) continue
        const gain = this.#gainOf(range, node, to)
        if (gain?.code !== 'load' || !this.isWorthSnapshot(range.load, gain.difference)) continue
        const follower = this.#followerToReplace(range, to)
        if (follower === undefined || wouldDecline(range, to, follower)) continue
        const forShares = shares.gainOfMove(range, follower, to)
        const total = gain.total + forShares
        if (isWorthwhile(gain.total, forShares) && (best === undefined || total > best.total))
          best = { range, follower, to, total }
      }
    }
    return best && { code: 'load', operator: replacement(best.range, best.follower, best.to, true) }
  }

  /** The follower on the fullest node that can go without losing diversity, or the only voter. */
  #followerToReplace(range: ProjectedRange, to: ProjectedNode): ProjectedNode | undefined {
    let best: ProjectedNode | undefined
    for (const follower of replaceableVoters(range)) {
      if (whyNotMovableTo(this.#cluster, range, follower, to) !== undefined) continue
      if (best === undefined || follower.replicas > best.replicas) best = follower
    }
    return best
  }
}

function leadershipLoad(range: ProjectedRange): number {
  return loadOf(leadershipUsage(range))
}

/** Load weighs more than leader counts, which only predict future load. */
const LOAD_WEIGHT = 4
/** How far the measured load of a range may be off, as a share. */
const NOISE = 1 / 8

interface Transfer {
  readonly range: ProjectedRange
  readonly from: ProjectedNode
  readonly to: ProjectedNode
  readonly total: number
}

interface Exchange {
  readonly given: ProjectedRange
  readonly taken: ProjectedRange
  readonly gain: number
}

interface Gain {
  readonly total: number
  /** The giver's load before the move minus the receiver's load after it. */
  readonly difference: number
  readonly code: ActionCode
}
