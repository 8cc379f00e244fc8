import type {
  ClusterInfo,
  Heat,
  NodeInfo,
  Overview,
  RangeDecision,
  RangeFilter,
  RangeList,
  Traffic,
} from '@cordillera/api'
import {
  type Diagnosis,
  type Finding,
  type IdleTimers,
  type Incarnation,
  isInterruption,
  type NodeId,
  notFound,
  type RangeId,
  type RequestCounter,
  type Timer,
  unavailable,
} from '@cordillera/base'
import {
  AdminCommandHandler,
  countMachines,
  effectiveReplicas,
  type HeartbeatAnswer,
  PlacementHealthReporter,
  RebalanceReporter,
} from '@cordillera/placement'
import { buildRecovery } from '@cordillera/range-operations'
import { gapsBetween, spansOverlap } from '@cordillera/ranges'
import { collectDoctorInput } from './doctor/collect-doctor-input.js'
import { checkContention } from './doctor/contention-check.js'
import { diagnose } from './doctor/diagnose.js'
import { DoctorInput } from './doctor/doctor-input.js'
import type { HealthContext } from './health-context.js'
import { NodeHealthStats } from './health-stats/node-health-stats.js'
import { ClientCallMeter } from './metrics/client-call-meter.js'
import { type NodeMetrics, readMetrics } from './metrics/metric-list.js'
import { ReplicaStatusCounter } from './metrics/replica-status-counter.js'
import { StoreSizeCache } from './metrics/store-size-cache.js'
import { describeOverview } from './overview.js'
import { ClusterDiagnostics } from './status/cluster-diagnostics.js'
import { ALL_KEYS, describeCluster, describeNode, describePage, pageSpan } from './status/cluster-view.js'
import { NodeReportCollector } from './status/node-report-collector.js'
import { RangeLoadHistory } from './status/range-load-history.js'
import { TrafficHistory } from './status/traffic-history.js'

/** How long an overview may repeat findings while it is unclear whether a node is down. */
const FINDINGS_KEPT_MS = 5_000
/** Outlasts an election, and ends before the five seconds that a request has by default. */
const REGISTRY_READ_MS = 3_000

/**
 * The entry to the folders `health-stats`, `metrics`, `status` and `doctor`: everything that a node
 * can tell about itself and its cluster. None of it needs a quorum. It also lets the placement
 * driver answer commands, such as a recovery. A standalone database needs none of that, and does not
 * load this file.
 */
export class NodeHealth {
  readonly stats: NodeHealthStats
  readonly diagnostics: ClusterDiagnostics
  readonly rebalances: RebalanceReporter
  readonly requests: RequestCounter | undefined
  readonly clientCallMeter: ClientCallMeter | undefined
  readonly #deps: HealthContext
  readonly #statusCounter: ReplicaStatusCounter
  readonly #sizes: StoreSizeCache
  readonly #reports: NodeReportCollector
  readonly #heat: RangeLoadHistory
  readonly #traffic: TrafficHistory
  #lastFindings: { readonly findings: readonly Finding[]; readonly atMs: number } | undefined

  constructor(deps: HealthContext) {
    const { identity, config, platform, clock, logger, rpc, members, membership } = deps
    const { log, stateStore, fsyncs, space, replicas, router, oracle, operations, finder } = deps
    const { load, driver, placement, heartbeats, upgrades, backups } = deps
    const healthStats = new NodeHealthStats(deps)
    this.#deps = deps
    this.stats = healthStats
    this.requests = platform.requests
    this.clientCallMeter = platform.requests && new ClientCallMeter(clock, platform.requests)
    this.diagnostics = new ClusterDiagnostics(
      { rpc, clock: platform.clock, random: platform.random },
      platform.diagnostics,
    )
    const placementReporter = new PlacementHealthReporter(clock, driver)
    // The constructor registers the handlers of the commands, so nothing needs the object.
    new AdminCommandHandler({ clock, rpc, members, operations, driver })
    operations.enableRecovery(buildRecovery)
    this.rebalances = new RebalanceReporter({ clock, rpc, replicas, driver, placementReporter, placement })
    this.#statusCounter = new ReplicaStatusCounter({ clock, rpc, members, replicas, healthStats })
    this.#sizes = new StoreSizeCache({ platform, logger, log, stateStore, space, replicas })
    this.#reports = new NodeReportCollector({
      identity,
      config,
      clock,
      logger,
      rpc,
      members,
      stateStore,
      fsyncs,
      replicas,
      router,
      finder,
      oracle,
      load,
      heartbeats,
      upgrades,
      backups,
      membership,
      healthStats,
      placementReporter,
      statusCounter: this.#statusCounter,
      sizes: this.#sizes,
      requestRates: () => this.#traffic.latest,
    })
    this.#heat = new RangeLoadHistory({ identity, clock, rpc, members, replicas, router, healthStats })
    this.#traffic = new TrafficHistory({ clock, rpc, members, requests: () => platform.requests?.totals() })
  }

  startTimer(idleTimers: IdleTimers): Timer {
    return this.stats.start(idleTimers)
  }

  onLinkUp(node: NodeId, incarnation: Incarnation): void {
    this.stats.clockMonitor.onLinkUp(node)
    this.stats.linkMonitor.onLinkUp(node, incarnation)
  }

  onLinkDown(node: NodeId, isAnnounced: boolean): void {
    this.stats.onLinkDown(node, isAnnounced)
  }

  onSecond(): void {
    this.#statusCounter.onSecond()
    this.stats.onSecond()
    this.#heat.onSecond()
    this.#traffic.onSecond()
  }

  onHeartbeatAnswer({ decommissioned, settings }: HeartbeatAnswer): void {
    if (decommissioned !== undefined) this.stats.decommissioned = decommissioned
    if (settings === undefined) return
    this.#statusCounter.replicasSetting = settings.replicas
    const { members, replicas } = this.#deps
    const staying = members.registered().filter(({ nodeId }) => !this.stats.decommissioned.includes(nodeId))
    replicas.limitSnapshots(
      settings.snapshotBytesPerSecMax,
      effectiveReplicas(settings.replicas, countMachines(staying)),
    )
  }

  metrics(): NodeMetrics {
    void this.#sizes.refresh()
    const { platform, protocol, links, log, stateStore, storeMonitor, resources, replicas } = this.#deps
    const { router, timestamps, operations, watches, reachability, upgrades, backups } = this.#deps
    return readMetrics({
      platform,
      protocol,
      links,
      log,
      stateStore,
      storeMonitor,
      resources,
      replicas,
      router,
      timestamps,
      operations,
      watches,
      reachability,
      upgrades,
      backups,
      replicaCounts: this.#statusCounter.count(),
      healthStats: this.stats,
      sizes: this.#sizes,
      rebalance: this.rebalances.sample(),
    })
  }

  async cluster(): Promise<ClusterInfo> {
    const input = await this.#doctorInput()
    return describeCluster(input.view, diagnose(input).findings)
  }

  async doctor(): Promise<Diagnosis> {
    return diagnose(await this.#doctorInput())
  }

  async nodes(): Promise<NodeInfo[]> {
    const view = await this.#reports.view(ALL_KEYS)
    const input = new DoctorInput(view, this.#deps.rpc.self, this.#deps.clock.wallMs())
    return view.registered.map((node) => {
      const silentSince = input.silentSince(node.nodeId)
      return { ...describeNode(view, node), ...(silentSince !== null && { silentSince }) }
    })
  }

  /** The row that `range explain` adds for a contended range. */
  async explainContention(rangeId: RangeId): Promise<RangeDecision[]> {
    const { router, rpc, clock } = this.#deps
    const descriptor = router.descriptorOf(rangeId)
    if (descriptor === undefined) return []
    const view = await this.#reports.view({ start: descriptor.start, end: descriptor.end })
    const input = new DoctorInput(view, rpc.self, clock.wallMs())
    return Array.from(checkContention(input), ({ code, title, cause, next }) => {
      return {
        at: input.timeAgo(0),
        kind: 'contention',
        verdict: 'no',
        code,
        detail: `${title}. ${cause} Next: ${next}`,
      }
    })
  }

  /** Nodes report only on the ranges of the page. */
  async ranges(filter: RangeFilter): Promise<RangeList> {
    const { router, finder } = this.#deps
    const { rangeId } = filter
    if (rangeId !== undefined && router.descriptorOf(rangeId) === undefined) await finder.newestOrAbsent(rangeId)
    const page = pageSpan(router.descriptors(), filter)
    if (page === undefined) return { ranges: [] }
    const view = await this.#reports.view(page.span)
    const list = describePage(view, filter, page.next)
    if (!gapsBetween(view.descriptors).some((gap) => spansOverlap(gap, page.span))) return list
    if (filter.key !== undefined) throw unavailable('no node that answers knows the range of this key')
    return rangeId === undefined ? { ...list, incomplete: true } : list
  }

  /**
   * Rejects with `NOT_FOUND` unless the node is a member. This node may have missed a join, so it
   * reads the registry before it says so, and rejects with `UNAVAILABLE` if it cannot.
   */
  async requireNode(nodeId: NodeId): Promise<void> {
    const { members, clock } = this.#deps
    if (members.nodeIds().includes(nodeId)) return
    await members.reload(clock.now() + REGISTRY_READ_MS).catch((error) => {
      throw isInterruption(error)
        ? unavailable(`cannot tell whether there is a node ${nodeId}: ${error.message}`)
        : error
    })
    if (!members.nodeIds().includes(nodeId)) throw notFound(`there is no node ${nodeId}`)
  }

  async setWeight(nodeId: NodeId, weight: number): Promise<void> {
    const { members } = this.#deps
    await this.requireNode(nodeId)
    // Only its registration says whether it is a sibling.
    if (members.registered().every((node) => node.nodeId !== nodeId)) {
      throw unavailable(`node ${nodeId} has not finished joining`)
    }
    await members.setWeight(nodeId, weight)
  }

  /**
   * Shows a node that has just died at once. Its peers need a moment to agree on that, so the last
   * findings stay until then. Without recent findings, it waits like {@link doctor}.
   */
  async overview(): Promise<Overview> {
    const { clock, rpc } = this.#deps
    let input = new DoctorInput(await this.#reports.view('health'), rpc.self, clock.wallMs())
    let last = this.#lastFindings
    if (input.isClear || last === undefined || clock.now() - last.atMs > FINDINGS_KEPT_MS) {
      if (!input.isClear) input = await this.#doctorInput()
      last = { findings: diagnose(input).findings, atMs: clock.now() }
      this.#lastFindings = last
    }
    return describeOverview(input, describeCluster(input.view, last.findings))
  }

  heat(): Promise<Heat> {
    return this.#heat.collect()
  }

  traffic(): Promise<Traffic> {
    return this.#traffic.collect()
  }

  #doctorInput(): Promise<DoctorInput> {
    return collectDoctorInput(this.#reports, this.#deps.clock, this.#deps.rpc.self)
  }
}
