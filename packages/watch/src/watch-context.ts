import type { Clock, Logger, NodeId, Random } from '@cordillera/base'
import type { MultiRaftHost } from '@cordillera/replicas'
import type { Router } from '@cordillera/router'
import type { PeerLinks, RpcEndpoint } from '@cordillera/rpc'
import type { StateStore } from '@cordillera/storage'
import type { SnapshotSource, TimestampClient } from '@cordillera/timestamps'

/** The parts of a node that watches use. */
export interface WatchContext {
  readonly rpc: RpcEndpoint
  readonly links: Pick<PeerLinks, 'protocolFor' | 'clientBudget'> & Partial<Pick<PeerLinks, 'isBackedUp'>>
  readonly replicas: MultiRaftHost
  readonly stateStore: StateStore
  readonly router: Router
  readonly snapshots: SnapshotSource
  readonly timestamps: Pick<TimestampClient, 'newestKnown' | 'isSilent'>
  readonly clock: Clock
  readonly random: Random
  readonly logger: Logger
  /** For the recent items of all watched spans together. */
  readonly memoryBytesMax: number
  readonly narrowRangesMax: number
  nodes(): readonly NodeId[]
}
