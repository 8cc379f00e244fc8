import type { RebalanceNode, RebalancePlan, RebalancePlanRequest, RebalanceStatus } from '@cordillera/api'
import { CordilleraError, isoTime, sleep, waitAtMost } from '@cordillera/base'
import { SYSTEM_RANGE_ID } from '@cordillera/ranges'
import * as v from 'valibot'
import type { ClusterContext } from '../cluster-context.js'
import { command } from '../driver/commands.js'
import type { DriverReports } from '../driver/driver-reports.js'
import type { OnDone } from '../driver/driver-term.js'
import type { PlacementDriver } from '../driver/placement-driver.js'
import { SAMPLES_MIN } from '../heartbeats/load-sampler.js'
import type { PlacementClient } from '../placement-client.js'
import { bottlenecksOf } from '../rules/bottleneck.js'
import { type ClusterPicture, copiedBytes, type PlacementSettings } from '../rules/cluster-picture.js'
import { CopySpeed } from '../rules/copy-speed.js'
import { listRanges } from '../rules/describe.js'
import { Forecast } from '../rules/forecast.js'
import { type ProjectedNode, type ProjectedRange, Projection } from '../rules/projection.js'
import { REASONS } from '../rules/reasons.js'
import { dueLoadSplits } from '../rules/remedy.js'
import { obstacles, withChange } from './blockers.js'

export interface RebalancesDeps extends ClusterContext {
  readonly driver: PlacementDriver
  readonly driverReports: Pick<DriverReports, 'bottleneck'>
  readonly placement: PlacementClient
}

/** A forecast gives up after this long, and reports the work that it has found. */
const FORECAST_MS_MAX = 25_000
/** A forecast works for this long at a time, and then rests as long as it has worked. */
const SLICE_MS = 4
/** A status is kept this many times as long as it took, so polling costs 5 % of a core at most. */
const KEPT_FACTOR = 10
const SAMPLE_MS = 5_000
/** A large range that has not split after this long may have no split key. */
const SPLIT_MS = 30_000
/** Blockers that end by themselves or with one command. No plan fails on them. */
const PASSING = ['paused', 'placement-off', 'node-down', 'node-joining', 'no-leader', 'scattering', 'splitting']

/** The routes check requests and filter answers, and only nodes may make these calls. */
const checked = <T>() => v.custom<T>((value) => typeof value === 'object' && value !== null)
const STATUS = command('rebalance-status', v.null(), checked<RebalanceStatus>())
const PLAN = command('rebalance-plan', checked<RebalancePlanRequest>(), checked<RebalancePlan>(), 2 * FORECAST_MS_MAX)

/** Any node takes questions about rebalancing here, and the placement driver answers them. */
export class Rebalances {
  readonly status = () => this.#deps.placement.ask(STATUS, null)
  readonly plan = (request: RebalancePlanRequest) => this.#deps.placement.ask(PLAN, request)
  readonly #deps: RebalancesDeps
  readonly #speed = new CopySpeed()
  #known: { plan: RebalancePlan; balanced: boolean; key: string; state: string; untilMs: number } | undefined
  #sampled: { status?: RebalanceStatus | undefined; untilMs: number } = { untilMs: 0 }
  #isBusy = false
  #done = { movesDone: 0, bytesDone: 0 }
  #progressAtMs = 0
  #large = { key: '', sinceMs: 0 }
  /** Since when each range that should split for load has lacked a key, by id and version. */
  #keylessSinceMs = new Map<string, number>()

  constructor(deps: RebalancesDeps) {
    this.#deps = deps
    deps.calls.handle(STATUS, () => this.#status())
    deps.calls.handle(PLAN, (request) => this.#forecast(request))
    deps.driver.onDone = this.#onDone
  }

  /** For metrics: returns an earlier status, and starts on the next. Only the driver has one. */
  sample(): RebalanceStatus | undefined {
    const nowMs = this.#deps.clock.now()
    if (nowMs < this.#sampled.untilMs) return this.#sampled.status
    this.#sampled.untilMs = nowMs + SAMPLE_MS
    const next = this.#status().catch(() => undefined)
    void next.then((status) => Object.assign(this.#sampled, { status }))
    return this.#sampled.status
  }

  async #status(): Promise<RebalanceStatus> {
    const { clock, driver } = this.#deps
    const nodesOnly = driver.term.picture({ hasRanges: false })
    const { nodes, settings, underWay } = nodesOnly
    const bottleneck = this.#deps.driverReports.bottleneck(driver.term, nodesOnly)
    const states = nodes.map(({ membership, contact, isUnhealthy }) => [membership, contact, isUnhealthy])
    const key = JSON.stringify([states, { ...settings, pausedForMs: settings.pausedForMs > 0 }, driver.term.newcomer()])
    let known = this.#known?.key === key ? this.#known : undefined
    const isIdle = known?.balanced && known.state === this.#state() && underWay.length === 0
    if (known === undefined || (!isIdle && clock.now() >= known.untilMs)) {
      // Old figures are better than a long wait, but `balanced` must never be an old one.
      if (known?.balanced !== false) known = await this.#refresh(key)
      else if (!this.#isBusy) known = (await waitAtMost(clock, 1_000, this.#refresh(key))) ?? known
    }
    const [{ balanced }, { feasible, ...work }] = [known, known.plan]
    const isCopying = underWay.some(({ rangeId }) => driver.term.operators.isCopying(`range ${rangeId}`))
    if (balanced || isCopying || holdOf(settings)) this.#progressAtMs = clock.now()
    const until = Number.isFinite(settings.pausedForMs) ? isoTime(clock.wallMs() + settings.pausedForMs) : null
    const progress = { ...this.#done, stalledMs: Math.round(clock.now() - this.#progressAtMs) }
    if (balanced) this.#done = { movesDone: 0, bytesDone: 0 }
    return { balanced, pause: settings.pausedForMs > 0 ? { until } : null, bottleneck, ...work, ...progress }
  }

  /** A resource that fills can make a split due, although no range has changed. */
  #state(): string {
    const { clock, driver } = this.#deps
    const bottlenecks = bottlenecksOf(driver.term.picture({ hasRanges: false }).nodes)
    return driver.term.fingerprint(clock.now()) + bottlenecks.map(({ nodeId, resource }) => `${nodeId}:${resource}`)
  }

  async #refresh(key: string) {
    const { clock } = this.#deps
    const [startMs, state] = [clock.now(), this.#state()]
    const plan = await this.#forecast({})
    const balanced = plan.isComplete && plan.moves + plan.transfers + plan.blockers.length === 0
    // Nobody may have asked for hours, or another node was the driver meanwhile.
    if (this.#known?.balanced !== false || startMs - this.#known.untilMs > 120_000) this.#progressAtMs = startMs
    this.#known = { plan, balanced, key, state, untilMs: clock.now() + KEPT_FACTOR * (clock.now() - startMs) }
    return this.#known
  }

  /** Runs one forecast at a time. Callers retry after `UNAVAILABLE`, so there is no queue. */
  async #forecast(request: RebalancePlanRequest): Promise<RebalancePlan> {
    if (this.#isBusy) throw new CordilleraError('UNAVAILABLE', { detail: 'the driver is busy with another forecast' })
    const { clock, driver } = this.#deps
    const { term } = driver
    let sliceStartMs = clock.now()
    const [present, newcomer] = [term.picture(), term.newcomer()]
    const { picture, blockers } = withChange(present, request)
    const now = new Projection({ ...picture, underWay: [] })
    const busy = this.#aboutToSplitForLoad(picture)
    const forecast = new Forecast(picture)
    const deadlineMs = clock.now() + FORECAST_MS_MAX
    for (const _ of forecast.run()) {
      if (clock.now() - sliceStartMs < SLICE_MS) continue
      this.#isBusy = true
      await sleep(clock, clock.now() - sliceStartMs)
      this.#isBusy = false
      sliceStartMs = clock.now()
      if (sliceStartMs > deadlineMs || driver.term !== term) break
    }
    const { moves, transfers, copies, isComplete } = forecast
    const end = new Projection(forecast.picture)
    blockers.push(...obstacles(now, end))
    if (newcomer !== undefined) blockers.push({ code: 'node-joining', detail: `node ${newcomer} has just joined` })
    if (picture.settings.isScattering) blockers.push({ code: 'scattering', detail: REASONS.scattering })
    const large = this.#aboutToSplit(present)
    if (large.length > 0) blockers.push({ code: 'splitting', detail: `${listRanges(large)}: waiting to split by size` })
    if (busy.length > 0) blockers.push({ code: 'splitting', detail: `${listRanges(busy)}: waiting to split for load` })
    const hold = moves + transfers + busy.length > 0 && holdOf(picture.settings)
    if (hold) blockers.unshift({ code: hold, detail: REASONS[hold] })
    const slowdown = this.#speed.slowdownOf(copies)
    const durationMs = Math.ceil(Math.max(copies.fullSpeedMs * (slowdown ?? 1), moves + transfers > 0 ? 1_000 : 0))
    const rate = { durationMs, bytesPerSec: (copies.bytes * 1_000) / (durationMs || 1), isRateMeasured: !!slowdown }
    const nodes = picture.nodes.flatMap(({ nodeId, membership, contact }, at): RebalanceNode | [] => {
      if (membership === 'decommissioned') return []
      const ofMember = at >= present.nodes.length ? 'new' : contact.kind === 'up' ? 'live' : 'down'
      const state = membership === 'member' ? ofMember : membership
      return { nodeId, state, now: shareOf(now.nodes[at]!), target: shareOf(end.nodes[at]!) }
    })
    const feasible = blockers.every(({ code }) => PASSING.includes(code))
    return { feasible, nodes, moves, bytes: copies.bytes, transfers, ...rate, isComplete, blockers }
  }

  /** The model does not split, but the halves will have to be balanced too. */
  #aboutToSplit({ ranges, settings }: ClusterPicture) {
    const nowMs = this.#deps.clock.now()
    const large = ranges
      .filter(({ bytes, descriptor }) => bytes > settings.rangeSplitBytes && descriptor.rangeId !== SYSTEM_RANGE_ID)
      .map(({ descriptor }) => descriptor)
    const key = large.map(({ rangeId, epoch }) => `${rangeId}:${epoch.version}`).join()
    if (key !== this.#large.key) this.#large = { key, sinceMs: nowMs }
    return nowMs - this.#large.sinceMs < SPLIT_MS ? large : []
  }

  /**
   * Leaves out a range whose samples have had time to show a split key, because it may have none.
   */
  #aboutToSplitForLoad(cluster: ClusterPicture): ProjectedRange[] {
    const [nowMs, former] = [this.#deps.clock.now(), this.#keylessSinceMs]
    this.#keylessSinceMs = new Map()
    return dueLoadSplits(cluster).filter(({ rangeId, requests, picture }) => {
      if (picture.loadSplit?.kind === 'key') return true
      const key = `${rangeId}:${picture.descriptor.epoch.version}`
      const sinceMs = former.get(key) ?? nowMs
      this.#keylessSinceMs.set(key, sinceMs)
      return nowMs - sinceMs < SPLIT_MS + (1_000 * SAMPLES_MIN) / requests
    })
  }

  readonly #onDone: OnDone = ({ task, startedAtMs }, range, limits) => {
    const { clock } = this.#deps
    // Splits, and leaders that follow the load, must not hide that no replica moves.
    const { moves = 0, blockers = [] } = this.#known?.plan ?? {}
    const isBlocked = blockers.some(({ code }) => code !== 'splitting' && code !== 'scattering')
    if (moves === 0 && !isBlocked) this.#progressAtMs = clock.now()
    if (task.kind !== 'change-replicas') return
    this.#progressAtMs = clock.now()
    this.#done.movesDone++
    if (task.add === undefined) return
    this.#done.bytesDone += copiedBytes(range)
    const startMs = clock.now() - Math.max(1, clock.wallMs() - startedAtMs)
    this.#speed.onCopied(startMs, clock.now(), range.leader, task.add, copiedBytes(range), limits)
  }
}

function holdOf({ placementEnabled, pausedForMs }: PlacementSettings) {
  return placementEnabled ? pausedForMs > 0 && 'paused' : 'placement-off'
}

function shareOf({ replicas, leaders, load, held }: ProjectedNode): RebalanceNode['now'] {
  const bytes = held.reduce((sum, { picture }) => sum + copiedBytes(picture), 0)
  return { replicas, leaders, bytes, load: Math.round(load) }
}
