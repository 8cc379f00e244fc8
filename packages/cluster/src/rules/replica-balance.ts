import { SYSTEM_RANGE_ID } from '@cordillera/ranges'
import { type Band, gainOfMove, isOutside, isOutsideInner, isWorthwhile, replicaBand } from './bands.js'
import { canReceive, canSend, chooseTarget, mayHold, replacement, tieBreak, whyBlocked } from './candidates.js'
import type { LeaderBalance } from './leader-balance.js'
import type { Action, Choice } from './operator.js'
import type { ProjectedNode, ProjectedRange, Projection } from './projection.js'

/** Moves a replica off an overfull disk, to one with much more room. */
export function chooseShed(cluster: Projection, range: ProjectedRange): Choice {
  const { rangeId, picture, voters } = range
  if (rangeId === SYSTEM_RANGE_ID || picture.bytes === 0 || range.partner !== undefined) return 'no-better-node'
  for (const from of voters) {
    if (!cluster.disks.isOverfull(from) || whyBlocked(range) !== undefined || !canSend(cluster, range)) continue
    const roomier = cluster.receivers.filter((to) => cluster.disks.relieves(from, to, picture.bytes))
    const to = chooseTarget(cluster, range, from, roomier)
    if (typeof to === 'string' || cluster.diversityGain(range, from, to) < 0) continue
    if (voters.every(({ isUp }) => isUp)) return { code: 'disk-space', operator: replacement(range, from, to) }
  }
  return 'no-better-node'
}

/** Evens out replica counts by moving followers, without reducing any range's diversity. */
export class ReplicaBalance {
  readonly #cluster: Projection
  readonly #leaders: LeaderBalance
  readonly #band: Band
  /** The nodes that were below the outer band when the round began, such as new ones. */
  readonly #lacking: readonly ProjectedNode[]
  readonly #movable = new Map<ProjectedNode, readonly ProjectedRange[]>()

  constructor(cluster: Projection, leaders: LeaderBalance) {
    this.#cluster = cluster
    this.#leaders = leaders
    this.#band = replicaBand(cluster)
    this.#lacking = cluster.receivers.filter(({ replicas }) => replicas < this.#band.low)
  }

  isOutside(node: ProjectedNode): boolean {
    if (!node.receives) return false
    return this.#cluster.disks.isTight(node) ? node.replicas > this.#band.high : isOutside(this.#band, node.replicas)
  }

  decide(take: (choice: Action) => void): void {
    if (!this.#cluster.receivers.some((node) => this.isOutside(node))) return
    const fullestFirst = this.#byReplicas(-1)
    for (const node of fullestFirst) {
      if (node.replicas <= this.#band.innerHigh) break
      this.#even(node, () => this.#moveFrom(node), take)
    }
    for (const node of fullestFirst.reverse()) {
      if (node.replicas >= this.#band.innerLow) break
      this.#even(node, () => this.#moveTo(node), take)
    }
  }

  #even(node: ProjectedNode, next: () => Action | undefined, take: (choice: Action) => void): void {
    while (isOutsideInner(this.#band, node.replicas)) {
      const choice = next()
      if (choice === undefined) return
      take(choice)
    }
  }

  #moveFrom(from: ProjectedNode): Action | undefined {
    const movable = this.#movableFrom(from)
    return firstOf(movable.length === 0 ? [] : this.#byReplicas(1), (to) => this.#move(movable, from, to))
  }

  #moveTo(to: ProjectedNode): Action | undefined {
    return firstOf(this.#byReplicas(-1), (from) =>
      this.#gains(from, to) ? this.#move(this.#movableFrom(from), from, to) : undefined,
    )
  }

  #byReplicas(sign: 1 | -1): ProjectedNode[] {
    return [...this.#cluster.receivers].sort((a, b) => sign * (a.replicas - b.replicas) || a.nodeId - b.nodeId)
  }

  /** Picks a range by hash, so that the choice is not biased by size or load. */
  #move(movable: readonly ProjectedRange[], from: ProjectedNode, to: ProjectedNode): Action | undefined {
    if (!this.#gains(from, to) || to.receiving.moves >= this.#cluster.picture.settings.movesPerNodeMax) return undefined
    let best: ProjectedRange | undefined
    for (const range of movable) {
      if (best !== undefined && tieBreak(range.rangeId, to.nodeId) >= tieBreak(best.rangeId, to.nodeId)) continue
      if (this.#mayMove(range, from, to)) best = range
    }
    return best && { code: 'replica-count', operator: replacement(best, from, to) }
  }

  /** Filling a new node evens out the others too, so moves between them meanwhile are wasted. */
  #gains(from: ProjectedNode, to: ProjectedNode): boolean {
    if (to.replicas >= this.#band.low && this.#lacking.some((node) => node !== to && node.receiving.moves > 0))
      return false
    return from.replicas - to.replicas >= 2 && !this.#cluster.disks.isTight(to) && isWorthwhile(this.#gain(from, to))
  }

  #gain(from: ProjectedNode, to: ProjectedNode): number {
    return gainOfMove(this.#band, from.replicas, to.replicas)
  }

  /** Cached for the round, so `#mayMove` must check the range's state again. */
  #movableFrom(from: ProjectedNode): readonly ProjectedRange[] {
    let movable = this.#movable.get(from)
    if (movable === undefined) {
      movable = from.held.filter((range) => {
        const { voters, leader, partner } = range
        if (whyBlocked(range) !== undefined || partner !== undefined || !voters.includes(from)) return false
        return (leader !== from || voters.length === 1) && voters.every(({ isUp }) => isUp)
      })
      this.#movable.set(from, movable)
    }
    return movable
  }

  /** Moving the oracle delays all writes. A range beside it gets timestamps without a hop. */
  #staysWithOracle(range: ProjectedRange, node: ProjectedNode): boolean {
    const system = this.#cluster.range(SYSTEM_RANGE_ID)
    return range.leader === node && system?.leader === node && (range === system || node.replicas === 2)
  }

  /** A replica takes its load along, and a sole voter its leadership, so their costs count too. */
  #mayMove(range: ProjectedRange, from: ProjectedNode, to: ProjectedNode): boolean {
    if (from.machine === to.machine && this.#staysWithOracle(range, from)) return false
    return (
      range.state === 'free' &&
      canSend(this.#cluster, range) &&
      mayHold(range, to, from) &&
      canReceive(this.#cluster, to, range) &&
      this.#cluster.diversityGain(range, from, to) >= 0 &&
      this.#leaders.mayMoveReplica(range, from, to, this.#gain(from, to))
    )
  }
}

function firstOf<T>(nodes: readonly ProjectedNode[], find: (node: ProjectedNode) => T | undefined): T | undefined {
  for (const node of nodes) {
    const found = find(node)
    if (found !== undefined) return found
  }
  return undefined
}
