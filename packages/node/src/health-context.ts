import type { LocalProtocolVersion } from '@cordillera/base'
import type {
  ClusterConfigBackup,
  PlacementClient,
  PlacementContext,
  PlacementDriver,
  StoreHeartbeatSender,
  UpgradeCoordinator,
  UtilizationMeter,
} from '@cordillera/placement'
import type { StoreMonitor } from '@cordillera/replicas'
import type { Transport } from '@cordillera/rpc'
import type { MultiRaftLog } from '@cordillera/storage'
import type { TimestampClient, TimestampOracle } from '@cordillera/timestamps'
import type { WatchService } from '@cordillera/watch'
import type { NodeConfig, NodePlatform } from './config.js'
import type { DamageHistory } from './health-stats/damage-history.js'
import type { MemberIdentity } from './joining/cluster-bootstrap.js'
import type { NodeMembership } from './joining/node-membership.js'
import type { LatencyWindow } from './status/latency-window.js'
import type { LeaderReachability } from './status/leader-reachability.js'

/**
 * The parts of a node that its health stats, metrics and reports look at. Only `NodeHealth` gets
 * all of them. Each class below it picks the ones that it uses.
 */
export interface HealthContext extends Omit<PlacementContext, 'table'> {
  readonly identity: MemberIdentity
  readonly config: NodeConfig
  readonly platform: NodePlatform
  readonly protocol: LocalProtocolVersion
  readonly transport: Transport
  readonly members: NodeMembership
  readonly log: MultiRaftLog
  readonly storeMonitor: StoreMonitor
  /** The durations of the log's recent syncs. */
  readonly fsyncs: LatencyWindow
  readonly damage: DamageHistory
  /** The ballast is a file that the node deletes when its disk is full. */
  readonly space: { readonly ballastBytes: number }
  readonly resources: Pick<UtilizationMeter, 'utilization'>
  readonly oracle: TimestampOracle
  readonly timestamps: TimestampClient
  readonly driver: PlacementDriver
  readonly placement: PlacementClient
  readonly heartbeats: StoreHeartbeatSender
  readonly reachability: LeaderReachability
  readonly upgrades: UpgradeCoordinator
  readonly watches: WatchService
  /** Knows how far the backups that follow the cluster lag behind. */
  readonly backups: ClusterConfigBackup
  /** `draining` while the node drains, and otherwise what the placement driver last said. */
  membership(): string
}
