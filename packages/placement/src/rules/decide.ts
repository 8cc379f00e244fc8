import { type ClusterState, scaleLimits } from './cluster-state.js'
import { describeAction } from './describe.js'
import { balanceFollowers } from './follower-balance.js'
import { chooseDrain, chooseRepair, repairUrgency } from './keep-replicas.js'
import { LeaderBalancer } from './leader-balancer.js'
import { chooseEarlyLoadSplit, chooseLoadSplit } from './load-splits.js'
import type { Decision, DecisionKind, RuleAction, RuleChoice } from './operator.js'
import { choosePreferred } from './prefer-leaders.js'
import { ProjectedCluster, type ProjectedRange } from './projected-cluster.js'
import { ReplicaBalancer, shedReplicas } from './replica-balancer.js'
import { chooseMerge, chooseSizeSplit, pairForMerges } from './split-and-merge.js'
import { mustSplitFirst } from './split-first.js'
import { chooseSpread } from './spread-replicas.js'

/** A forecast can pause only at a yield. Yielding for each range would slow down every round. */
const STEP_RANGES = 256

/** Returns the next operators, most urgent first, for ranges that have none running. */
export function decide(state: ClusterState): Decision[] {
  const { settings, nodes } = state
  const hasWork = settings.placementEnabled || nodes.some(({ membership }) => membership === 'draining')
  const round = hasWork ? new SchedulingRound(state) : undefined
  for (const _ of round?.steps() ?? []);
  return round?.decisions ?? []
}

/**
 * Runs each rule once, most urgent first. The rules do the work of PD's checkers and schedulers. A
 * round keeps no state for the next, so repeating it explains its decisions.
 */
export class SchedulingRound {
  readonly decisions: Decision[] = []
  /** Includes the decisions so far. */
  readonly cluster: ProjectedCluster
  readonly pause: 'paused' | 'scattering' | undefined
  #isRepairing = false

  constructor(state: ClusterState) {
    this.cluster = new ProjectedCluster({ ...state, settings: scaleLimits(state) })
    const { pausedForMs, isScattering } = state.settings
    this.pause = pausedForMs > 0 ? 'paused' : isScattering ? 'scattering' : undefined
  }

  /** Runs the round in short steps, so that a forecast need not hold up the event loop. */
  *steps(): Generator<void> {
    // The projection that the constructor made is a step of its own.
    yield
    const { state } = this.cluster
    if (!state.settings.placementEnabled) {
      // A drain is an administrator's command, so it still works. A decommission waits.
      yield* this.#runRule('drain-leaders', (cluster, range) =>
        range.leader?.isLeaving ? 'placement-off' : chooseDrain(cluster, range),
      )
      return
    }
    if (this.pause === undefined) pairForMerges(this.cluster)
    yield* this.#repair()
    yield* this.#runRule('drain-leaders', chooseDrain)
    // Copies wait for these splits, so ranges without a split key must not use up the limit first.
    yield* this.#runRule('split', (cluster, range) =>
      mustSplitFirst(state, range.reported) ? chooseSizeSplit(cluster, range) : undefined,
    )
    yield* this.#runRule('split', chooseSizeSplit)
    const wait = this.whyReplicasWait()
    const mayMoveReplicas = wait === undefined
    if (mayMoveReplicas) shedReplicas(this.cluster, (action) => this.#take('balance-replicas', action))
    if (this.pause !== undefined) return
    if (this.cluster.preference.length > 0)
      yield* this.#runRule('prefer-leaders', (cluster, range) => choosePreferred(cluster, range, wait))
    yield* this.#runRule('spread-replicas', chooseSpread)
    yield* this.#runRule('split', chooseEarlyLoadSplit)
    const leaders = new LeaderBalancer(this.cluster)
    if (mayMoveReplicas) {
      new ReplicaBalancer(this.cluster, leaders).decide((action) => this.#take('balance-replicas', action))
    }
    yield
    leaders.decide((action) => this.#take('balance-leaders', action), mayMoveReplicas)
    yield
    if (mayMoveReplicas) balanceFollowers(this.cluster, leaders, (action) => this.#take('balance-replicas', action))
    yield* this.#runRule('split', chooseLoadSplit)
    yield* this.#runRule('merge', chooseMerge)
  }

  #take(kind: DecisionKind, action: RuleAction): void {
    this.decisions.push({ kind, ...action, detail: describeAction(this.cluster, action) })
    this.cluster.apply(action.operator, 'decided')
  }

  *#runRule(
    kind: DecisionKind,
    choose: (cluster: ProjectedCluster, range: ProjectedRange) => RuleChoice | undefined,
  ): Generator<void> {
    for (const range of this.cluster.ranges) {
      if (range.at % STEP_RANGES === 0) yield
      const choice = choose(this.cluster, range)
      if (typeof choice === 'object') this.#take(kind, choice)
    }
  }

  *#repair(): Generator<void> {
    const byUrgency: ProjectedRange[][] = [[], [], [], []]
    for (const range of this.cluster.ranges) {
      const urgency = repairUrgency(this.cluster, range)
      if (urgency !== undefined) byUrgency[urgency]!.push(range)
    }
    // A node receives one snapshot at a time, so a sender's few moves go to idle nodes first.
    for (const ranges of byUrgency) for (const mayQueue of [false, true]) yield* this.#repairAll(ranges, mayQueue)
  }

  *#repairAll(ranges: readonly ProjectedRange[], mayQueue: boolean): Generator<void> {
    const isQueued = ({ operator }: RuleAction) =>
      'to' in operator && this.cluster.node(operator.to)!.receiving.moves > 0
    for (const range of ranges) {
      if (range.at % STEP_RANGES === 0) yield
      const choice = chooseRepair(this.cluster, range)
      if (choice === 'enough-under-way' || choice === 'leads' || choice === 'split-first') this.#isRepairing = true
      if (typeof choice === 'object' && (mayQueue || !isQueued(choice))) this.#take('keep-replicas', choice)
    }
  }

  /** Says what keeps replicas from moving for balance. Call it once the repairs are decided. */
  whyReplicasWait(): 'repairs-first' | 'node-down' | undefined {
    if (this.#isRepairing) return 'repairs-first'
    // Averages omit a node that is briefly down. Replicas moved now would move back later.
    const isNodeSilent = this.cluster.nodes.some(({ isUp, isDead, isLeaving }) => !isUp && !isDead && !isLeaving)
    return isNodeSilent ? 'node-down' : undefined
  }
}
