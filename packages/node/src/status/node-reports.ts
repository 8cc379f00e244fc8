import type { Clock, Logger, NodeId, RangeId } from '@cordillera/base'
import type { ClusterMembers, ConfigRows, Heartbeats, LoadMeter, PlacementDriver, Upgrades } from '@cordillera/cluster'
import type { RangeFinder } from '@cordillera/range-operations'
import { compareEpochs } from '@cordillera/ranges'
import { type Replicas, reportRange } from '@cordillera/replicas'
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
import { encodeRangeReport, type NodeRangeReport } from './range-reports.js'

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
  readonly oracle: Pick<Oracle, 'oldestSnapshot'>
  readonly census: ReplicaCensus
  readonly vitals: NodeVitals
  readonly upgrades: Pick<Upgrades, 'progress'>
  readonly backups: Pick<ConfigRows, 'lastBackupMs'>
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
  encodeReply: (report) => ({ ...report, ranges: report.ranges.map(encodeRangeReport) }),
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
    const { identity, replicas, state, load, fsyncs, membership, driver, oracle, census, vitals } = this.#deps
    const { readsPerSec, writesPerSec } = load.total
    let bytes = 0
    const ranges: NodeRangeReport[] = []
    for (const replica of typeof purpose === 'number' ? [replicas.replica(purpose)] : [...replicas.replicas()]) {
      if (replica === undefined) continue
      const { descriptor } = replica
      const rangeBytes =
        purpose === 'health' ? this.#deps.heartbeats.bytesOf(descriptor) : await state.approximateBytes(descriptor)
      if (replica.isClosed) continue
      bytes += rangeBytes ?? 0
      const { rangeId, epoch, replicaId, isLeader, leader, term, commitIndex, appliedIndex, lastIndex } =
        reportRange(replica)
      const rates = load.of(rangeId)
      // Spreading would take most of the time of a report on thousands of replicas.
      ranges.push({
        rangeId,
        epoch,
        replicaId,
        isLeader,
        leader,
        term,
        commitIndex,
        appliedIndex,
        lastIndex,
        readsPerSec: rates.readsPerSec,
        writesPerSec: rates.writesPerSec,
        bytes: rangeBytes ?? null,
        leaderlessMs: census.leaderlessMs(replica),
      })
    }
    return {
      nodeId: identity.nodeId,
      release: this.#deps.version,
      membership: membership(),
      decommissioned: [...new Set([...driver.decommissioned(), ...vitals.decommissioned])],
      store: replicas.stores.report,
      bytes,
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
      oldestSnapshot: oracle.oldestSnapshot() ?? null,
      placement: (purpose === 'health' && driver.health()) || null,
    }
  }

  /** With `rangeId`, the reports may cover only that range. */
  async view(rangeId?: RangeId): Promise<ClusterView> {
    const reports = new Map<NodeId, NodeReport>()
    await this.#collect(rangeId ?? 'usage', reports)
    // Only the reports on its neighbours can show that a range was merged away.
    const hasLeader = [...reports.values()].some(({ ranges }) => ranges[0]?.isLeader)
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
    await new Promise<unknown>((resolve, reject) => {
      const timer = clock.after(timeoutMs, () => resolve(undefined))
      void asked.then(resolve, reject).finally(() => timer.cancel())
    })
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
    const known = new Map([...this.#deps.router.descriptors()].map(({ rangeId, epoch }) => [rangeId, epoch]))
    const newer = new Set<RangeId>()
    for (const { ranges } of reports.values()) {
      for (const { rangeId, epoch, isLeader } of ranges) {
        if (!isLeader) continue
        const own = known.get(rangeId)
        if (own === undefined || compareEpochs(epoch, own) > 0) newer.add(rangeId)
      }
    }
    return [...newer]
  }
}
