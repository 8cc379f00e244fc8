import { type NodeId, waitAtMost } from '@cordillera/base'
import type { PlacementHealthReporter } from '@cordillera/placement'
import { compareEpochs, type Span, spansOverlap } from '@cordillera/ranges'
import type { Replica } from '@cordillera/replicas'
import { defineRpc, schema } from '@cordillera/rpc'
import * as v from 'valibot'
import type { HealthContext } from '../health-context.js'
import type { NodeHealthStats } from '../health-stats/node-health-stats.js'
import type { ReplicaStatusCounter } from '../metrics/replica-status-counter.js'
import { MEASURED_REPLICAS_MAX, type StoreSizeCache } from '../metrics/store-size-cache.js'
import { ALL_KEYS, type ClusterView, indexReports, unreportedSpans } from './cluster-view.js'
import { type NodeReport, nodeReportSchema } from './node-report.js'
import type { RangeReports } from './range-reports.js'

export interface NodeReportCollectorDeps
  extends Pick<
    HealthContext,
    | 'identity'
    | 'config'
    | 'clock'
    | 'logger'
    | 'rpc'
    | 'members'
    | 'stateStore'
    | 'fsyncs'
    | 'replicas'
    | 'router'
    | 'finder'
    | 'oracle'
    | 'load'
    | 'heartbeats'
    | 'upgrades'
    | 'backups'
    | 'membership'
  > {
  readonly statusCounter: ReplicaStatusCounter
  readonly placementReporter: PlacementHealthReporter
  readonly sizes: StoreSizeCache
  readonly healthStats: NodeHealthStats
  requestRates(): Pick<NodeReport, 'readsPerSec' | 'writesPerSec'>
}

/**
 * A span asks for the replicas that overlap it, and may wait for the disk to measure them. `health`
 * covers all replicas, and includes the verdict of placement. It has only cached sizes.
 */
type Purpose = Span | 'health'

const REPORT = defineRpc({
  name: 'report',
  request: v.union([v.literal('health'), schema.span]),
  reply: nodeReportSchema,
})

/** Reports on this node, and collects the reports of all nodes that answer in time. */
export class NodeReportCollector {
  readonly #deps: NodeReportCollectorDeps

  constructor(deps: NodeReportCollectorDeps) {
    this.#deps = deps
    deps.rpc.handle(REPORT, (purpose) => this.#own(purpose))
  }

  async #own(purpose: Purpose): Promise<NodeReport> {
    const { identity, replicas, fsyncs, membership, placementReporter, oracle, healthStats, stateStore } = this.#deps
    const { readsPerSec, writesPerSec } = this.#deps.requestRates()
    const disk = purpose === 'health' ? undefined : await this.#deps.sizes.measureUse()
    const ranges = await this.#ownRanges(purpose)
    const lacksSizes = purpose !== 'health' && ranges.bytes.includes(-1)
    const sizes = lacksSizes ? [(await stateStore.sizes.sizeOf(purpose)).bytes] : ranges.bytes
    const placement = purpose === 'health' ? await placementReporter.health() : undefined
    return {
      nodeId: identity.nodeId,
      release: this.#deps.config.release.name,
      membership: membership(),
      decommissioned: [...healthStats.decommissioned],
      driver: placementReporter.outcomes(),
      store: replicas.storeMonitor.report,
      bytes: sizes.reduce((sum, bytes) => sum + Math.max(0, bytes), 0),
      disk,
      readsPerSec,
      writesPerSec,
      fsyncP50Ms: fsyncs.percentile(0.5),
      fsyncP99Ms: fsyncs.percentile(0.99),
      ranges,
      quarantined: [...replicas.registry.quarantined].flatMap(([rangeId, { state, reason, exception }]) => {
        return reason === 'given-up' ? [] : [{ rangeId, replicaId: state.replicaId, reason, exception }]
      }),
      healthStats: healthStats.report(),
      upgrade: purpose === 'health' ? this.#deps.upgrades.progress() : undefined,
      followLags: this.#deps.backups.followLags(),
      timeAheadMs: oracle.aheadMs(),
      oldestSnapshot: this.#oldestSnapshot(),
      placement: placement ?? null,
    }
  }

  /** The etcd API holds a snapshot as old as the history on purpose, so that time does not count. */
  #oldestSnapshot(): NodeReport['oldestSnapshot'] {
    const { oracle, members, stateStore } = this.#deps
    const oldest = oracle.oldestSnapshot()
    if (oldest === undefined) return null
    const { holder, ageMs } = oldest
    const servesEtcd = members.registered().some(({ nodeId, etcdAddress }) => nodeId === holder && etcdAddress)
    return { holder, ageMs: servesEtcd ? Math.max(0, ageMs - stateStore.changes.limits.watchHistoryMs) : ageMs }
  }

  async #ownRanges(purpose: Purpose): Promise<RangeReports> {
    const { replicas, stateStore, heartbeats, load, statusCounter } = this.#deps
    const span = spanOf(purpose)
    const asked = [...replicas.replicas()].filter(({ descriptor }) => spansOverlap(descriptor, span))
    const measured = new Map<Replica, number>()
    if (purpose !== 'health') {
      // A long report uses the sizes that leaders have measured for their heartbeats.
      for (const replica of asked.length <= MEASURED_REPLICAS_MAX
        ? asked
        : asked.filter((one) => this.#lacksSize(one))) {
        if (!replica.isClosed) measured.set(replica, (await stateStore.sizes.sizeOf(replica.descriptor)).bytes)
      }
    }
    const open = asked.filter(({ isClosed }) => !isClosed)
    const loads = open.map(({ descriptor }) => load.of(descriptor.rangeId))
    return {
      rangeId: open.map(({ descriptor }) => descriptor.rangeId),
      version: open.map(({ descriptor }) => descriptor.epoch.version),
      confVersion: open.map(({ descriptor }) => descriptor.epoch.confVersion),
      replicaId: open.map(({ replicaId }) => replicaId),
      isLeader: open.map(({ core }) => (core.role === 'leader' ? 1 : 0)),
      leaderlessMs: open.map((replica) => statusCounter.leaderlessMs(replica)),
      term: open.map(({ core }) => core.term),
      commitIndex: open.map(({ core }) => core.commitIndex),
      appliedIndex: open.map(({ core }) => core.appliedIndex),
      lastIndex: open.map(({ core }) => core.lastIndex),
      readsPerSec: loads.map(({ readsPerSec }) => readsPerSec),
      writesPerSec: loads.map(({ writesPerSec }) => writesPerSec),
      bytes: open.map((replica) => measured.get(replica) ?? heartbeats.bytesOf(replica.descriptor) ?? -1),
    }
  }

  /** True if no leader can be expected to report the size of the range. */
  #lacksSize({ core, leaderNode, descriptor }: Replica): boolean {
    return core.role === 'leader' ? this.#deps.heartbeats.bytesOf(descriptor) === undefined : leaderNode === 0
  }

  /** Descriptors travel only if the reports do not confirm the cached ones. Fills `reports`. */
  async view(purpose: Purpose, reports: Map<NodeId, NodeReport> = new Map()): Promise<ClusterView> {
    const span = spanOf(purpose)
    await this.#collect(purpose, reports)
    const view = this.#viewOf(reports, span)
    // A range whose nodes are all silent is known only to routing caches.
    const unreported = unreportedSpans(view, span)
    if (unreported.length === 0) return view
    await this.#deps.finder.fetchCached(unreported, reports.keys())
    return this.#viewOf(reports, span)
  }

  /** Uses the reports that have arrived when the time is up. */
  async healthView(timeoutMs: number): Promise<ClusterView> {
    const reports = new Map<NodeId, NodeReport>()
    await waitAtMost(this.#deps.clock, timeoutMs, this.view('health', reports))
    return this.#viewOf(new Map(reports), ALL_KEYS)
  }

  async #collect(purpose: Purpose, reports: Map<NodeId, NodeReport>): Promise<void> {
    const { rpc, logger, members, finder } = this.#deps
    reports.set(rpc.self, await this.#own(purpose))
    const asked = members.nodeIds().map(async (node) => {
      if (node === rpc.self || !rpc.canReach(node)) return
      try {
        const report = await rpc.call(node, REPORT, purpose)
        reports.set(node, report)
        if (this.#hasNewerEpoch(report)) await finder.refresh([node])
      } catch (error) {
        logger.debug('report-missing', { node, error: String(error) })
      }
    })
    await Promise.all(asked)
  }

  /** True if any replica is ahead of the router's cache. */
  #hasNewerEpoch({ ranges }: NodeReport): boolean {
    return ranges.rangeId.some((rangeId, at) => {
      const known = this.#deps.router.descriptorOf(rangeId)
      const epoch = { version: ranges.version[at]!, confVersion: ranges.confVersion[at]! }
      return known === undefined || compareEpochs(epoch, known.epoch) > 0
    })
  }

  #viewOf(reports: ReadonlyMap<NodeId, NodeReport>, span: Span): ClusterView {
    const { identity, router, members, config, backups } = this.#deps
    return {
      clusterId: identity.clusterId,
      version: config.release.name,
      lastBackupMs: backups.lastBackupMs,
      registered: members.registered(),
      descriptors: router.descriptors().filter((descriptor) => spansOverlap(descriptor, span)),
      reports,
      reportOf: indexReports(reports),
    }
  }
}

function spanOf(purpose: Purpose): Span {
  return purpose === 'health' ? ALL_KEYS : purpose
}
