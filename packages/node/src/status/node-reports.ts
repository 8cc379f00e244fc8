import type { Clock, Logger, NodeId, RangeId } from '@cordillera/base'
import type { ClusterMembers, LoadMeter, PlacementDriver, Upgrades } from '@cordillera/cluster'
import type { RangeFinder } from '@cordillera/range-operations'
import { compareEpochs } from '@cordillera/ranges'
import { type Replicas, reportRange } from '@cordillera/replicas'
import type { Router } from '@cordillera/router'
import { type Calls, defineCall } from '@cordillera/rpc'
import type { StateStore } from '@cordillera/storage'
import type { Oracle } from '@cordillera/timestamps'
import * as v from 'valibot'
import type { FoundedIdentity } from '../joining/founding.js'
import type { ReplicaCensus } from '../metrics/replica-census.js'
import type { NodeVitals } from '../vitals/node-vitals.js'
import { type NodeRangeReport, type NodeReport, nodeReportSchema } from './admin.js'
import { type ClusterView, indexReports } from './cluster-view.js'
import type { LatencyWindow } from './latency-window.js'

export interface NodeReportsDeps {
  readonly identity: FoundedIdentity
  readonly replicas: Replicas
  readonly state: StateStore
  readonly router: Router
  readonly calls: Calls
  readonly logger: Logger
  readonly finder: Pick<RangeFinder, 'newest' | 'survey'>
  readonly load: LoadMeter
  readonly fsyncs: LatencyWindow
  readonly version: string
  readonly members: ClusterMembers
  readonly driver: Pick<PlacementDriver, 'decommissioned' | 'health'>
  readonly oracle: Pick<Oracle, 'oldestSnapshot'>
  readonly census: ReplicaCensus
  readonly vitals: NodeVitals
  readonly upgrades: Pick<Upgrades, 'progress'>
  readonly clock: Clock
  membership(): string
}

/** `usage` includes the sizes of ranges. `health` includes the verdict of placement. */
type Purpose = 'usage' | 'health'

const REPORT = defineCall({ name: 'report', request: v.picklist(['usage', 'health']), reply: nodeReportSchema })

const CONCURRENT_LOOKUPS_MAX = 32

/** Reports on this node, and collects the reports of all nodes that answer in time. */
export class NodeReports {
  readonly #deps: NodeReportsDeps

  constructor(deps: NodeReportsDeps) {
    this.#deps = deps
    deps.calls.handle(REPORT, (purpose) => this.#own(purpose))
  }

  async #own(purpose: Purpose): Promise<NodeReport> {
    const { identity, replicas, state, load, fsyncs, membership, driver, oracle, census, vitals } = this.#deps
    const { readsPerSec, writesPerSec } = load.total
    let bytes = 0
    const ranges: NodeRangeReport[] = []
    for (const replica of [...replicas.replicas()]) {
      const rangeBytes = purpose === 'usage' ? await state.approximateBytes(replica.descriptor) : 0
      if (replica.isClosed) continue
      bytes += rangeBytes
      const report = reportRange(replica)
      ranges.push({
        ...report,
        ...load.of(report.rangeId),
        bytes: rangeBytes,
        leaderlessMs: census.leaderlessMs(replica),
      })
    }
    return {
      nodeId: identity.nodeId,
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

  async view(): Promise<ClusterView> {
    const reports = new Map<NodeId, NodeReport>()
    await this.#collect('usage', reports)
    await this.#learnNewer(reports)
    return this.#viewOf(reports)
  }

  /** Has no sizes, but waits for no disk, and also finds ranges that have no leader. */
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
    return { clusterId: identity.clusterId, version, registered, descriptors, reports, reportOf: indexReports(reports) }
  }

  /** Looks up each range whose leader reports a newer epoch than the router has cached. */
  async #learnNewer(reports: ReadonlyMap<NodeId, NodeReport>): Promise<void> {
    const { router, finder } = this.#deps
    const known = new Map([...router.descriptors()].map(({ rangeId, epoch }) => [rangeId, epoch]))
    const newer = new Set<RangeId>()
    for (const { ranges } of reports.values()) {
      for (const { rangeId, epoch, isLeader } of ranges) {
        const own = known.get(rangeId)
        if (isLeader && (own === undefined || compareEpochs(epoch, own) > 0)) newer.add(rangeId)
      }
    }
    const left = [...newer]
    while (left.length > 0)
      await Promise.all(left.splice(0, CONCURRENT_LOOKUPS_MAX).map((rangeId) => finder.newest(rangeId)))
  }
}
