import type { Finding, NodeId, RangeId, ReplicaId, Term } from '@cordillera/base'
import { upgradeProgressSchema } from '@cordillera/cluster'
import type { Epoch, ReplicaType } from '@cordillera/ranges'
import { type Infer, schema } from '@cordillera/rpc'
import * as v from 'valibot'
import { storeReportSchema } from '../store/store-gossip.js'
import { type CertificateReport, vitalsReportSchema } from '../vitals/vitals-report.js'

export interface ClusterInfo {
  readonly clusterId: string
  readonly version: string
  /** Siblings count as one. `processCount` is set only if there are any. */
  readonly nodeCount: number
  readonly processCount?: number
  readonly rangeCount: number
  readonly healthy: boolean
  /** A human-readable summary. */
  readonly health: string
  readonly findings: readonly Finding[]
}

export type NodeState = 'live' | 'dead' | 'draining' | 'decommissioning' | 'decommissioned'

export interface NodeInfo {
  readonly nodeId: NodeId
  readonly machine?: NodeId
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
  readonly certificate?: CertificateReport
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
  leaderlessMs: schema.amount,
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
  /** As far as the node knows. */
  decommissioned: v.array(schema.id),
  store: storeReportSchema,
  ...usage,
  fsyncP50Ms: v.number(),
  fsyncP99Ms: v.number(),
  ranges: v.array(rangeReport),
  quarantined: v.array(v.object({ rangeId: schema.rangeId, replicaId: schema.replicaId, reason: v.string() })),
  vitals: vitalsReportSchema,
  upgrade: v.optional(upgradeProgressSchema),
  /** Only the leader of the system range knows these two. */
  oldestSnapshot: v.nullable(v.object({ holder: v.number(), ageMs: v.number() })),
  placement: v.nullable(
    v.object({
      isEnabled: v.boolean(),
      replicas: schema.count,
      shortage: v.nullable(v.object({ rangeId: schema.rangeId, code: v.string(), detail: v.string() })),
    }),
  ),
})
