import type { RangeId } from '@cordillera/base'
import { SYSTEM_RANGE_ID } from '@cordillera/ranges'
import { whyBlocked } from './candidates.js'
import { type ClusterPicture, scaleLimits } from './cluster-picture.js'
import { describeAction, describeMissing, describeRefusal } from './describe.js'
import { balanceFollowers, hasBusyFollowers } from './follower-balance.js'
import { chooseDrain, chooseRepair, repairUrgency } from './keep-replicas.js'
import { LeaderBalance } from './leader-balance.js'
import { chooseEarlyLoadSplit, chooseLoadSplit } from './load-splits.js'
import type { Action, Choice, Decision, DecisionKind, Explanation } from './operator.js'
import { type ProjectedNode, type ProjectedRange, Projection } from './projection.js'
import { REASONS, type RefusalCode, verdictOf } from './reasons.js'
import { chooseShed, ReplicaBalance } from './replica-balance.js'
import { chooseMerge, chooseSizeSplit, pairForMerges } from './split-and-merge.js'
import { chooseSpread } from './spread-replicas.js'

const STEP_RANGES = 256

/** Returns the next operators, most urgent first, for ranges that have none running. */
export function decide(picture: ClusterPicture): Decision[] {
  const { settings, nodes } = picture
  const hasWork = settings.placementEnabled || nodes.some(({ membership }) => membership === 'draining')
  const round = hasWork ? new DecisionRound(picture) : undefined
  for (const _ of round?.steps() ?? []);
  return round?.decisions ?? []
}

/** Runs the same round as {@link decide}, and reports what each rule says about one range. */
export function explainRange(picture: ClusterPicture, rangeId: RangeId): Explanation[] {
  // A replica is missing until its replacement is complete, so running operators do not count.
  const present = new Projection({ ...picture, underWay: [] })
  const range = present.range(rangeId)
  const code = range === undefined ? 'unknown-range' : 'placement-off'
  const answers: Explanation[] =
    range !== undefined && picture.settings.placementEnabled
      ? new DecisionRound(picture).explain(rangeId)
      : [{ kind: 'keep-replicas', verdict: 'no', code, detail: REASONS[code] }, ...explainDrain(picture, rangeId)]
  const missing = range && describeMissing(present, range)
  if (missing === undefined) return answers
  return answers.map((one) =>
    one.kind === 'keep-replicas' && one.verdict !== 'do' ? { ...one, detail: `${missing}; ${one.detail}` } : one,
  )
}

function explainDrain(picture: ClusterPicture, rangeId: RangeId): Explanation[] {
  return decide(picture)
    .filter(({ operator }) => operator.rangeId === rangeId)
    .map(({ kind, code, detail }) => ({ kind, verdict: 'do', code, detail }))
}

export class DecisionRound {
  readonly decisions: Decision[] = []
  readonly #cluster: Projection
  readonly #pause: 'paused' | 'scattering' | undefined
  #isRepairing = false

  constructor(picture: ClusterPicture) {
    this.#cluster = new Projection({ ...picture, settings: scaleLimits(picture) })
    const { pausedForMs, isScattering } = picture.settings
    this.#pause = pausedForMs > 0 ? 'paused' : isScattering ? 'scattering' : undefined
  }

  /** Runs the round in short steps, so that a forecast need not hold up the event loop. */
  *steps(): Generator<void> {
    const { picture } = this.#cluster
    if (!picture.settings.placementEnabled) {
      // A drain is an administrator's command, so it still works. A decommission waits.
      yield* this.#ask('drain-leaders', (cluster, range) =>
        range.leader?.isLeaving ? 'placement-off' : chooseDrain(cluster, range),
      )
      return
    }
    if (this.#pause === undefined) pairForMerges(this.#cluster)
    yield* this.#repair()
    yield* this.#ask('drain-leaders', chooseDrain)
    yield* this.#ask('split', chooseSizeSplit)
    const mayMoveReplicas = !this.#isRepairing && !this.#isNodeSilent()
    if (mayMoveReplicas) yield* this.#ask('balance-replicas', chooseShed)
    if (this.#pause !== undefined) return
    yield* this.#ask('spread-replicas', chooseSpread)
    yield* this.#ask('split', chooseEarlyLoadSplit)
    const leaders = new LeaderBalance(this.#cluster)
    if (mayMoveReplicas) {
      new ReplicaBalance(this.#cluster, leaders).decide((action) => this.#take('balance-replicas', action))
    }
    yield
    leaders.decide((action) => this.#take('balance-leaders', action), mayMoveReplicas)
    yield
    if (mayMoveReplicas) balanceFollowers(this.#cluster, leaders, (action) => this.#take('balance-replicas', action))
    yield* this.#ask('split', chooseLoadSplit)
    yield* this.#ask('merge', chooseMerge)
  }

  explain(rangeId: RangeId): Explanation[] {
    for (const _ of this.steps());
    const range = this.#cluster.range(rangeId)!
    const bySize = chooseSizeSplit(this.#cluster, range)
    const paused = this.#pause
    const answers: readonly (readonly [DecisionKind, Choice])[] = [
      ['keep-replicas', chooseRepair(this.#cluster, range)],
      ['spread-replicas', paused ?? chooseSpread(this.#cluster, range)],
      ['balance-replicas', paused ?? this.#whyReplicasStay(range)],
      ['drain-leaders', chooseDrain(this.#cluster, range)],
      ['balance-leaders', paused ?? this.#whyLeaderStays(range)],
      ['split', bySize === 'below-limits' ? (paused ?? chooseLoadSplit(this.#cluster, range)) : bySize],
      ['merge', paused ?? chooseMerge(this.#cluster, range)],
    ]
    return answers.map(([kind, choice]) => {
      const decision = this.decisions.find((made) => made.kind === kind && made.operator.rangeId === rangeId)
      if (decision !== undefined) return { kind, verdict: 'do', code: decision.code, detail: decision.detail }
      const code = typeof choice === 'string' ? choice : 'enough-under-way'
      return { kind, verdict: verdictOf(code), code, detail: describeRefusal(this.#cluster, kind, code, range) }
    })
  }

  #take(kind: DecisionKind, action: Action): void {
    this.decisions.push({ kind, ...action, detail: describeAction(this.#cluster, action) })
    this.#cluster.apply(action.operator, 'decided')
  }

  *#ask(kind: DecisionKind, choose: (cluster: Projection, range: ProjectedRange) => Choice): Generator<void> {
    for (const range of this.#cluster.ranges) {
      if (range.at % STEP_RANGES === 0) yield
      const choice = choose(this.#cluster, range)
      if (typeof choice !== 'string') this.#take(kind, choice)
    }
  }

  *#repair(): Generator<void> {
    const byUrgency: ProjectedRange[][] = [[], [], [], []]
    for (const range of this.#cluster.ranges) {
      const urgency = repairUrgency(this.#cluster, range)
      if (urgency !== undefined) byUrgency[urgency]!.push(range)
    }
    // A node receives one snapshot at a time, so a sender's few moves go to idle nodes first.
    for (const ranges of byUrgency) for (const mayQueue of [false, true]) yield* this.#repairAll(ranges, mayQueue)
  }

  *#repairAll(ranges: readonly ProjectedRange[], mayQueue: boolean): Generator<void> {
    const isQueued = ({ operator }: Action) => 'to' in operator && this.#cluster.node(operator.to)!.receiving.moves > 0
    for (const range of ranges) {
      if (range.at % STEP_RANGES === 0) yield
      const choice = chooseRepair(this.#cluster, range)
      if (choice === 'enough-under-way' || choice === 'leads') this.#isRepairing = true
      if (typeof choice !== 'string' && (mayQueue || !isQueued(choice))) this.#take('keep-replicas', choice)
    }
  }

  /** Averages omit a node that is briefly down. Replicas moved now would move back later. */
  #isNodeSilent(): boolean {
    return this.#cluster.nodes.some(({ isUp, isDead, isLeaving }) => !isUp && !isDead && !isLeaving)
  }

  #whyReplicasStay(range: ProjectedRange): RefusalCode {
    const blocked = whyBlocked(range)
    if (blocked !== undefined) return blocked
    const loads = new LeaderBalance(this.#cluster)
    const { shares } = this.#cluster
    const isUneven = (node: ProjectedNode): boolean =>
      shares.isOutside(node) || (hasBusyFollowers(range) && node !== range.leader && loads.isOverloaded(node))
    if (range.voters.some((node) => shares.isOverfull(node))) return 'overfull-disk'
    if (!this.#cluster.receivers.some(isUneven)) return 'balanced'
    if (this.#isRepairing) return 'repairs-first'
    if (this.#isNodeSilent()) return 'node-down'
    if (range.partner !== undefined) return 'may-merge'
    return range.members.some(isUneven) ? 'no-better-node' : 'balanced'
  }

  #whyLeaderStays(range: ProjectedRange): RefusalCode {
    if (range.rangeId === SYSTEM_RANGE_ID) return 'system-range'
    const balance = new LeaderBalance(this.#cluster)
    if (balance.isHot(range)) return 'hot-range'
    const blocked = whyBlocked(range)
    if (blocked !== undefined) return blocked
    const isUneven = range.voters.some((node) => node.mayLead && balance.isOutside(node))
    if (!isUneven) return 'balanced'
    const { transfersPerNodeMax } = this.#cluster.picture.settings
    return (range.leader?.transfersFrom ?? 0) >= transfersPerNodeMax ? 'enough-under-way' : 'no-better-node'
  }
}
