import type { RebalancePlan, RebalancePlanRequest } from '@cordillera/api'
import { type Clock, CordilleraError, FORECAST_MS_MAX, type NodeId } from '@cordillera/base'
import { inSlices } from '../driver/in-slices.js'
import type { PlacementDriver } from '../driver/placement-driver.js'
import type { ClusterState } from '../rules/cluster-state.js'
import { ProjectedCluster } from '../rules/projected-cluster.js'
import { isSilent, RebalanceForecast } from '../rules/rebalance-forecast.js'
import { mustSplitFirst } from '../rules/split-first.js'
import { faultBlockers, holdOf, isLasting, waitBlockers, withChange } from './blockers.js'
import { nodeFigures } from './node-figures.js'
import { PendingSplitFinder } from './pending-split-finder.js'

/** Works out what the rules would do, now or after a change. */
export class RebalancePlanner {
  readonly #clock: Clock
  readonly #driver: PlacementDriver
  readonly #pendingSplits: PendingSplitFinder
  #isBusy = false

  constructor(clock: Clock, driver: PlacementDriver) {
    this.#clock = clock
    this.#driver = driver
    this.#pendingSplits = new PendingSplitFinder(clock)
  }

  /** True while a forecast runs. */
  get isBusy(): boolean {
    return this.#isBusy
  }

  /** Assumes that a node that is down returns, so that a restart does not fail the plan. */
  plan(request: RebalancePlanRequest): Promise<RebalancePlan> {
    return inSlices(this.#clock, this.#alone(this.#plan(request, 'plan')))
  }

  /** The plan of no change, in which nothing moves onto a node that is down. */
  workLeft(): Promise<RebalancePlan> {
    return inSlices(this.#clock, this.#alone(this.#plan({}, 'status')))
  }

  /** Makes one plan at a time. Callers retry after `UNAVAILABLE`, so there is no queue. */
  *#alone(steps: Generator<void, RebalancePlan>): Generator<void, RebalancePlan> {
    if (this.#isBusy) throw new CordilleraError('UNAVAILABLE', { detail: 'the driver is busy with another forecast' })
    this.#isBusy = true
    try {
      return yield* steps
    } finally {
      this.#isBusy = false
    }
  }

  /** Yields after each walk over all ranges. Ends the forecast early if the driver is deposed. */
  *#plan(request: RebalancePlanRequest, purpose: 'plan' | 'status'): Generator<void, RebalancePlan> {
    const startMs = this.#clock.now()
    const { active, builder } = this.#driver
    for (const nodeId of request.remove ?? []) builder.assertNode(nodeId)
    const present = active.clusterState()
    const newcomer = active.newcomer()
    yield
    const change = withChange(present, request)
    const { settings } = change.state
    const now = new ProjectedCluster({ ...change.state, underWay: [] })
    yield
    const splits = { bySize: this.#pendingSplits.bySize(present), forLoad: this.#pendingSplits.forLoad(change.state) }
    yield

    const forecast = new RebalanceForecast(purpose === 'status' ? withoutDownTargets(present, newcomer) : change.state)
    for (const _ of forecast.run()) {
      yield
      if (this.#clock.now() - startMs > FORECAST_MS_MAX || this.#driver.active !== active) break
    }
    const { moves, bytes, transfers, isComplete } = forecast
    const end = forecast.converged ?? new ProjectedCluster(forecast.state)
    yield

    const hasWork = moves + transfers + splits.forLoad.length > 0
    const hold = hasWork ? holdOf(settings) : undefined
    // Fewer replicas need no new ones, and are a way out for a cluster that is short of nodes.
    const onlyRemovesReplicas = settings.replicas < present.settings.replicas && !request.remove?.length
    const large = moves > 0 ? now.ranges.filter(({ reported }) => mustSplitFirst(now.state, reported)) : []
    const beforeCopy = large.map(({ rangeId }) => rangeId)
    const blockers = [
      ...(hold === undefined ? [] : [hold]),
      ...change.blockers,
      ...[...faultBlockers(now, end, newcomer)].filter(({ code }) => code !== 'no-target' || !onlyRemovesReplicas),
      ...waitBlockers(settings, newcomer, { ...splits, beforeCopy }),
    ]
    return {
      feasible: !blockers.some(isLasting),
      nodes: nodeFigures(present, now, end, newcomer),
      loadResources: now.loadResources,
      moves,
      bytes,
      transfers,
      durationMsMin: forecast.snapshotTime.durationMsMin(forecast.state),
      isComplete,
      blockers,
    }
  }
}

/** A forecast lets nodes return. As unhealthy ones, they keep their replicas but receive none. */
function withoutDownTargets(state: ClusterState, newcomer: NodeId | undefined): ClusterState {
  const nodes = state.nodes.map((node) =>
    isSilent(state, node) && node.nodeId !== newcomer ? { ...node, isUnhealthy: true, isOnlySlow: false } : node,
  )
  return { ...state, nodes }
}
