import type { RebalancePlan, RebalancePlanRequest } from '@cordillera/api'
import { type Clock, CordilleraError, sleep } from '@cordillera/base'
import type { DriverTerm } from '../driver/driver-term.js'
import type { PlacementDriver } from '../driver/placement-driver.js'
import { Forecast } from '../rules/forecast.js'
import { Projection } from '../rules/projection.js'
import { holdOf, isLasting, obstacles, waits, withChange } from './blockers.js'
import { DueSplits } from './due-splits.js'
import { nodeFigures } from './node-figures.js'

/** A forecast gives up after this long, and reports the work that it has found. */
export const FORECAST_MS_MAX = 25_000
/** A forecast works for this long at a time, and then rests as long as it has worked. */
const SLICE_MS = 4

/** Works out what the rules would do after a change. The status is the plan of no change. */
export class Planner {
  readonly #clock: Clock
  readonly #driver: PlacementDriver
  readonly #dueSplits: DueSplits
  #isBusy = false

  constructor(clock: Clock, driver: PlacementDriver) {
    this.#clock = clock
    this.#driver = driver
    this.#dueSplits = new DueSplits(clock)
  }

  /** True while a forecast runs. */
  get isBusy(): boolean {
    return this.#isBusy
  }

  /** Makes one plan at a time. Callers retry after `UNAVAILABLE`, so there is no queue. */
  async plan(request: RebalancePlanRequest): Promise<RebalancePlan> {
    if (this.#isBusy) throw new CordilleraError('UNAVAILABLE', { detail: 'the driver is busy with another forecast' })
    const startMs = this.#clock.now()
    const { term } = this.#driver
    const present = term.picture()
    const newcomer = term.newcomer()
    const change = withChange(present, request)
    const { settings } = change.picture
    const now = new Projection({ ...change.picture, underWay: [] })
    const splits = { bySize: this.#dueSplits.bySize(present), forLoad: this.#dueSplits.forLoad(change.picture) }

    const forecast = new Forecast(change.picture)
    await this.#runInSlices(forecast, term, startMs)
    const { moves, bytes, transfers, isComplete } = forecast
    const end = new Projection(forecast.picture)

    const hasWork = moves + transfers + splits.forLoad.length > 0
    const hold = hasWork ? holdOf(settings) : undefined
    const blockers = [
      ...(hold === undefined ? [] : [hold]),
      ...change.blockers,
      ...obstacles(now, end, newcomer),
      ...waits(settings, newcomer, splits),
    ]
    return {
      feasible: !blockers.some(isLasting),
      nodes: nodeFigures(present, now, end, newcomer),
      loadResources: now.limits,
      moves,
      bytes,
      transfers,
      durationMsMin: forecast.copies.durationMsMin(forecast.picture),
      isComplete,
      blockers,
    }
  }

  /** Rests often, because the oracle shares this thread. Stops early if the driver is deposed. */
  async #runInSlices(forecast: Forecast, term: DriverTerm, startMs: number): Promise<void> {
    const clock = this.#clock
    let sliceStartMs = startMs
    this.#isBusy = true
    try {
      for (const _ of forecast.run()) {
        const workedMs = clock.now() - sliceStartMs
        if (workedMs < SLICE_MS) continue
        await sleep(clock, workedMs)
        sliceStartMs = clock.now()
        if (sliceStartMs - startMs > FORECAST_MS_MAX || this.#driver.term !== term) return
      }
    } finally {
      this.#isBusy = false
    }
  }
}
