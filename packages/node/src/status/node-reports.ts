import type { Logger, NodeId, RangeId } from '@cordillera/base'
import type { ClusterMembers, LoadMeter, PlacementDriver } from '@cordillera/cluster'
import type { RangeFinder } from '@cordillera/range-operations'
import { compareEpochs } from '@cordillera/ranges'
import { type Replicas, reportRange } from '@cordillera/replicas'
import type { Router } from '@cordillera/router'
import { type Calls, defineCall } from '@cordillera/rpc'
import type { StateStore } from '@cordillera/storage'
import * as v from 'valibot'
import type { FoundedIdentity } from '../joining/founding.js'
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
  readonly finder: Pick<RangeFinder, 'newest'>
  readonly load: LoadMeter
  readonly fsyncs: LatencyWindow
  readonly version: string
  readonly members: ClusterMembers
  readonly driver: Pick<PlacementDriver, 'decommissioned'>
  membership(): string
}

const REPORT = defineCall({ name: 'report', request: v.null(), reply: nodeReportSchema })

const CONCURRENT_LOOKUPS_MAX = 32

/** Reports on this node, and collects the reports of all nodes that answer in time. */
export class NodeReports {
  readonly #deps: NodeReportsDeps

  constructor(deps: NodeReportsDeps) {
    this.#deps = deps
    deps.calls.handle(REPORT, () => this.#own())
  }

  async #own(): Promise<NodeReport> {
    const { identity, replicas, state, load, fsyncs, membership, driver } = this.#deps
    const { readsPerSec, writesPerSec } = load.total
    let bytes = 0
    const ranges: NodeRangeReport[] = []
    for (const replica of [...replicas.replicas()]) {
      const rangeBytes = await state.approximateBytes(replica.descriptor)
      if (replica.isClosed) continue
      bytes += rangeBytes
      const report = reportRange(replica)
      ranges.push({ ...report, ...load.of(report.rangeId), bytes: rangeBytes })
    }
    return {
      nodeId: identity.nodeId,
      membership: membership(),
      decommissioned: driver.decommissioned(),
      store: replicas.stores.report,
      bytes,
      readsPerSec,
      writesPerSec,
      fsyncP50Ms: fsyncs.percentile(0.5),
      fsyncP99Ms: fsyncs.percentile(0.99),
      ranges,
      quarantined: [...replicas.registry.quarantined].flatMap(([rangeId, { state, reason }]) => {
        return reason === 'given-up' ? [] : [[rangeId, state.replicaId] as const]
      }),
    }
  }

  async view(): Promise<ClusterView> {
    const { identity, calls, logger, router, version } = this.#deps
    const { nodeId, clusterId } = identity
    const registered = this.#deps.members.registered()
    const reports = new Map<NodeId, NodeReport>([[nodeId, await this.#own()]])
    const asked = registered.map(async (node) => {
      if (node.nodeId === nodeId || !calls.canReach(node.nodeId)) return
      try {
        reports.set(node.nodeId, await calls.ask(node.nodeId, REPORT, null))
      } catch (error) {
        logger.debug('report-missing', { node: node.nodeId, error: String(error) })
      }
    })
    await Promise.all(asked)
    await this.#learnNewer(reports)
    const descriptors = [...router.descriptors()]
    return { clusterId, version, registered, descriptors, reports, reportOf: indexReports(reports) }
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
