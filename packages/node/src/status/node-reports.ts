import { type Clock, type Logger, type NodeId, type RangeId, waitAtMost } from '@cordillera/base'
import type { ClusterMembers, ConfigRows, Heartbeats, LoadMeter, PlacementDriver, Upgrades } from '@cordillera/cluster'
import type { RangeFinder } from '@cordillera/range-operations'
import { compareEpochs } from '@cordillera/ranges'
import type { Replica, Replicas } from '@cordillera/replicas'
import type { Router } from '@cordillera/router'
import { type Calls, defineCall, schema } from '@cordillera/rpc'
import type { StateStore } from '@cordillera/storage'
import type { Oracle } from '@cordillera/timestamps'
import * as v from 'valibot'
import type { FoundedIdentity } from '../joining/founding.js'
import type { ReplicaCensus } from '../metrics/replica-census.js'
import type { NodeVitals } from '../vitals/node-vitals.js'
import { type NodeReport, nodeReportSchema } from './admin.js'
import { type ClusterView, indexReports } from './cluster-view.js'
import type { LatencyWindow } from './latency-window.js'
import type { RangeReports } from './range-reports.js'

export interface NodeReportsDeps {
  readonly identity: FoundedIdentity
  readonly replicas: Replicas
  readonly state: StateStore
  readonly router: Router
  readonly calls: Calls
  readonly logger: Logger
  readonly finder: Pick<RangeFinder, 'newest' | 'survey'>
  readonly load: LoadMeter
  readonly heartbeats: Pick<Heartbeats, 'bytesOf'>
  readonly fsyncs: LatencyWindow
  readonly version: string
  readonly members: ClusterMembers
  readonly driver: Pick<PlacementDriver, 'decommissioned' | 'health'>
  readonly oracle: Pick<Oracle, 'oldestSnapshot' | 'aheadMs'>
  readonly census: ReplicaCensus
  readonly vitals: NodeVitals
  readonly upgrades: Pick<Upgrades, 'progress'>
  readonly backups: Pick<ConfigRows, 'lastBackupMs' | 'followLags'>
  readonly clock: Clock
  membership(): string
}

/**
 * `usage` measures the size of every replica. A range id does that for one, and leaves out all
 * others. `health` has only cached sizes, but includes the verdict of placement.
 */
type Purpose = 'usage' | 'health' | RangeId

const REPORT = defineCall({
  name: 'report',
  request: v.union([v.picklist(['usage', 'health']), schema.id]),
  reply: nodeReportSchema,
})

const CONCURRENT_LOOKUPS_MAX = 32

/** Reports on this node, and collects the reports of all nodes that answer in time. */
export class NodeReports {
  readonly #deps: NodeReportsDeps
  /** The nodes that had reported when {@link quickView} last asked for all descriptors. */
  #surveyed = ''

  constructor(deps: NodeReportsDeps) {
    this.#deps = deps
    deps.calls.handle(REPORT, (purpose) => this.#own(purpose))
  }

  async #own(purpose: Purpose): Promise<NodeReport> {
    const { identity, replicas, load, fsyncs, membership, driver, oracle, vitals } = this.#deps
    const { readsPerSec, writesPerSec } = load.total
    const ranges = await this.#ownRanges(purpose)
    return {
      nodeId: identity.nodeId,
      release: this.#deps.version,
      membership: membership(),
      decommissioned: [...new Set([...driver.decommissioned(), ...vitals.decommissioned])],
      store: replicas.stores.report,
      bytes: ranges.bytes.reduce((sum, bytes) => sum + Math.max(0, bytes), 0),
      readsPerSec,
      writesPerSec,
      fsyncP50Ms: fsyncs.percentile(0.5),
      fsyncP99Ms: fsyncs.percentile(0.99),
      ranges,
      quarantined: [...replicas.registry.quarantined].flatMap(([rangeId, { state, reason }]) => {
        return reason === 'given-up' ? [] : [{ rangeId, replicaId: state.replicaId, reason }]
      }),
      vitals: vitals.report(),
      upgrade: purpose === 'health' ? this.#deps.upgrades.progress() : undefined,
      followLags: this.#deps.backups.followLags(),
      timeAheadMs: oracle.aheadMs(),
      oldestSnapshot: this.#oldestSnapshot(),
      placement: (purpose === 'health' && driver.health()) || null,
    }
  }

  /** The etcd API holds a snapshot as old as the history on purpose, so that time does not count. */
  #oldestSnapshot(): NodeReport['oldestSnapshot'] {
    const { oracle, members, state } = this.#deps
    const oldest = oracle.oldestSnapshot()
    if (oldest === undefined) return null
    const { holder, ageMs } = oldest
    const servesEtcd = members.registered().some(({ nodeId, etcdAddress }) => nodeId === holder && etcdAddress)
    return { holder, ageMs: servesEtcd ? Math.max(0, ageMs - state.changes.limits.watchHistoryMs) : ageMs }
  }

  async #ownRanges(purpose: Purpose): Promise<RangeReports> {
    const { replicas, state, heartbeats, load, census } = this.#deps
    const asked = typeof purpose === 'number' ? [replicas.replica(purpose)] : [...replicas.replicas()]
    const isOpen = (replica: Replica | undefined): replica is Replica => replica?.isClosed === false
    const measured = new Map<Replica, number>()
    if (purpose !== 'health') {
      for (const replica of asked) {
        if (isOpen(replica)) measured.set(replica, (await state.sizeOf(replica.descriptor)).bytes)
      }
    }
    const open = asked.filter(isOpen)
    const loads = open.map(({ descriptor }) => load.of(descriptor.rangeId))
    return {
      rangeId: open.map(({ descriptor }) => descriptor.rangeId),
      version: open.map(({ descriptor }) => descriptor.epoch.version),
      confVersion: open.map(({ descriptor }) => descriptor.epoch.confVersion),
      replicaId: open.map(({ replicaId }) => replicaId),
      isLeader: open.map(({ core }) => (core.role === 'leader' ? 1 : 0)),
      leaderlessMs: open.map((replica) => census.leaderlessMs(replica)),
      term: open.map(({ core }) => core.term),
      commitIndex: open.map(({ core }) => core.commitIndex),
      appliedIndex: open.map(({ core }) => core.appliedIndex),
      lastIndex: open.map(({ core }) => core.lastIndex),
      readsPerSec: loads.map(({ readsPerSec }) => readsPerSec),
      writesPerSec: loads.map(({ writesPerSec }) => writesPerSec),
      bytes: open.map((replica) => measured.get(replica) ?? heartbeats.bytesOf(replica.descriptor) ?? -1),
    }
  }

  /** With `rangeId`, the reports may cover only that range. */
  async view(rangeId?: RangeId): Promise<ClusterView> {
    const reports = new Map<NodeId, NodeReport>()
    await this.#collect(rangeId ?? 'usage', reports)
    // Only the reports on its neighbours can show that a range was merged away.
    const hasLeader = [...reports.values()].some(({ ranges }) => ranges.isLeader[0] === 1)
    if (rangeId !== undefined && !hasLeader) return this.view()
    await this.#learnNewer(reports)
    return this.#viewOf(reports)
  }

  /** Like {@link healthView}, but fetches descriptors only if the cached ones may be outdated. */
  async quickView(): Promise<ClusterView> {
    const reports = new Map<NodeId, NodeReport>()
    await this.#collect('health', reports)
    const nodes = [...reports.keys()].sort().join()
    if (nodes !== this.#surveyed || this.#newerRanges(reports).length > 0) {
      this.#surveyed = nodes
      await this.#deps.finder.survey([{ start: '', end: null }], reports.keys())
    }
    return this.#viewOf(reports)
  }

  /** Waits for no disk, and also finds ranges that have no leader. */
  async healthView(timeoutMs: number): Promise<ClusterView> {
    const { clock, finder } = this.#deps
    const reports = new Map<NodeId, NodeReport>()
    const asked = Promise.all([this.#collect('health', reports), finder.survey([{ start: '', end: null }])])
    await waitAtMost(clock, timeoutMs, asked)
    return this.#viewOf(new Map(reports))
  }

  async #collect(purpose: Purpose, reports: Map<NodeId, NodeReport>): Promise<void> {
    const { calls, logger, members } = this.#deps
    reports.set(calls.self, await this.#own(purpose))
    const asked = members.nodeIds().map(async (node) => {
      if (node === calls.self || !calls.canReach(node)) return
      try {
        reports.set(node, await calls.ask(node, REPORT, purpose))
      } catch (error) {
        logger.debug('report-missing', { node, error: String(error) })
      }
    })
    await Promise.all(asked)
  }

  #viewOf(reports: ReadonlyMap<NodeId, NodeReport>): ClusterView {
    const { identity, router, members, version } = this.#deps
    const [registered, descriptors] = [members.registered(), [...router.descriptors()]]
    const { lastBackupMs } = this.#deps.backups
    return {
      clusterId: identity.clusterId,
      version,
      lastBackupMs,
      registered,
      descriptors,
      reports,
      reportOf: indexReports(reports),
    }
  }

  async #learnNewer(reports: ReadonlyMap<NodeId, NodeReport>): Promise<void> {
    const { finder } = this.#deps
    const left = this.#newerRanges(reports)
    while (left.length > 0)
      await Promise.all(left.splice(0, CONCURRENT_LOOKUPS_MAX).map((rangeId) => finder.newest(rangeId)))
  }

  /** The ranges whose leaders report a newer epoch than the router has cached. */
  #newerRanges(reports: ReadonlyMap<NodeId, NodeReport>): RangeId[] {
    const newer = new Set<RangeId>()
    for (const { ranges } of reports.values()) {
      ranges.rangeId.forEach((rangeId, at) => {
        if (ranges.isLeader[at] !== 1) return
        const known = this.#deps.router.descriptorOf(rangeId)
        const epoch = { version: ranges.version[at]!, confVersion: ranges.confVersion[at]! }
        if (known === undefined || compareEpochs(epoch, known.epoch) > 0) newer.add(rangeId)
      })
    }
    return [...newer]
  }
}
