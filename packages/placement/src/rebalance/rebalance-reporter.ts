import type { RebalancePlan, RebalancePlanRequest, RebalanceStatus } from '@cordillera/api'
import { FORECAST_MS_MAX, isoTime, type NodeId } from '@cordillera/base'
import { schema } from '@cordillera/rpc'
import * as v from 'valibot'
import { awaitCommandsReported } from '../driver/await-commands-reported.js'
import { command } from '../driver/commands.js'
import type { PlacementDriver } from '../driver/placement-driver.js'
import type { PlacementHealthReporter } from '../driver/placement-health-reporter.js'
import type { PlacementClient } from '../placement-client.js'
import type { PlacementContext } from '../placement-context.js'
import type { ClusterState, PlacementSettings } from '../rules/cluster-state.js'
import { assertFeasible, holdOf } from './blockers.js'
import { RebalanceForecastCache } from './rebalance-forecast-cache.js'
import { RebalancePlanner } from './rebalance-planner.js'
import { RebalanceProgress } from './rebalance-progress.js'
import { SnapshotProgressLookup } from './snapshot-progress-lookup.js'

export interface RebalanceReporterDeps extends Pick<PlacementContext, 'clock' | 'rpc' | 'replicas'> {
  readonly driver: PlacementDriver
  readonly placementReporter: Pick<PlacementHealthReporter, 'bottleneck'>
  readonly placement: PlacementClient
}

/** The figures of a status that the metrics show. */
type RebalanceSample = Pick<RebalanceStatus, 'moves' | 'bytes' | 'stalledMs'>

/** Metrics take a new sample at most this often, however many callers read them. */
const SAMPLE_MS = 5_000
/** A plan may have to wait for another forecast before it runs its own. */
const PLAN_MS_MAX = 2 * FORECAST_MS_MAX

/** The routes check requests and filter answers, and only nodes may make these calls. */
const checked = <T>() => v.custom<T>((value) => typeof value === 'object' && value !== null)
const STATUS = command('rebalance-status', v.null(), checked<RebalanceStatus>())
const PLAN = command('rebalance-plan', checked<RebalancePlanRequest>(), checked<RebalancePlan>(), PLAN_MS_MAX)
const CHECK = command('rebalance-check', checked<RebalancePlanRequest>(), schema.nothing, PLAN_MS_MAX)

/** Any node takes questions about rebalancing here, and the placement driver answers them. */
export class RebalanceReporter {
  readonly #deps: RebalanceReporterDeps
  readonly #planner: RebalancePlanner
  readonly #forecasts: RebalanceForecastCache
  readonly #progress: RebalanceProgress
  readonly #snapshotProgress: SnapshotProgressLookup
  #sample: RebalanceSample | undefined
  #nextSampleAtMs = 0

  constructor(deps: RebalanceReporterDeps) {
    const { rpc, clock, driver } = deps
    this.#deps = deps
    this.#planner = new RebalancePlanner(clock, driver)
    this.#forecasts = new RebalanceForecastCache(clock, driver, this.#planner)
    this.#progress = new RebalanceProgress(clock)
    this.#snapshotProgress = new SnapshotProgressLookup(deps)
    rpc.handle(STATUS, () => this.#answerStatus())
    rpc.handle(PLAN, (request) => awaitCommandsReported(clock, driver).then(() => this.#planner.plan(request)))
    rpc.handle(CHECK, (request) => awaitCommandsReported(clock, driver).then(() => this.#answerCheck(request)))
    driver.onDone = ({ task }, range) => this.#progress.onDone(task, range, this.#forecasts.latest?.plan)
  }

  status(): Promise<RebalanceStatus> {
    return this.#deps.placement.call(STATUS, null)
  }

  plan(request: RebalancePlanRequest): Promise<RebalancePlan> {
    return this.#deps.placement.call(PLAN, request)
  }

  /** Rejects with `CONFLICT` if the plan of a change fails. Commands ask this unless forced. */
  async check(request: RebalancePlanRequest): Promise<void> {
    await this.#deps.placement.call(CHECK, request)
  }

  /** For metrics: returns an earlier sample, and starts on the next. Only the driver has one. */
  sample(): RebalanceSample | undefined {
    const nowMs = this.#deps.clock.now()
    if (nowMs >= this.#nextSampleAtMs) {
      this.#nextSampleAtMs = nowMs + SAMPLE_MS
      void this.#takeSample()
    }
    return this.#sample
  }

  async #takeSample(): Promise<void> {
    this.#sample = await this.#measure().catch(() => undefined)
  }

  async #measure(): Promise<RebalanceSample> {
    const nodesOnly = this.#deps.driver.active.clusterState({ hasRanges: false })
    return this.#forecasts.seemsBalanced(nodesOnly) ? { moves: 0, bytes: 0, stalledMs: 0 } : this.#work(nodesOnly)
  }

  async #answerStatus(): Promise<RebalanceStatus> {
    const { clock, driver, placementReporter } = this.#deps
    await awaitCommandsReported(clock, driver)
    const nodesOnly = driver.active.clusterState({ hasRanges: false })
    const { settings } = nodesOnly
    const bottleneck = await placementReporter.bottleneck(driver.active, nodesOnly)
    const work = await this.#work(nodesOnly)
    const copying = {
      copies: await this.#snapshotProgress.list(driver.active),
      bytesPerSecMax: settings.snapshotBytesPerSecMax,
    }
    // The advice has its own look at the cluster, and may see work that the forecast does not.
    const balanced = work.balanced && bottleneck?.remedy !== 'relieving'
    return { ...work, balanced, pause: this.#pauseOf(settings), bottleneck, ...copying }
  }

  /** The work that is left, and the progress so far. This may need a forecast. */
  async #work(nodesOnly: ClusterState) {
    const { driver } = this.#deps
    const { settings, underWay } = nodesOnly
    const { plan, isBalanced } = await this.#forecasts.current(nodesOnly)
    const isCopying = underWay.some(({ rangeId }) => driver.active.operators.isCopying(`range ${rangeId}`))
    // Until large ranges have split, a percentage of the moves would be far too high.
    const stepsLeft = plan.blockers.some(({ code }) => code === 'split-first') ? 0 : plan.moves + plan.transfers
    const progress = this.#progress.report({ isBalanced, stepsLeft, isCopying, isHeld: holdOf(settings) !== undefined })
    const { feasible, ...left } = plan
    return { balanced: isBalanced, ...left, ...progress }
  }

  async #answerCheck(request: RebalancePlanRequest): Promise<undefined> {
    if (request.remove?.every((nodeId) => !this.#couldBeginToLeave(nodeId))) return
    const newcomer = this.#deps.driver.active.newcomer()
    const { blockers } = await this.#planner.plan(request)
    assertFeasible(blockers, newcomer)
  }

  /**
   * False if the node is leaving already, so that its command can be repeated. Also false if no
   * force could empty it, which the command then says itself.
   */
  #couldBeginToLeave(nodeId: NodeId): boolean {
    const { active } = this.#deps.driver
    const membership = active.membershipOf(nodeId)
    if (membership === 'decommissioning' || membership === 'decommissioned') return false
    return active.decommissionOf(nodeId).verdict === 'possible'
  }

  #pauseOf({ pausedForMs }: PlacementSettings): RebalanceStatus['pause'] {
    if (pausedForMs === 0) return null
    return { until: Number.isFinite(pausedForMs) ? isoTime(this.#deps.clock.wallMs() + pausedForMs) : null }
  }
}
