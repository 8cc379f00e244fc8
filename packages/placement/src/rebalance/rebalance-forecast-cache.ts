import type { RebalancePlan } from '@cordillera/api'
import { type Clock, type NodeId, waitAtMost } from '@cordillera/base'
import type { PlacementDriver } from '../driver/placement-driver.js'
import { bottlenecksOf } from '../rules/bottleneck.js'
import type { ClusterState, PlacementSettings, ReportedNode } from '../rules/cluster-state.js'
import type { NodeLiveness } from '../rules/node-liveness.js'
import type { Resource } from '../rules/resources.js'
import type { RebalancePlanner } from './rebalance-planner.js'

/**
 * A forecast is kept this many times as long as it took, so polling costs 5 % of a core at most.
 */
const KEPT_FACTOR = 10
/** While work is left, a status waits this long for a new forecast, and then uses the old one. */
const REFRESH_WAIT_MS = 1_000
/**
 * The metrics rely this long on a forecast that found the cluster balanced. That is short beside
 * the 20 minutes after which a stalled rebalance raises an alert.
 */
const BALANCED_MS = 300_000

/** The work that is left if the administrator changes nothing. */
export interface WorkLeft {
  readonly plan: RebalancePlan
  readonly isBalanced: boolean
}

interface CachedForecast extends WorkLeft {
  readonly premises: Premises
  readonly activity: Activity
  readonly madeAtMs: number
  readonly freshUntilMs: number
}

/** A forecast is void as soon as one of these changes, however young it is. */
interface Premises {
  readonly nodes: readonly (NodeLiveness & Pick<ReportedNode, 'membership' | 'isUnhealthy' | 'weight'>)[]
  readonly settings: Omit<PlacementSettings, 'pausedForMs'> & { readonly isPaused: boolean }
  readonly newcomer: NodeId | undefined
}

/** These change all the time in a busy cluster. A balanced one stays so while they do not. */
interface Activity {
  /** See `ActivePlacementDriver.fingerprint`. */
  readonly fingerprint: string
  /** A resource that fills can make a split due, although no range has changed. */
  readonly bottlenecks: readonly { readonly nodeId: NodeId; readonly resource: Resource }[]
}

/**
 * Keeps the latest forecast, because consoles and commands poll and a forecast can take seconds.
 */
export class RebalanceForecastCache {
  readonly #clock: Clock
  readonly #driver: PlacementDriver
  readonly #planner: RebalancePlanner
  #kept: CachedForecast | undefined

  constructor(clock: Clock, driver: PlacementDriver, planner: RebalancePlanner) {
    this.#clock = clock
    this.#driver = driver
    this.#planner = planner
  }

  /** It may be out of date. */
  get latest(): WorkLeft | undefined {
    return this.#kept
  }

  /**
   * True if the cluster was lately balanced, its nodes and settings are the same, and no replica
   * is moving. Unlike {@link current}, it ignores changes of ranges, which every write causes.
   */
  seemsBalanced(nodesOnly: ClusterState): boolean {
    const kept = this.#kept
    if (!kept?.isBalanced || this.#clock.now() - kept.madeAtMs >= BALANCED_MS) return false
    if (nodesOnly.underWay.some(({ kind }) => kind.endsWith('-replica'))) return false
    return areSamePremises(kept.premises, premisesOf(nodesOnly, this.#driver.active.newcomer()))
  }

  async current(nodesOnly: ClusterState): Promise<WorkLeft> {
    const kept = this.#kept
    const premises = premisesOf(nodesOnly, this.#driver.active.newcomer())
    if (kept === undefined || !areSamePremises(kept.premises, premises)) return this.#renew(nodesOnly, premises)
    if (this.#clock.now() < kept.freshUntilMs) return kept
    if (kept.isBalanced) {
      const isIdle = nodesOnly.underWay.length === 0 && isSameActivity(kept.activity, this.#activityOf(nodesOnly))
      return isIdle ? kept : this.#renew(nodesOnly, premises)
    }
    // Old figures are better than a long wait. That is safe only because they do not say "balanced".
    if (this.#planner.isBusy) return kept
    return (await waitAtMost(this.#clock, REFRESH_WAIT_MS, this.#renew(nodesOnly, premises))) ?? kept
  }

  async #renew(nodesOnly: ClusterState, premises: Premises): Promise<WorkLeft> {
    const startMs = this.#clock.now()
    const activity = this.#activityOf(nodesOnly)
    const plan = await this.#planner.workLeft()
    const isBalanced = plan.isComplete && plan.moves === 0 && plan.transfers === 0 && plan.blockers.length === 0
    const endMs = this.#clock.now()
    const freshUntilMs = endMs + KEPT_FACTOR * (endMs - startMs)
    this.#kept = { plan, isBalanced, premises, activity, madeAtMs: startMs, freshUntilMs }
    return this.#kept
  }

  #activityOf({ nodes }: ClusterState): Activity {
    return {
      fingerprint: this.#driver.active.fingerprint(this.#clock.now()),
      bottlenecks: bottlenecksOf(nodes).map(({ nodeId, resource }) => ({ nodeId, resource })),
    }
  }
}

function premisesOf({ nodes, settings }: ClusterState, newcomer: NodeId | undefined): Premises {
  const { pausedForMs, ...steady } = settings
  return {
    nodes: nodes.map(({ liveness, membership, isUnhealthy, weight }) => ({
      ...liveness,
      membership,
      isUnhealthy,
      weight,
    })),
    settings: { ...steady, isPaused: pausedForMs > 0 },
    newcomer,
  }
}

function areSamePremises(a: Premises, b: Premises): boolean {
  return a.newcomer === b.newcomer && hasSameFields(a.settings, b.settings) && hasSameRows(a.nodes, b.nodes)
}

function isSameActivity(a: Activity, b: Activity): boolean {
  return a.fingerprint === b.fingerprint && hasSameRows(a.bottlenecks, b.bottlenecks)
}

function hasSameRows<Row extends object>(a: readonly Row[], b: readonly Row[]): boolean {
  return a.length === b.length && a.every((row, at) => hasSameFields(row, b[at]!))
}

/** Compares one level deep. */
function hasSameFields<Row extends object>(a: Row, b: Row): boolean {
  const names = Object.keys({ ...a, ...b }) as (keyof Row)[]
  return names.every((name) => a[name] === b[name])
}
