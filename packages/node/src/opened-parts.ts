import type { IdleTimers, LocalProtocolVersion } from '@cordillera/base'
import type { UtilizationMeter } from '@cordillera/placement'
import type { MultiRaftHost } from '@cordillera/replicas'
import type { PeerLinks } from '@cordillera/rpc'
import type { MultiRaftLog, StateStore } from '@cordillera/storage'
import type { NodeConfig, NodePlatform } from './config.js'
import type { DamageHistory } from './health-stats/damage-history.js'
import type { ClusterBootstrap, MemberIdentity } from './joining/cluster-bootstrap.js'
import type { NodeAddress } from './joining/join-messages.js'
import type { PeerAddressFile } from './joining/peer-address-file.js'
import type { LatencyWindow } from './status/latency-window.js'
import type { DiskSpaceMeter } from './store/disk-space-meter.js'

/** The parts of a node whose store is open, and that belongs to a cluster. */
export interface OpenedParts {
  readonly config: NodeConfig
  readonly platform: NodePlatform
  readonly bootstrap: ClusterBootstrap
  readonly identity: MemberIdentity
  readonly protocol: LocalProtocolVersion
  readonly idleTimers: IdleTimers
  readonly stateStore: StateStore
  readonly log: MultiRaftLog
  /** The log opens before these exist. It reports to them once they are set. */
  readonly logListeners: { replicas?: MultiRaftHost; space?: DiskSpaceMeter }
  readonly links: PeerLinks
  readonly fsyncs: LatencyWindow
  readonly resources: UtilizationMeter
  readonly peerFile: PeerAddressFile
  readonly remembered: readonly NodeAddress[]
  readonly damage: DamageHistory
}
