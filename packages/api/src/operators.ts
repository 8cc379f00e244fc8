import type { Key } from '@cordillera/base'
import { type Static, Type } from 'typebox'
import {
  AdminEncodingSchema,
  Count,
  HashedSchema,
  type Info,
  Nullable,
  StrictObject,
  TimeoutSchema,
} from './parameters.js'

const Id = Type.Integer({ minimum: 1, maximum: Number.MAX_SAFE_INTEGER })

export const NODE_COMMANDS = ['drain', 'undrain', 'decommission', 'recommission'] as const

export type NodeCommand = (typeof NODE_COMMANDS)[number]

/** A command as the server passes it to the placement driver, which checks it. */
export type OperatorRequest =
  | {
      readonly kind: 'split'
      readonly rangeId: number
      /** Includes the keyspace prefix. By default the middle of the range. */
      readonly key?: Key
      /** The expected `epoch.version`. */
      readonly version?: number
    }
  | { readonly kind: 'merge'; readonly rangeId: number; readonly version?: number; readonly rightVersion?: number }
  | { readonly kind: 'transfer-leader'; readonly rangeId: number; readonly nodeId: number }
  | { readonly kind: 'change-replicas'; readonly rangeId: number; readonly add?: number; readonly remove?: number }
  | {
      readonly kind: NodeCommand
      readonly nodeId: number
      /** For a decommission: go ahead although its plan fails. */
      readonly force?: boolean
    }

const OPERATOR_KINDS = ['split', 'merge', 'transfer-leader', 'change-replicas', ...NODE_COMMANDS, 'recover'] as const
const OPERATOR_STATES = ['running', 'done', 'failed', 'cancelled'] as const

const Time = Type.String({ format: 'date-time', description: 'ISO 8601, UTC.' })
const IdOrNull = Type.Union([Id, Type.Null()])

const GoalSchema = Type.Object(
  {
    key: Type.Optional(Type.String({ description: 'Split: start of the right half, with its bucket if `hashed`.' })),
    encoding: Type.Optional(Type.String({ description: 'Encoding of `key`; by default text.' })),
    keyspace: Type.Optional(Type.String({ description: 'The keyspace of `key`.' })),
    hashed: Type.Optional(Type.Literal(true)),
    right: Type.Optional(Type.Integer({ ...Id, description: 'Split or merge: the id of the right-hand range.' })),
    add: Type.Optional(Type.Integer({ ...Id, description: 'The node that gets a replica.' })),
    remove: Type.Optional(Type.Integer({ ...Id, description: 'The node that loses its replica.' })),
  },
  { description: 'Further parameters of the change.' },
)

export const OperatorSchema = Type.Object(
  {
    operatorId: Id,
    kind: Type.Enum([...OPERATOR_KINDS]),
    rangeId: IdOrNull,
    nodeId: IdOrNull,
    state: Type.Enum([...OPERATOR_STATES]),
    goal: Type.Optional(GoalSchema),
    reason: Type.String({ description: 'Why it was started.' }),
    step: Type.String({ description: 'The current or last step.' }),
    startedAt: Time,
    deadline: Type.String({ format: 'date-time', description: 'When it fails without progress (ISO 8601, UTC).' }),
    endedAt: Type.Union([Time, Type.Null()]),
    error: Type.Optional(
      Type.Object(
        { code: Type.String(), detail: Type.String() },
        { description: 'Why it failed. Only on failed operators.' },
      ),
    ),
    result: Type.Optional(
      Type.Unsafe<object>({
        type: 'object',
        additionalProperties: true,
        description: 'The result. Split: `left` and `right`, the ids of the two ranges.',
      }),
    ),
  },
  { description: 'A running or finished change of placement.' },
)
export type OperatorInfo = Info<typeof OperatorSchema>
export type OperatorGoal = Info<typeof GoalSchema>

export const OperatorAnswerSchema = Type.Object({ operator: OperatorSchema })
export const OperatorsSchema = Type.Object({ operators: Type.Array(OperatorSchema) })

const waitParameters = {
  wait: Type.Optional(Type.Boolean({ description: 'Answer when the operator has finished, or at the timeout.' })),
  timeoutMs: Type.Optional(TimeoutSchema),
}

export const WaitQuery = StrictObject(waitParameters)
export type WaitQuery = Static<typeof WaitQuery>

const forceParameter = {
  force: Type.Optional(Type.Boolean({ description: 'Make the change even if its plan says that it is not feasible.' })),
}

export const ForceQuery = StrictObject(forceParameter)
export const DecommissionQuery = StrictObject({ ...waitParameters, ...forceParameter })

export const SplitQuery = StrictObject({
  ...waitParameters,
  keyspace: Type.Optional(Type.String({ description: 'The keyspace of `key`; `default` if absent.' })),
  hashed: Type.Optional(HashedSchema),
  encoding: Type.Optional(AdminEncodingSchema),
})
export type SplitQuery = Static<typeof SplitQuery>

/** Makes a split or merge safe to retry. */
const VersionSchema = Type.Integer({
  ...Id,
  description: 'Expected `epoch.version` of the range. If it was split or merged since, the answer is CONFLICT.',
})

export const MergeBody = StrictObject({
  version: Type.Optional(VersionSchema),
  rightVersion: Type.Optional(Type.Integer({ ...Id, description: 'Like `version`, for the right neighbour.' })),
})
export type MergeBody = Static<typeof MergeBody>

export const SplitBody = StrictObject({
  version: Type.Optional(VersionSchema),
  key: Type.Optional(
    Type.String({ description: 'First key of the right half; by default one that balances both halves.' }),
  ),
  bucket: Type.Optional(
    Type.Enum(['0', '1', '2', '3', '4', '5', '6', '7', '8', '9', 'a', 'b', 'c', 'd', 'e', 'f'], {
      description: 'Instead of `key`, in a hash-partitioned keyspace: first bucket of the right half.',
    }),
  ),
})
export type SplitBody = Static<typeof SplitBody>

export const ScatterQuery = StrictObject({
  keyspace: Type.Optional(Type.String({ description: 'By default `default`.' })),
  hashed: Type.Optional(HashedSchema),
  encoding: Type.Optional(AdminEncodingSchema),
})
export const ScatterBody = StrictObject({
  keys: Type.Optional(Type.Array(Type.String(), { minItems: 1, maxItems: 1_000, description: 'Where to split.' })),
  prefix: Type.Optional(
    Type.String({ description: 'Instead of `keys`: the ranges that can hold such keys. Empty for all.' }),
  ),
})
export const ScatterSchema = Type.Object({ done: Type.Boolean({ description: 'false: ranges are still moving.' }) })

export const TransferLeaderBody = StrictObject({
  node: Type.Integer({ ...Id, description: 'A node that has a voting replica of the range.' }),
})
export type TransferLeaderBody = Static<typeof TransferLeaderBody>

export const ReplicasBody = Type.Object(
  {
    add: Type.Optional(Type.Integer({ ...Id, description: 'The node that gets a replica.' })),
    remove: Type.Optional(Type.Integer({ ...Id, description: 'The node that loses its replica.' })),
  },
  { additionalProperties: false, minProperties: 1, description: '`add`, `remove` or both, which moves a replica.' },
)
export type ReplicasBody = Static<typeof ReplicasBody>

const Fingerprint = Type.String({ maxLength: 100, description: 'Names the state of the replica that would survive.' })

export const RecoverBody = StrictObject({
  fingerprint: Type.Optional(Fingerprint),
  acceptDataLoss: Type.Optional(
    Type.Boolean({ description: 'Must be true. Otherwise nothing happens, and the error says what may be lost.' }),
  ),
})

export const LostRangesQuery = StrictObject({ range: Type.Optional(Id) })
export const LostRangesSchema = Type.Object({
  ranges: Type.Array(
    Type.Object({
      rangeId: Id,
      fingerprint: Type.Optional(Fingerprint),
      detail: Type.String({ description: 'What may be lost. Without `fingerprint`, why it cannot be recovered.' }),
      undecided: Type.Optional(Type.Boolean({ description: 'A node has not answered or caught up yet. Ask again.' })),
    }),
  ),
  warning: Type.Optional(Type.String({ description: 'What the recovery of any of these ranges may lose.' })),
  gaps: Type.Integer({ description: 'Spans of keys for which this node knows no range at all.' }),
})
export type LostRanges = Info<typeof LostRangesSchema>

/** The limit keeps a request short, and its operators among those that the cluster remembers. */
export const RecoveryBody = StrictObject({
  acceptDataLoss: Type.Literal(true),
  ranges: Type.Array(StrictObject({ rangeId: Id, fingerprint: Fingerprint }), { maxItems: 100 }),
})
export type ConfirmedRange = Info<typeof RecoveryBody>['ranges'][number]

const RecoveryState = Type.Enum([...OPERATOR_STATES, 'unknown'])
export const RecoveriesSchema = Type.Object({
  ranges: Type.Array(Type.Object({ rangeId: Id, state: RecoveryState, detail: Type.String() })),
})
export type RecoveryOutcome = Info<typeof RecoveriesSchema>['ranges'][number]

const DecisionSchema = Type.Object({
  at: Time,
  kind: Type.String({ description: 'The kind of change that was considered.' }),
  verdict: Type.Enum(['yes', 'no']),
  code: Type.String({ description: 'The reason as a code.' }),
  detail: Type.String({ description: 'The reason in words.' }),
})

export const ExplanationSchema = Type.Object({
  rangeId: Id,
  decisions: Type.Array(DecisionSchema, { description: 'Newest first.' }),
})
export type RangeExplanation = Info<typeof ExplanationSchema>
export type RangeDecision = Info<typeof DecisionSchema>

const ReplicaHashSchema = Type.Object({
  nodeId: Id,
  appliedIndex: Count,
  hash: Nullable(Type.String(), 'Null if the replica did not answer.'),
})

export const HashQuery = StrictObject({ range: Type.Optional(Id) })

export const HashesSchema = Type.Object({
  ranges: Type.Array(
    Type.Object({
      rangeId: Id,
      index: Type.Integer({ minimum: 0, description: 'Log index up to which the data was compared.' }),
      replicas: Type.Array(ReplicaHashSchema),
    }),
  ),
})
/** Each voter's hash at one snapshot. The log up to `index` has all writes of that snapshot. */
export type RangeHashes = Info<typeof HashesSchema>['ranges'][number]

export const ScrubSchema = Type.Object({
  rangeId: Id,
  result: Type.Union([Type.Literal('consistent'), Type.Literal('diverged'), Type.Literal('incomplete')], {
    description: '`incomplete` means that a voter is down or cannot read its data.',
  }),
  replicas: Type.Array(ReplicaHashSchema),
})
export type ScrubInfo = Info<typeof ScrubSchema>
