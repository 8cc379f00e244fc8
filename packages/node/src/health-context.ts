import type { OwnProtocol } from '@cordillera/base'
import type {
  ClusterContext,
  ConfigRows,
  Heartbeats,
  RebalancesDeps,
  Upgrades,
  UtilizationMeter,
} from '@cordillera/cluster'
import type { Transport } from '@cordillera/rpc'
import type { RaftLog } from '@cordillera/storage'
import type { Oracle, TimestampClient } from '@cordillera/timestamps'
import type { NodeWatches } from '@cordillera/watch'
import type { NodeConfig, NodePlatform } from './config.js'
import type { FoundedIdentity } from './joining/founding.js'
import type { NodeMembership } from './joining/node-membership.js'
import type { LatencyWindow } from './status/latency-window.js'
import type { ServedRanges } from './status/served-ranges.js'
import type { DamageHistory } from './vitals/damage-history.js'

/** The parts of a node that its vitals, metrics and reports look at. */
export interface HealthContext extends Omit<RebalancesDeps, 'driverReports'> {
  readonly identity: FoundedIdentity
  readonly config: NodeConfig
  readonly platform: NodePlatform
  readonly protocol: OwnProtocol
  readonly transport: Transport
  readonly members: ClusterContext['members'] & Pick<NodeMembership, 'failedSearch' | 'reload'>
  readonly log: RaftLog
  readonly storeMonitor: ClusterContext['replicas']['storeMonitor']
  readonly fsyncs: LatencyWindow
  readonly damage: DamageHistory
  readonly space: { readonly ballastBytes: number }
  readonly resources: Pick<UtilizationMeter, 'utilization'>
  readonly oracle: Oracle
  readonly timestamps: TimestampClient
  readonly heartbeats: Heartbeats
  readonly served: ServedRanges
  readonly upgrades: Upgrades
  readonly watches: NodeWatches
  readonly backups: ConfigRows
  membership(): string
}
