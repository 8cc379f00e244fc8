import type { Clock, NodeId } from '@cordillera/base'
import { findBottleneck } from '../rules/bottleneck.js'
import type { ClusterPicture } from '../rules/cluster-picture.js'
import { type PlacementHealth, placementHealth } from '../rules/placement-health.js'
import { type BottleneckReport, bottleneckSteps } from '../rules/remedy.js'
import { recoveredAgoMs } from './contacts.js'
import type { DriverTerm } from './driver-term.js'
import { inSlices } from './in-slices.js'
import type { PlacementDriver } from './placement-driver.js'

/** A report visits every range, so this keeps its fraction of a core constant. */
const BOTTLENECK_KEPT_MS_PER_RANGE = 2

interface KeptReport {
  /** Callers share a report that is still being made. */
  readonly report: Promise<BottleneckReport | null>
  readonly untilMs: number
}

/** Reports on placement for `doctor`, overviews and the status of rebalancing. */
export class DriverReports {
  readonly #clock: Clock
  readonly #driver: PlacementDriver
  readonly #kept = new WeakMap<DriverTerm, KeptReport>()

  constructor(clock: Clock, driver: PlacementDriver) {
    this.#clock = clock
    this.#driver = driver
  }

  /** The lasting results of commands. Undefined on other nodes. It needs no heartbeats. */
  outcomes(): { decommissioned: NodeId[]; recoveredAgoMs: number | undefined } | undefined {
    const term = this.#driver.currentTerm
    if (term === undefined) return undefined
    return {
      decommissioned: this.#driver.decommissioned(),
      recoveredAgoMs: recoveredAgoMs(term.operators, this.#clock),
    }
  }

  /** Undefined on other nodes, and while the driver is still collecting heartbeats. */
  async health(): Promise<PlacementHealth | undefined> {
    const term = this.#driver.currentTerm
    const nodesOnly = term?.tryPicture({ hasRanges: false })
    if (term === undefined || nodesOnly === undefined) return undefined
    const steps = placementHealth(nodesOnly, term.reportedRanges(), () => term.picture())
    const health = await inSlices(this.#clock, steps)
    return { ...health, bottleneck: await this.bottleneck(term, nodesOnly) }
  }

  /** Every overview and status asks for this, so a large cluster keeps the answer for a while. */
  async bottleneck(term: DriverTerm, { nodes, nowMs }: ClusterPicture): Promise<BottleneckReport | null> {
    if (findBottleneck(nodes) === undefined) return null
    const kept = this.#kept.get(term)
    if (kept !== undefined && nowMs < kept.untilMs) return kept.report
    const startMs = this.#clock.now()
    // The driver may have lost sight of a range while its caller rested.
    const picture = term.tryPicture()
    if (picture === undefined) return null
    const report = inSlices(this.#clock, bottleneckSteps(picture), startMs)
    this.#kept.set(term, { report, untilMs: nowMs + BOTTLENECK_KEPT_MS_PER_RANGE * picture.ranges.length })
    return report
  }
}
