import type { Clock, NodeId } from '@cordillera/base'
import { findBottleneck } from '../rules/bottleneck.js'
import { type BottleneckReport, bottleneckSteps } from '../rules/bottleneck-report.js'
import type { ClusterState } from '../rules/cluster-state.js'
import { type PlacementHealth, placementHealth } from '../rules/placement-health.js'
import type { ActivePlacementDriver } from './active-placement-driver.js'
import { inSlices } from './in-slices.js'
import { recoveredAgoMs } from './node-liveness-tracker.js'
import type { PlacementDriver } from './placement-driver.js'

/** A report visits every range, so this keeps its fraction of a core constant. */
const BOTTLENECK_KEPT_MS_PER_RANGE = 2

interface KeptReport {
  /** Callers share a report that is still being made. */
  readonly report: Promise<BottleneckReport | null>
  readonly untilMs: number
}

/** Reports on placement for `doctor`, overviews and the status of rebalancing. */
export class PlacementHealthReporter {
  readonly #clock: Clock
  readonly #driver: PlacementDriver
  readonly #kept = new WeakMap<ActivePlacementDriver, KeptReport>()

  constructor(clock: Clock, driver: PlacementDriver) {
    this.#clock = clock
    this.#driver = driver
  }

  /** The lasting results of commands. Undefined on other nodes. It needs no heartbeats. */
  outcomes(): { decommissioned: NodeId[]; recoveredAgoMs: number | undefined } | undefined {
    const active = this.#driver.current
    if (active === undefined) return undefined
    return {
      decommissioned: this.#driver.decommissioned(),
      recoveredAgoMs: recoveredAgoMs(active.operators, this.#clock),
    }
  }

  /** Undefined on other nodes, and while the driver still waits for a node's first heartbeat. */
  async health(): Promise<PlacementHealth | undefined> {
    const active = this.#driver.current
    const nodesOnly = active?.tryClusterState({ hasRanges: false, mayHaveGaps: true })
    if (active === undefined || nodesOnly === undefined) return undefined
    const fullState = () => active.clusterState({ hasRanges: true, mayHaveGaps: true })
    const steps = placementHealth(nodesOnly, active.reportedRanges(), fullState)
    const health = await inSlices(this.#clock, steps)
    return { ...health, bottleneck: await this.bottleneck(active, nodesOnly) }
  }

  /** Every overview and status asks for this, so a large cluster keeps the answer for a while. */
  async bottleneck(active: ActivePlacementDriver, { nodes, nowMs }: ClusterState): Promise<BottleneckReport | null> {
    if (findBottleneck(nodes) === undefined) return null
    const kept = this.#kept.get(active)
    if (kept !== undefined && nowMs < kept.untilMs) return kept.report
    const startMs = this.#clock.now()
    // The driver may have lost sight of a range while its caller paused.
    const state = active.tryClusterState()
    if (state === undefined) return null
    const report = inSlices(this.#clock, bottleneckSteps(state), startMs)
    this.#kept.set(active, { report, untilMs: nowMs + BOTTLENECK_KEPT_MS_PER_RANGE * state.ranges.length })
    return report
  }
}
