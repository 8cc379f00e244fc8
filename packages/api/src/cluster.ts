import { type Key, type NodeId, type RangeId, WEIGHT_MAX, WEIGHT_MIN } from '@cordillera/base'
import type { Span } from '@cordillera/ranges'
import { type Static, Type } from 'typebox'
import { FindingsSchema, LastBackupSchema } from './doctor.js'
import {
  AdminEncodingSchema,
  Count,
  CursorSchema,
  HashedSchema,
  type Info,
  LimitSchema,
  Nullable,
  StrictObject,
} from './parameters.js'

export const ClusterSchema = Type.Object({
  clusterId: Type.String(),
  version: Type.String(),
  nodeCount: Type.Integer({ ...Count, description: 'Includes nodes that are down, but not decommissioned ones.' }),
  processCount: Type.Optional(
    Type.Integer({ description: 'Only with `--processes`. `nodeCount` then counts each machine once.' }),
  ),
  rangeCount: Count,
  healthy: Type.Boolean({ description: 'false if there is a warning or a critical finding.' }),
  health: Type.String({ description: 'The health in one sentence.' }),
  findings: FindingsSchema,
  lastBackupAt: LastBackupSchema,
})
export type ClusterInfo = Info<typeof ClusterSchema>

const NODE_STATES = ['live', 'down', 'draining', 'decommissioning', 'decommissioned'] as const

const CertificateSchema = Type.Object(
  {
    serial: Type.String(),
    issuer: Type.String(),
    expiresAtMs: Type.Integer({ description: 'When it or its CA expires, in milliseconds since 1970.' }),
    trusts: Type.Array(Type.String(), { description: 'The names of the CAs in ca.crt.' }),
    reloadError: Nullable(Type.String(), 'Why the node rejects its changed files.'),
  },
  { description: 'The certificate in use. Absent without TLS, or if the node did not answer.' },
)

const DiskUseSchema = Type.Object(
  {
    data: Type.Integer({ description: 'Tables of keys and values, including dead ones.' }),
    history: Type.Integer({ description: 'Tables of older versions, for snapshots.' }),
    changes: Type.Integer({ description: 'Tables of changes, for watches.' }),
    expiries: Type.Integer({ description: 'Tables of the index of TTLs.' }),
    idempotency: Type.Integer({ description: 'Tables of the outcomes of requests with idempotency keys.' }),
    stateLog: Type.Integer({ description: "LevelDB's log of writes that are not in a table yet." }),
    raftLog: Type.Integer(),
    spareSegments: Type.Integer({ description: 'Files that are ready for the Raft log.' }),
    reserved: Type.Integer({ description: 'The file `reserved-space`.' }),
  },
  { description: 'Estimated bytes on disk, by use. Absent if the node did not answer.' },
)
export type DiskUse = Info<typeof DiskUseSchema>

export const WeightSchema = Type.Number({
  minimum: WEIGHT_MIN,
  maximum: WEIGHT_MAX,
  description: 'Scales the share of data, leaders and load that a node gets. The default is 1.',
})
/** `PUT /v1/admin/nodes/{nodeId}/weight` */
export const WeightBody = StrictObject({ weight: WeightSchema })

export const NodeSchema = Type.Object({
  nodeId: Count,
  machine: Type.Optional(
    Type.Integer({ description: 'For the later processes of `--processes`: the id of the first.' }),
  ),
  peerAddress: Type.String(),
  httpAddress: Type.String(),
  etcdAddress: Type.Optional(Type.String({ description: 'Only with `--etcd`.' })),
  locality: Type.String(),
  weight: WeightSchema,
  state: Type.Enum([...NODE_STATES]),
  silentSince: Type.Optional(Nullable(Type.String(), 'For a `down` node: when any node last heard it (ISO 8601).')),
  replicas: Count,
  leaders: Count,
  bytes: Type.Integer({ description: 'An estimate. If the node is `down`, it is 0 but unknown.' }),
  disk: Type.Optional(DiskUseSchema),
  readsPerSec: Type.Number({ description: 'Requests to read or scan that the node has answered to clients.' }),
  writesPerSec: Type.Number({ description: 'Requests to write that the node has answered to clients.' }),
  fsyncP50Ms: Type.Number(),
  fsyncP99Ms: Type.Number(),
  certificate: Type.Optional(CertificateSchema),
})
export type NodeInfo = Info<typeof NodeSchema>
export type NodeState = NodeInfo['state']
export const NodesSchema = Type.Object({ nodes: Type.Array(NodeSchema) })

const CountOrNull = Nullable(Count, 'Null if the node did not answer.')

export const ReplicaTypeSchema = Type.Enum(['voter', 'incoming', 'outgoing', 'learner'])

const RangeReplicaSchema = Type.Object({
  replicaId: Count,
  nodeId: Count,
  type: ReplicaTypeSchema,
  commitIndex: CountOrNull,
  appliedIndex: CountOrNull,
  lag: Nullable(Count, "The leader's last index minus the applied index. Null unless both answered."),
})

export const RangeSchema = Type.Object({
  rangeId: Count,
  label: Type.String({
    description: 'Which keyspaces the range holds, for people to read: for example `system` or `default and others`.',
  }),
  keyspace: Type.String({
    description: 'The keyspace of `start` and `end`, or empty if neither has one. The range may hold others too.',
  }),
  hashed: Type.Optional(
    Type.Boolean({ description: 'true for a hash-partitioned keyspace. Its bounds begin with a bucket, 0 to f.' }),
  ),
  start: Type.String(),
  end: Nullable(Type.String(), 'Null: there is no upper bound within `keyspace`. See `endKey`.'),
  endKey: Type.Optional(
    Type.String({
      description:
        'The upper bound if `end` is null, as a key of `endKeyspace`. Empty if the range ends between two keyspaces. Absent for the last range.',
    }),
  ),
  endKeyspace: Type.Optional(Type.String()),
  endHashed: Type.Optional(Type.Boolean({ description: 'true if `endKeyspace` is hash-partitioned.' })),
  encoding: Type.Optional(Type.String({ description: 'base64url if a bound is not UTF-8.' })),
  epoch: Type.Object({ version: Count, confVersion: Count }),
  leader: Type.Union([Count, Type.Null()]),
  term: Count,
  bytes: Type.Integer({ description: 'An estimate. Without a `leader`, 0 may mean that it is unknown.' }),
  readsPerSec: Type.Number(),
  writesPerSec: Type.Number(),
  replicas: Type.Array(RangeReplicaSchema),
})

/**
 * In an answer, the bounds are text or base64url. A node reports them as byte strings, without
 * `encoding`. Neither has the keyspace prefix.
 */
export type RangeInfo = Info<typeof RangeSchema>
export type RangeReplicaInfo = Info<typeof RangeReplicaSchema>
export type RangesPage = Info<typeof RangesSchema>
export const RangesSchema = Type.Object({
  ranges: Type.Array(RangeSchema),
  cursor: Type.Optional(CursorSchema),
  incomplete: Type.Optional(Type.Boolean({ description: 'Ranges are missing, because their nodes do not answer.' })),
})

export const RangesQuery = StrictObject({
  key: Type.Optional(Type.String({ description: 'Only the range of this key.' })),
  encoding: Type.Optional(AdminEncodingSchema),
  node: Type.Optional(Type.Integer({ minimum: 1, description: 'Only ranges with a replica on this node.' })),
  keyspace: Type.Optional(
    Type.String({ description: 'Only ranges of this keyspace. With `key`: the keyspace of the key.' }),
  ),
  hashed: Type.Optional(HashedSchema),
  sort: Type.Optional(
    Type.Enum(['key', 'load'], { description: '`load` lists the busiest first, in a single page; by default `key`.' }),
  ),
  limit: Type.Optional(LimitSchema),
  cursor: Type.Optional(CursorSchema),
})
export type RangesQuery = Static<typeof RangesQuery>

/** A {@link RangesQuery} as the server passes it to the node. Keys include their keyspace prefix. */
export interface RangeFilter {
  readonly rangeId?: RangeId
  /** Only the range of this key. */
  readonly key?: Key
  /** Only ranges with a replica on this node. */
  readonly node?: NodeId
  /** Only ranges that overlap this span. */
  readonly span?: Span
  /** Only ranges that start at or after this key. */
  readonly from?: Key
  readonly limit?: number
}

/** The node's answer to a {@link RangeFilter}, in key order. */
export interface RangeList {
  readonly ranges: RangeInfo[]
  /** The `from` of the next page. A page may be short although another follows. */
  readonly next?: Key | undefined
  /** No node that answers knows the ranges of some keys. */
  readonly incomplete?: boolean
}
