import { RangeLoadMeter, StartupCampaigner } from '@cordillera/placement'
import { RangeOperations } from '@cordillera/range-operations'
import { RpcEndpoint } from '@cordillera/rpc'
import { STATE_MEMORY_BYTES } from '@cordillera/storage'
import { refreshSafePoint, type SystemRange } from '@cordillera/timestamps'
import { WatchService } from '@cordillera/watch'
import { REPORT_SNAPSHOTS } from './clients/client-messages.js'
import { isStandalone } from './config.js'
import { ControlPlane } from './control-plane.js'
import { DataPath } from './data-path.js'
import { firstFreeIds } from './joining/bootstrap-document.js'
import { NodeMembership } from './joining/node-membership.js'
import type { NodeHealth } from './node-health.js'
import type { OpenedParts } from './opened-parts.js'
import { ReplicaListFile } from './store/replica-list-file.js'
import { StoreMaintenance } from './store-maintenance.js'

/** The view of the node's life cycle that its parts get. */
export interface NodeState {
  readonly phase: 'running' | 'draining' | 'closed'
  /** Stops the node at once. It acknowledges nothing afterwards. */
  fail(cause: unknown): void
}

/**
 * Builds the parts of a node, and connects them. It starts none of them. The simulator's recorded
 * seeds depend on the order in which they are built.
 */
export class NodeAssembly {
  readonly opened: OpenedParts
  readonly rpc: RpcEndpoint
  readonly data: DataPath
  readonly members: NodeMembership
  readonly watches: WatchService
  readonly campaigner: StartupCampaigner
  readonly maintenance: StoreMaintenance
  readonly operations: RangeOperations
  readonly controlPlane: ControlPlane
  readonly health: NodeHealth | undefined

  constructor(opened: OpenedParts, state: NodeState, Health: typeof NodeHealth | undefined) {
    const { config, platform, identity, protocol, stateStore, links, logListeners } = opened
    const { clock, random, logger, transport } = platform
    const { nodeId, document } = identity
    const replicaList = new ReplicaListFile(platform.identityDisk, logger, protocol)
    const load = new RangeLoadMeter(random)
    const rpc = new RpcEndpoint(nodeId, links, links.protocolFor)
    this.opened = opened
    this.rpc = rpc
    const nodes = () => this.members.nodeIds()
    const decommissioned = () => this.health?.stats.decommissioned ?? []

    this.data = new DataPath({
      ...opened,
      nodes,
      distanceTo: (node) => this.members.distanceTo(node),
      peerClocks: () => this.health?.stats.clockMonitor,
      finder: () => this.operations.finder,
      watches: () => this.watches,
      seekProtocol: isStandalone(config)
        ? ({ needed, feature }) => this.controlPlane.upgrades.need(needed, feature)
        : undefined,
      mayLag: () => this.mayLag,
      onSystemLeadership: (range) => this.#onSystemLeadership(range),
      onDescriptors: () => {
        this.operations.finder.changes.isOutdated = true
        this.watches.index.invalidate()
        replicaList.write(stateStore.replicaRecords)
      },
      // Without peers, a forgotten vote does no harm.
      afterListing: (then) => (isStandalone(config) ? then() : replicaList.afterNextWrite(then)),
      onStoreChanged: () => this.maintenance.storeGossip.broadcast(),
      onFatal: (error) => state.fail(error),
    })
    const { timestamps, router, replicas } = this.data
    const { snapshots } = timestamps

    const members = new NodeMembership({ ...opened, router, rpc, transport, clock, logger, decommissioned })
    this.members = members
    this.watches = new WatchService({
      rpc,
      links,
      replicas,
      stateStore,
      router,
      snapshots,
      timestamps,
      clock,
      random,
      logger,
      nodes,
      memoryBytesMax: (config.state?.memoryBytesMax ?? STATE_MEMORY_BYTES) / 2,
      narrowRangesMax: config.replicas.narrowWatchRangesMax,
    })
    this.campaigner = new StartupCampaigner({ nodeId, replicas, links, clock })
    const isClosed = () => state.phase === 'closed'
    this.maintenance = new StoreMaintenance({ ...opened, replicaList, rpc, replicas, nodes, isClosed })
    const { space } = this.maintenance
    const operations = new RangeOperations({
      ...firstFreeIds(document),
      nodeId,
      identity,
      rpc,
      replicas,
      stateStore,
      router,
      snapshots,
      clock,
      random,
      logger,
      nodes,
      decommissioned,
      scrubMs: config.scrubMs,
      sha256: platform.sha256,
      onDivergence: (rangeId) => this.controlPlane.upgrades.onDivergence(rangeId),
      refreshSafePoint: () => this.#refreshSafePoint(),
      newestTimestamp: () => timestamps.newestKnown,
    })
    this.operations = operations

    this.controlPlane = new ControlPlane({
      ...opened,
      rpc,
      router,
      replicas,
      operations,
      members,
      load,
      space,
      nodes,
      unreachablePeers: () => this.health?.stats.unreachablePeers() ?? [],
      onHeartbeatAnswer: (answer) => this.health?.onHeartbeatAnswer(answer),
    })

    // Health reports on nearly every part.
    this.health =
      Health &&
      new Health({
        ...opened,
        ...this.data,
        ...this.controlPlane,
        clock,
        logger,
        transport,
        rpc,
        space,
        storeMonitor: replicas.storeMonitor,
        operations,
        finder: operations.finder,
        watches: this.watches,
        members,
        nodes,
        load,
        membership: () => (state.phase === 'draining' ? 'draining' : this.controlPlane.membership),
      })
    logListeners.replicas = replicas
    logListeners.space = space
  }

  /** A node that joins or returns learns the cluster's protocol only from the frames of its peers. */
  get mayLag(): boolean {
    const { reachability } = this.controlPlane
    return !isStandalone(this.opened.config) && !reachability.isServing() && !reachability.isServingSome()
  }

  #refreshSafePoint(): void {
    // The clients of such a node go idle too, and would report only after the idle interval.
    if (this.opened.config.hasIdleMode)
      for (const client of this.opened.links.clients()) void this.rpc.tryCall(client, REPORT_SNAPSHOTS, null)
    refreshSafePoint(this.data.oracle, this.data.timestamps)
  }

  /** The oracle and the placement driver run on the leader of the system range. */
  #onSystemLeadership(range: SystemRange | undefined): void {
    if (range === undefined) {
      this.data.oracle.onLeadingEnded()
      this.controlPlane.driver.onLeadingEnded()
    } else {
      // Peers must hear of all recoveries before they get a timestamp from this node.
      this.operations.recoveryApplier.onRound()
      this.data.oracle.onLeading(range)
      this.controlPlane.driver.onLeading()
    }
  }
}
