import { type NodeId, SweepSchedule } from '@cordillera/base'
import {
  AccessControlTable,
  ClusterConfigBackup,
  type HeartbeatAnswer,
  PlacementClient,
  PlacementDriver,
  type RangeLoadMeter,
  RangePresplitter,
  SafeStopCheck,
  StoreHeartbeatSender,
  SystemRowRefresher,
  type UnreachablePeers,
  UpgradeCoordinator,
} from '@cordillera/placement'
import type { RangeOperations } from '@cordillera/range-operations'
import { SYSTEM_RANGE_ID, WATCH_HISTORY } from '@cordillera/ranges'
import type { MultiRaftHost } from '@cordillera/replicas'
import { IdAllocator, type Router, SystemTable } from '@cordillera/router'
import type { RpcEndpoint } from '@cordillera/rpc'
import { isStandalone } from './config.js'
import type { NodeMembership } from './joining/node-membership.js'
import type { OpenedParts } from './opened-parts.js'
import { LeaderReachability } from './status/leader-reachability.js'
import type { DiskSpaceMeter } from './store/disk-space-meter.js'

export interface ControlPlaneDeps
  extends Pick<
    OpenedParts,
    'config' | 'platform' | 'identity' | 'protocol' | 'idleTimers' | 'stateStore' | 'links' | 'resources'
  > {
  readonly rpc: RpcEndpoint
  readonly router: Router
  readonly replicas: MultiRaftHost
  readonly operations: RangeOperations
  readonly members: NodeMembership
  readonly load: RangeLoadMeter
  readonly space: Pick<DiskSpaceMeter, 'disk'>
  nodes(): readonly NodeId[]
  unreachablePeers(): UnreachablePeers
  onHeartbeatAnswer(answer: HeartbeatAnswer): void
}

/** The node's part in running the cluster: heartbeats, placement, and the system range's tables. */
export class ControlPlane {
  readonly table: SystemTable
  readonly driver: PlacementDriver
  readonly safeStop: SafeStopCheck
  readonly placement: PlacementClient
  readonly presplitter: RangePresplitter
  readonly access: AccessControlTable
  readonly backups: ClusterConfigBackup
  readonly upgrades: UpgradeCoordinator
  readonly heartbeats: StoreHeartbeatSender
  readonly reachability: LeaderReachability
  /** From the placement driver's last heartbeat reply. */
  membership = 'member'
  readonly #deps: ControlPlaneDeps
  readonly #rows: SystemRowRefresher
  readonly #sweeps = new SweepSchedule()

  constructor(deps: ControlPlaneDeps) {
    const { config, platform, identity, protocol, idleTimers, stateStore, links, resources } = deps
    const { rpc, router, replicas, operations, members, load, space, nodes, unreachablePeers } = deps
    const { clock, random, logger, authenticator } = platform
    const { finder } = operations
    this.#deps = deps
    // Without a driver, the stored limits would stay at the defaults of an old release.
    if (isStandalone(config)) stateStore.changes.limits = WATCH_HISTORY
    const table = new SystemTable({ router, clock })
    this.table = table
    const ids = new IdAllocator({ router, clock, name: 'operator', first: 1 })
    this.driver = new PlacementDriver({
      table,
      ids,
      rpc,
      operations,
      members,
      router,
      storeMonitor: replicas.storeMonitor,
      initialDescriptors: identity.document.descriptors,
      isStandalone: isStandalone(config),
      clock,
      idleTimers,
      logger,
    })
    this.safeStop = new SafeStopCheck({ rpc, links, members, replicas, clock })
    const placement = new PlacementClient({ rpc, router, table, operations, safeStop: this.safeStop, protocol, clock })
    this.placement = placement
    this.presplitter = new RangePresplitter({
      rpc,
      operations,
      finder,
      members,
      placement,
      isStandalone: isStandalone(config),
      clock,
      random,
    })
    const rows = new SystemRowRefresher({ rpc, logger, nodes })
    this.#rows = rows
    this.access = new AccessControlTable({ table, clock, rows, authenticator })
    this.backups = new ClusterConfigBackup({
      rpc,
      router,
      table,
      rows,
      stateStore,
      access: this.access,
      isStandalone: isStandalone(config),
      clock,
    })
    this.upgrades = new UpgradeCoordinator({
      rpc,
      links,
      router,
      members,
      table,
      rows,
      protocol,
      placement,
      finalizeAfterMs: config.finalizeAfterMs,
      isStandalone: isStandalone(config),
      clock,
      logger,
    })
    this.heartbeats = new StoreHeartbeatSender({
      identity,
      replicas,
      stateStore,
      load,
      resources,
      space,
      rpc,
      finder,
      clock,
      logger,
      unreachablePeers,
      onAnswer: (answer) => this.#onHeartbeatAnswer(answer),
    })
    this.reachability = new LeaderReachability({
      nodeId: identity.nodeId,
      replicas,
      router,
      rpc,
      nodes,
      links,
      finder,
      clock,
    })
  }

  /** Samples the node's load, and sends the heartbeat if one is due. Call it once a second. */
  reportLoad(isLinkQueued: boolean): void {
    const { replicas, router, load, resources } = this.#deps
    const isSweep = this.#sweeps.isDue(replicas.size)
    load.sample(isSweep ? replicas.replicas() : replicas.awake(), isSweep)
    load.sampleGateway(router.stats)
    const { snapshotBytesSent, snapshotBytesReceived } = replicas.counts
    resources.onSecond({
      isLinkQueued,
      readBytesPerSec: load.total.readBytesPerSec,
      copiedBytes: snapshotBytesSent + snapshotBytesReceived,
    })
    this.heartbeats.onSecond(isSweep)
  }

  onSecond(): void {
    this.driver.onRound()
    this.#rows.onSecond()
    this.upgrades.onSecond(this.#deps.replicas.replica(SYSTEM_RANGE_ID)?.core.role === 'leader')
  }

  #onHeartbeatAnswer(answer: HeartbeatAnswer): void {
    const { membership, settings, wantsSplitKeys, isLoadShifting } = answer
    const { load, stateStore } = this.#deps
    this.#deps.onHeartbeatAnswer(answer)
    this.membership = membership
    load.isLoadShifting = isLoadShifting === true
    if (settings !== undefined) {
      load.splitLoadPerSec = wantsSplitKeys ? settings.rangeSplitLoadPerSec : 0
      stateStore.changes.limits = settings
    }
  }
}
