import { Type } from 'typebox'
import { ClusterSchema, NodeSchema, ReplicaTypeSchema } from './cluster.js'
import { Count, type Info, Nullable, StoredKeySchema } from './parameters.js'

const OverviewNodeSchema = Type.Object({
  ...NodeSchema.properties,
  bytes: Nullable(Type.Number(), 'The sizes that leaders report for its ranges. Null if nothing is known of its data.'),
  isSizePartial: Type.Boolean({ description: '`bytes` lacks some ranges, such as those without a leader.' }),
  isSilent: Type.Boolean({ description: 'The node did not report. Its rates and latencies are 0 but unknown.' }),
  silentSince: Nullable(Type.String(), 'ISO 8601. Null if the node reported, or if no node knows the time.'),
  startedAt: Nullable(Type.String(), 'When its process started (ISO 8601). Null if it is silent.'),
  release: Nullable(Type.String(), 'Null if it is silent.'),
  disk: Nullable(
    Type.Object({
      condition: Type.Enum(['healthy', 'slow', 'stalled', 'dead']),
      space: Type.Enum(['ample', 'short', 'out']),
      freeBytes: Nullable(Type.Number(), 'Null until it is measured.'),
    }),
    'Null if it is silent.',
  ),
  memory: Nullable(
    Type.Object({ usedBytes: Type.Number(), limitBytes: Type.Number() }),
    'Siblings share it. Null if the node is silent or does not measure it.',
  ),
})
export type OverviewNode = Info<typeof OverviewNodeSchema>

const RangeStateSchema = Type.Enum(['ok', 'degraded', 'no-leader', 'no-majority'], {
  description: '`degraded`: it has a leader, but a voter is silent. `no-majority`: too few voters report to elect one.',
})
export type RangeState = Info<typeof RangeStateSchema>

const OverviewRangesSchema = Type.Object(
  {
    rangeId: Type.Array(Count),
    bounds: Type.Array(
      Type.Object({ start: StoredKeySchema, end: Nullable(StoredKeySchema, 'Exclusive. Null for the last range.') }),
    ),
    state: Type.Array(RangeStateSchema),
    version: Type.Array(Count, { description: '`epoch.version`. Send it with a split or a merge.' }),
    confVersion: Type.Array(Count),
    leader: Type.Array(Nullable(Count, 'A node id. Null if no leader reported.')),
    term: Type.Array(Nullable(Count, 'Null if no replica reported.')),
    bytes: Type.Array(Nullable(Type.Number(), 'An estimate. Null until a leader has measured it.')),
    readsPerSec: Type.Array(Nullable(Type.Number(), 'Null without a leader.')),
    writesPerSec: Type.Array(Nullable(Type.Number(), 'Null without a leader.')),
    replicaNodes: Type.Array(Type.Array(Count), { description: 'The node of each replica, in ascending order.' }),
    replicaTypes: Type.Array(Type.Array(ReplicaTypeSchema), { description: 'In the order of `replicaNodes`.' }),
    replicaLags: Type.Array(Type.Array(Nullable(Count, 'Null if the replica is silent.')), {
      description: 'In the order of `replicaNodes`: the committed entries that each replica has yet to apply.',
    }),
  },
  {
    description:
      'Parallel arrays with one item per range, in key order. The first is the system range. Sizes and rates are rounded. `/v1/admin/ranges/{rangeId}` has exact figures and log indexes.',
  },
)
export type OverviewRanges = Info<typeof OverviewRangesSchema>

/** `GET /v1/admin/overview` */
export type Overview = Info<typeof OverviewSchema>
export const OverviewSchema = Type.Object({
  at: Type.String({ description: 'When the reports were collected (ISO 8601).' }),
  nodeId: Type.Integer({ description: 'The node that answered.' }),
  refreshMs: Type.Integer({ description: 'The answer is shared for this long, so ask no more often.' }),
  cluster: ClusterSchema,
  nodes: Type.Array(OverviewNodeSchema),
  ranges: OverviewRangesSchema,
})
