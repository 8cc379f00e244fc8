import {
  type Clock,
  type Incarnation,
  type Logger,
  type NodeId,
  promised,
  type Random,
  type RangeId,
  type ReplicaId,
  type Version,
} from '@cordillera/base'
import type { Span } from '@cordillera/ranges'
import type { MultiRaftHost } from '@cordillera/replicas'
import type { Router } from '@cordillera/router'
import type { RpcEndpoint } from '@cordillera/rpc'
import type { StateStore } from '@cordillera/storage'
import type { SnapshotSource } from '@cordillera/timestamps'

/** The parts of a node that range operations use. */
export interface NodeContext {
  readonly nodeId: NodeId
  readonly identity: { readonly incarnation: Incarnation }
  /** The lowest ids that the bootstrap of the cluster left unused. */
  readonly firstRangeId: RangeId
  readonly firstReplicaId: ReplicaId
  readonly rpc: RpcEndpoint
  readonly replicas: MultiRaftHost
  readonly stateStore: StateStore
  readonly router: Router
  readonly snapshots: SnapshotSource
  /** The interval between two scrubs of a range. */
  readonly scrubMs: number
  readonly clock: Clock
  readonly random: Random
  readonly logger: Logger
  sha256(): { update(bytes: Uint8Array): unknown; digest(): Uint8Array }
  /** All known nodes of the cluster. */
  nodes(): Iterable<NodeId>
  decommissioned(): readonly NodeId[]
  /** Reports replicas that differ. Resolves to false if the majority may be the wrong side. */
  onDivergence(rangeId: RangeId): Promise<boolean>
  /** Has this node and its sharers report now, and moves the safe point if it runs the oracle. */
  refreshSafePoint(): void
  /** The newest timestamp that this node has seen. */
  newestTimestamp(): Version
}

/** Outlasts an election in the system range, during which there are no timestamps. */
const SNAPSHOT_TIMEOUT_MS = 5_000

/** Opens a snapshot at a fresh timestamp. The caller must close it. */
export function openSnapshot({ snapshots, clock }: NodeContext, spans?: readonly Span[]): Promise<Version> {
  return promised((done) => snapshots.open(0, clock.now() + SNAPSHOT_TIMEOUT_MS, done, spans))
}
