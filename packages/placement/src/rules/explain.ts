import { mebibytes, type RangeId, roughDuration } from '@cordillera/base'
import { describeMergeObstacle, SYSTEM_RANGE_ID } from '@cordillera/ranges'
import { findBottleneck } from './bottleneck.js'
import { liveCount, whyBlocked, whyNotMovable } from './candidates.js'
import type { ClusterState } from './cluster-state.js'
import { decide, SchedulingRound } from './decide.js'
import {
  byteRate,
  describeBottleneck,
  describeFullness,
  describeRates,
  describeReplicas,
  describeSplitGain,
  describeWork,
  percent,
  rate,
} from './describe.js'
import { hasBusyFollowers } from './follower-balance.js'
import { chooseDrain, chooseRepair } from './keep-replicas.js'
import { LeaderBalancer } from './leader-balancer.js'
import { chooseLoadSplit } from './load-splits.js'
import { countMachines } from './machines.js'
import type { DecisionKind, RuleChoice, RuleExplanation } from './operator.js'
import { choosePreferred } from './prefer-leaders.js'
import { ProjectedCluster, type ProjectedNode, type ProjectedRange } from './projected-cluster.js'
import { REASONS, type RefusalCode, verdictOf } from './reasons.js'
import { chooseShed } from './replica-balancer.js'
import { FULL_UTILIZATION } from './resources.js'
import { chooseMerge, chooseSizeSplit, findMergeObstacle } from './split-and-merge.js'
import { mustSplitFirst } from './split-first.js'
import { chooseSpread } from './spread-replicas.js'

/** Runs the same round as {@link decide}, and reports what each rule says about one range. */
export function explainRange(state: ClusterState, rangeId: RangeId): RuleExplanation[] {
  // A replica is missing until its replacement is complete, so running operators do not count.
  const ranges = state.ranges.filter(({ descriptor }) => descriptor.rangeId === rangeId)
  const present = new ProjectedCluster({ ...state, ranges, underWay: [] })
  const range = present.range(rangeId)
  const code = range === undefined ? 'unknown-range' : 'placement-off'
  const answers: RuleExplanation[] =
    range !== undefined && state.settings.placementEnabled
      ? explainRound(new SchedulingRound(state), rangeId)
      : [{ kind: 'keep-replicas', verdict: 'no', code, detail: REASONS[code] }, ...explainDrain(state, rangeId)]
  const missing = range && describeMissing(present, range)
  if (missing === undefined) return answers
  return answers.map((one) =>
    one.kind === 'keep-replicas' && one.verdict !== 'do' ? { ...one, detail: `${missing}; ${one.detail}` } : one,
  )
}

function explainDrain(state: ClusterState, rangeId: RangeId): RuleExplanation[] {
  return decide(state)
    .filter(({ operator }) => operator.rangeId === rangeId)
    .map(({ kind, code, detail }) => ({ kind, verdict: 'do', code, detail }))
}

function explainRound(round: SchedulingRound, rangeId: RangeId): RuleExplanation[] {
  for (const _ of round.steps());
  const { cluster, pause: paused } = round
  const range = cluster.range(rangeId)!
  const bySize = chooseSizeSplit(cluster, range)
  // That its split is running would not say why the range's copies wait.
  const isSplitting = range.status === 'decided' || range.status === 'under-way'
  const status = isSplitting && mustSplitFirst(cluster.state, range.reported) ? 'free' : range.status
  const answers: readonly (readonly [DecisionKind, RuleChoice])[] = [
    ['keep-replicas', chooseRepair(cluster, { ...range, status })],
    ['spread-replicas', paused ?? chooseSpread(cluster, range)],
    ['balance-replicas', paused ?? whyReplicasStay(round, range)],
    ['drain-leaders', chooseDrain(cluster, range)],
    ['prefer-leaders', paused ?? choosePreferred(cluster, range, round.whyReplicasWait())],
    ['balance-leaders', paused ?? whyLeaderStays(cluster, range)],
    ['split', bySize === 'below-limits' ? (paused ?? chooseLoadSplit(cluster, range)) : bySize],
    ['merge', paused ?? chooseMerge(cluster, range)],
  ]
  const asked = answers.filter(([kind]) => kind !== 'prefer-leaders' || cluster.preference.length > 0)
  return asked.map(([kind, choice]) => {
    const decision = round.decisions.find((made) => made.kind === kind && made.operator.rangeId === rangeId)
    if (decision !== undefined) return { kind, verdict: 'do', code: decision.code, detail: decision.detail }
    const code = typeof choice === 'string' ? choice : 'enough-under-way'
    return { kind, verdict: verdictOf(code), code, detail: describeRefusal(cluster, kind, code, range) }
  })
}

function whyReplicasStay(round: SchedulingRound, range: ProjectedRange): RuleChoice {
  const { cluster } = round
  const blocked = whyBlocked(range)
  if (blocked !== undefined) return blocked
  const loads = new LeaderBalancer(cluster)
  const { balanceTargets } = cluster
  const isUneven = (node: ProjectedNode): boolean =>
    balanceTargets.isOutside(node) || (hasBusyFollowers(range) && node !== range.leader && loads.isOverloaded(node))
  const overfull = range.voters.find((node) => balanceTargets.isOverfull(node))
  if (overfull !== undefined) return round.whyReplicasWait() ?? chooseShed(cluster, range, overfull)
  if (!cluster.receivers.some(isUneven)) return 'balanced'
  const wait = round.whyReplicasWait() ?? whyNotMovable(cluster, range)
  return wait ?? (range.members.some(isUneven) ? 'no-better-node' : 'balanced')
}

function whyLeaderStays(cluster: ProjectedCluster, range: ProjectedRange): RefusalCode {
  if (range.rangeId === SYSTEM_RANGE_ID) return 'system-range'
  const balance = new LeaderBalancer(cluster)
  if (cluster.bottlenecks.length > 0 && balance.isHot(range)) return 'hot-range'
  const blocked = whyBlocked(range)
  if (blocked !== undefined) return blocked
  const isUneven = range.voters.some((node) => node.mayLead && balance.isOutside(node))
  if (!isUneven) return cluster.state.settings.isLoadNew ? 'load-is-new' : 'balanced'
  const { transfersPerNodeMax } = cluster.state.settings
  return (range.leader?.transfersFrom ?? 0) >= transfersPerNodeMax ? 'enough-under-way' : 'no-better-node'
}

/** Says why a rule leaves a range alone. */
export function describeRefusal(
  cluster: ProjectedCluster,
  kind: DecisionKind,
  code: RefusalCode,
  range: ProjectedRange,
): string {
  const { ranges, receivers, state } = cluster
  const { settings, nowMs, underWay } = state
  switch (code) {
    case 'under-way': {
      const operator = underWay.find(({ rangeId }) => rangeId === range.rangeId)
      return operator === undefined ? 'it is merging with a neighbour' : `its ${operator.kind} operator is running`
    }
    case 'no-quorum':
      return `only ${liveCount(range.voters)} of ${range.voters.length} voters are reachable: bring nodes back or, if they are lost for good, run range recover --unsafe`
    case 'no-target': {
      if (kind === 'drain-leaders') return 'no other replica can take over: all are unreachable, draining or lagging'
      const members = state.nodes.filter(({ membership }) => membership !== 'decommissioned')
      return `no node is free: ${countMachines(receivers)} of ${countMachines(members)} accept replicas, and the range needs ${cluster.replicasOf(range)}; add a node or lower the replicas setting`
    }
    case 'replica-missing':
      return `a replica is replaced after ${roughDuration(settings.deadAfterMs)} (deadNodeAfterMs), if a node is free`
    case 'enough-replicas':
      return describeReplicas(cluster, range)
    case 'hot-range':
      return `${describeWork(range)}, more than any node's fair share: moving it would not help`
    case 'below-limits': {
      const [size, limit] = [`${mebibytes(range.reported.bytes)} in tables`, mebibytes(settings.rangeSplitBytes)]
      return settings.splitLoadPerSec === Number.POSITIVE_INFINITY
        ? `${size} is below the limit of ${limit}; splitting by load is off because rangeSplitLoadPerSec is 0`
        : `${size} and ${describeRates(range)} are below the limits of ${limit} and ${rate(settings.splitLoadPerSec)} or ${byteRate(settings.splitLoadPerSec)}`
    }
    case 'leader-not-busy':
      return `${describeWork(range)}, but nothing has been full for half a minute: ${describeBottleneck(cluster, range)}, and is full from ${percent(FULL_UTILIZATION.cpu)}`
    case 'load-is-even':
    case 'no-room':
    case 'no-preferred-room':
    case 'movable-whole':
    case 'one-hot-key':
    case 'moving-keys':
      return settings.rangeSplitEagerly ? REASONS[code] : `${describeBottleneck(cluster, range)}, but ${REASONS[code]}`
    case 'balanced':
      // A hot range is left out of the balance, so its node may have far more load than the others.
      return findBottleneck(state.nodes) === undefined
        ? `${REASONS[code]}; load counts only while a resource is full`
        : despiteBottleneck(cluster, 'the load that can move is balanced within the tolerance')
    case 'no-better-node':
    case 'one-machine':
      return despiteBottleneck(cluster, REASONS[code])
    case 'would-not-pay':
      return `a split would not pay: ${describeSplitGain(cluster, range)}; followers do much of the work of a write, so add nodes`
    case 'cooldown': {
      const changedMs = Math.max(range.reported.lastChangedMs, ranges[range.at + 1]?.reported.lastChangedMs ?? 0)
      const agoSec = Math.round((nowMs - changedMs) / 1000)
      return `it or its right neighbour was split off ${agoSec} s ago; merges wait ${settings.mergeCooldownMs / 1000} s`
    }
    case 'replica-unfit':
      return describeMergeObstacle(findMergeObstacle(range, ranges[range.at + 1]!)!)
    case 'merge-failed': {
      const { detail, untilMs } = state.failedMerges!.get(ranges[range.at + 1]!.rangeId)!
      return `${REASONS[code]}, and the next waits for ${roughDuration(untilMs - nowMs)}: ${detail}`
    }
    case 'few-ranges':
      return `the cluster has ${ranges.length} ranges, and merges stop at ${settings.rangesMin}`
    default:
      return REASONS[code]
  }
}

/** Without the bottleneck, a rule that does nothing would seem to say that all is well. */
function despiteBottleneck({ state }: ProjectedCluster, reason: string): string {
  const bottleneck = findBottleneck(state.nodes)
  return bottleneck === undefined ? reason : `${describeFullness(bottleneck)}, but ${reason}`
}

/** Says which voters are unreachable and for how long. Undefined if all of them are up. */
function describeMissing(cluster: ProjectedCluster, range: ProjectedRange): string | undefined {
  const { nodes, nowMs } = cluster.state
  const missing = range.voters.flatMap(({ isUp, nodeId, at }) => {
    if (isUp) return []
    const sinceMs = nodes[at]?.liveness.sinceMs
    if (sinceMs === undefined) return `node ${nodeId} has not reported`
    return `node ${nodeId} has been unreachable for ${roughDuration(nowMs - sinceMs)}`
  })
  return missing.length === 0
    ? undefined
    : `has ${liveCount(range.voters)} of ${cluster.replicasOf(range)} replicas: ${missing.join(', ')}`
}
