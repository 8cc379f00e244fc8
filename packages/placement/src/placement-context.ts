import type { Clock, Logger, NodeId } from '@cordillera/base'
import type { RangeFinder, RangeOperations } from '@cordillera/range-operations'
import type { MultiRaftHost } from '@cordillera/replicas'
import type { Router, SystemTable } from '@cordillera/router'
import type { PeerLinks, RpcEndpoint } from '@cordillera/rpc'
import type { StateStore } from '@cordillera/storage'
import type { RangeLoadMeter } from './heartbeats/range-load-meter.js'
import type { ClusterMembers } from './tables/node-registry.js'

/** The parts of a node that this package uses. */
export interface PlacementContext {
  readonly clock: Clock
  readonly logger: Logger
  readonly rpc: RpcEndpoint
  readonly links: PeerLinks
  readonly stateStore: StateStore
  readonly replicas: MultiRaftHost
  readonly router: Router
  readonly table: SystemTable
  readonly operations: RangeOperations
  readonly finder: RangeFinder
  readonly members: ClusterMembers
  readonly load: RangeLoadMeter
  nodes(): readonly NodeId[]
}
