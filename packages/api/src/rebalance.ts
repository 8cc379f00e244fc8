import { PAUSE_BOUNDS_MS } from '@cordillera/base'
import { type Static, Type } from 'typebox'
import { WeightSchema } from './cluster.js'
import { Count, type Info, Nullable, StrictObject } from './parameters.js'
import { ChosenSettingsSchema } from './settings.js'

/** The driver simulates every added node, so a request must not ask for any number of them. */
const PLAN_NODES_MAX = 100
const { replicas, leadersIn, balanceTolerance, movesPerNodeMax, snapshotBytesPerSecMax } =
  ChosenSettingsSchema.properties

const HoldingsSchema = Type.Object({
  replicas: Count,
  leaders: Count,
  bytes: Type.Integer({
    description: 'The estimated size of its replicas, without those that are still being copied.',
  }),
  diskFill: Nullable(
    Type.Number(),
    'The used fraction of its disk, without the reserve. Above 1 if the data would not fit. Null if it is not measured.',
  ),
  load: Nullable(
    Type.Number(),
    'Its use of the `loadResources` per unit of weight, where 1 is the mean of the nodes that are up and stay. Null on all nodes while the load is too low to be balanced.',
  ),
})

const RebalanceNodeSchema = Type.Object({
  nodeId: Type.Integer({ description: 'A node that a plan adds gets the next free id.' }),
  state: Type.Enum(['live', 'down', 'draining', 'decommissioning', 'new']),
  locality: Type.String({ description: 'For example `zone=a,host=b`. Empty if it has none.' }),
  weight: WeightSchema,
  now: HoldingsSchema,
  target: Type.Object(HoldingsSchema.properties, {
    description: 'What it will hold when the placement rules converge.',
  }),
})
export type RebalanceNode = Info<typeof RebalanceNodeSchema>

const BlockerSchema = Type.Object({
  code: Type.String({
    description: 'For example `paused`, `node-down`, `no-quorum`, `too-few-nodes` or `disk-space`.',
  }),
  detail: Type.String({ description: 'What is wrong, and what to do.' }),
})
export type RebalanceBlocker = Info<typeof BlockerSchema>

const ResourceSchema = Type.Enum(['cpu', 'link', 'disk'], { description: '`disk` means its bandwidth, not its space.' })

const BottleneckSchema = Type.Object({
  nodeId: Type.Integer(),
  resource: ResourceSchema,
  utilization: Type.Number({
    description: 'The fraction of the last seconds in which work waited for it, from 0 to 1.',
  }),
  isFull: Type.Boolean({ description: 'false: it was full in the last minutes, but is not now.' }),
  otherNodes: Type.Array(Type.Integer(), { description: 'The other nodes on which that resource is or was full.' }),
  detail: Type.String({ description: 'The same in words.' }),
  remedy: Type.String({ description: 'For example `relieving`, `add-nodes`, `one-hot-key` or `paused`.' }),
  advice: Type.String({ description: 'What would help.' }),
})

const CopySchema = Type.Object({
  operatorId: Type.Integer(),
  rangeId: Type.Integer(),
  from: Nullable(Type.Integer(), 'The node that loses its replica afterwards. Null if none does.'),
  to: Type.Integer({ description: 'The node that gets the copy.' }),
  startedAt: Type.String({ format: 'date-time' }),
  stage: Type.Enum(['waiting', 'sending', 'finishing', 'unknown'], {
    description: '`finishing`: the snapshot has arrived. `unknown`: the leader of the range did not answer.',
  }),
  bytes: Type.Integer({ description: 'The estimated size of the range.' }),
  bytesSent: Type.Integer({ description: 'Only counted while it is `sending`. It can exceed the estimate.' }),
})
export type RebalanceCopy = Info<typeof CopySchema>

const forecast = {
  nodes: Type.Array(RebalanceNodeSchema),
  loadResources: Type.Array(ResourceSchema, {
    description:
      'What `load` measures: the resources that have lately been full, or else CPU time. Of several, the one that a node uses most counts.',
  }),
  moves: Type.Integer({ description: 'Replicas that have yet to be copied or removed.' }),
  bytes: Type.Integer({ description: 'The estimated size of those copies.' }),
  transfers: Type.Integer({ description: 'Leaderships that have yet to move.' }),
  durationMsMin: Type.Number({
    description:
      'The least time in which `snapshotBytesPerSecMax` and `movesPerNodeMax` allow the copies that have not begun, apart from repairs. It is no estimate: links, disks and requests can make the work take far longer.',
  }),
  isComplete: Type.Boolean({ description: 'false: the forecast reached its limit, so more work may follow.' }),
  blockers: Type.Array(BlockerSchema),
}

/** The body of `POST /v1/admin/rebalance/pause` */
export const PauseRequestSchema = StrictObject({
  durationMs: Type.Optional(
    Type.Integer({ minimum: PAUSE_BOUNDS_MS.min, maximum: PAUSE_BOUNDS_MS.max, description: 'Default: no end.' }),
  ),
})

export type PauseState = Info<typeof PauseStateSchema>
export const PauseStateSchema = Type.Object({
  pause: Nullable(
    Type.Object({ until: Nullable(Type.String(), 'ISO 8601. Null if it lasts until it is resumed.') }),
    'Null unless rebalancing is paused.',
  ),
})

/** `GET /v1/admin/rebalance` */
export type RebalanceStatus = Info<typeof RebalanceStatusSchema>
export const RebalanceStatusSchema = Type.Object({
  balanced: Type.Boolean({ description: 'No move or split is due, and no replica or leader is missing.' }),
  ...PauseStateSchema.properties,
  bottleneck: Nullable(BottleneckSchema, 'The fullest resource of any node. Null if none has lately been full.'),
  ...forecast,
  copies: Type.Array(CopySchema, { description: 'The replicas that are being copied now, oldest first.' }),
  bytesPerSecMax: Type.Integer({
    description: 'The setting `snapshotBytesPerSecMax`, which caps the moves that each node sends.',
  }),
  movesDone: Type.Integer({ description: 'Since the cluster was last balanced, or the placement driver moved.' }),
  bytesDone: Type.Integer({ description: 'The estimated size of those moves.' }),
  percentDone: Type.Integer({
    description: 'Of the moves and transfers in that time. If work is added, it stands still instead of falling.',
  }),
  stalledMs: Type.Number({ description: 'How long work has been left without progress. 0 during a pause.' }),
})

/** The body of `POST /v1/admin/rebalance/plan` */
export type RebalancePlanRequest = Static<typeof RebalancePlanRequestSchema>
export const RebalancePlanRequestSchema = StrictObject({
  add: Type.Optional(Type.Integer({ minimum: 0, maximum: PLAN_NODES_MAX, description: 'How many nodes join.' })),
  locality: Type.Optional(
    Type.String({ description: 'Of the nodes that join. By default each joins the zone with the fewest nodes.' }),
  ),
  weight: Type.Optional(Type.Number({ ...WeightSchema, description: 'Of the nodes that join. Default: 1.' })),
  remove: Type.Optional(
    Type.Array(Type.Integer({ minimum: 1 }), { maxItems: PLAN_NODES_MAX, description: 'Nodes to decommission.' }),
  ),
  set: Type.Optional(StrictObject({ replicas, leadersIn, balanceTolerance, movesPerNodeMax, snapshotBytesPerSecMax })),
})

export type RebalancePlan = Info<typeof RebalancePlanSchema>
export const RebalancePlanSchema = Type.Object({
  feasible: Type.Boolean({ description: 'false if the change cannot work. `blockers` says why.' }),
  ...forecast,
})
