import type { NodeId, RangeId, ReplicaId, Term } from '@cordillera/base'
import type { Epoch, ReplicaType } from '@cordillera/ranges'
import { type Infer, schema } from '@cordillera/rpc'
import * as v from 'valibot'
import { storeReportSchema } from '../store/store-gossip.js'

export interface ClusterInfo {
  readonly clusterId: string
  readonly version: string
  readonly nodeCount: number
  readonly rangeCount: number
  readonly healthy: boolean
  /** A human-readable summary. */
  readonly health: string
}

export type NodeState = 'live' | 'dead' | 'draining' | 'decommissioning' | 'decommissioned'

export interface NodeInfo {
  readonly nodeId: NodeId
  readonly peerAddress: string
  readonly httpAddress: string
  readonly locality: string
  readonly state: NodeState
  readonly replicas: number
  readonly leaders: number
  readonly bytes: number
  readonly readsPerSec: number
  readonly writesPerSec: number
  readonly fsyncP50Ms: number
  readonly fsyncP99Ms: number
}

export interface RangeInfo {
  readonly rangeId: RangeId
  /** Empty for the system range. */
  readonly keyspace: string
  /** Set for a hash-partitioned keyspace, whose bounds start with a bucket. */
  readonly spread?: true
  readonly start: string
  readonly end: string | null
  readonly epoch: Epoch
  readonly leader: NodeId | null
  readonly term: Term
  readonly bytes: number
  readonly readsPerSec: number
  readonly writesPerSec: number
  readonly replicas: readonly RangeReplicaInfo[]
}

export interface RangeReplicaInfo {
  readonly replicaId: ReplicaId
  readonly nodeId: NodeId
  readonly type: ReplicaType
  /** Null if the replica's node did not answer. */
  readonly commitIndex: number | null
  readonly appliedIndex: number | null
  /** The leader's last index minus this replica's applied index. */
  readonly lag: number | null
}

const usage = { bytes: v.number(), readsPerSec: v.number(), writesPerSec: v.number() }

export type NodeRangeReport = Infer<typeof rangeReport>
const rangeReport = v.object({
  rangeId: schema.rangeId,
  epoch: v.object({ version: schema.count, confVersion: schema.count }),
  replicaId: schema.replicaId,
  isLeader: v.boolean(),
  leader: schema.count,
  term: schema.count,
  commitIndex: schema.count,
  appliedIndex: schema.count,
  lastIndex: schema.count,
  ...usage,
})

/** A node's description of itself and its replicas. */
export type NodeReport = Infer<typeof nodeReportSchema>
export const nodeReportSchema = v.object({
  nodeId: schema.nodeId,
  /** `member`, or a {@link NodeState}. */
  membership: v.string(),
  /** Empty unless the node runs the placement driver. */
  decommissioned: v.array(schema.id),
  store: storeReportSchema,
  ...usage,
  fsyncP50Ms: v.number(),
  fsyncP99Ms: v.number(),
  ranges: v.array(rangeReport),
  /** The range id and replica id of each quarantined replica. */
  quarantined: v.array(v.tuple([schema.id, schema.id])),
})
