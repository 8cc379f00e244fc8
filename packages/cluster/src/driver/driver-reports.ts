import { findBottleneck } from '../rules/bottleneck.js'
import type { ClusterPicture } from '../rules/cluster-picture.js'
import { type PlacementHealth, placementHealth } from '../rules/placement-health.js'
import { type BottleneckReport, reportBottleneck } from '../rules/remedy.js'
import type { DriverTerm } from './driver-term.js'
import type { PlacementDriver } from './placement-driver.js'

/** A report visits every range, so this keeps its share of a core constant. */
const BOTTLENECK_KEPT_MS_PER_RANGE = 2

/** Reports on placement for `doctor`, overviews and the status of rebalancing. */
export class DriverReports {
  readonly #driver: PlacementDriver
  readonly #kept = new WeakMap<DriverTerm, { readonly report: BottleneckReport | null; readonly untilMs: number }>()

  constructor(driver: PlacementDriver) {
    this.#driver = driver
  }

  /** Undefined on other nodes, and while the driver is still collecting heartbeats. */
  health(): PlacementHealth | undefined {
    const term = this.#driver.currentTerm
    const nodesOnly = term?.tryPicture({ hasRanges: false })
    if (term === undefined || nodesOnly === undefined) return undefined
    const health = placementHealth(nodesOnly, term.reportedRanges(), () => term.picture())
    return { ...health, bottleneck: this.bottleneck(term, nodesOnly) }
  }

  /** Every overview and status asks for this, so a large cluster keeps the answer for a while. */
  bottleneck(term: DriverTerm, { nodes, nowMs }: ClusterPicture): BottleneckReport | null {
    if (findBottleneck(nodes) === undefined) return null
    const kept = this.#kept.get(term)
    if (kept !== undefined && nowMs < kept.untilMs) return kept.report
    const picture = term.picture()
    const report = reportBottleneck(picture)
    this.#kept.set(term, { report, untilMs: nowMs + BOTTLENECK_KEPT_MS_PER_RANGE * picture.ranges.length })
    return report
  }
}
