import { type Static, Type } from 'typebox'
import {
  Count,
  CursorSchema,
  EncodingSchema,
  ExpiresAtSchema,
  HashedSchema,
  type Info,
  KeyspaceSchema,
  LimitSchema,
  StrictObject,
  TimeoutSchema,
  WholePartsSchema,
} from './parameters.js'
import { ProblemSchema } from './problem.js'

export const ScanQuery = StrictObject({
  keyspace: Type.Optional(KeyspaceSchema),
  hashed: Type.Optional(HashedSchema),
  prefix: Type.Optional(
    Type.String({ description: 'Only keys with this prefix. Cannot be combined with `start` or `end`.' }),
  ),
  wholeParts: Type.Optional(WholePartsSchema),
  start: Type.Optional(Type.String({ description: 'First key, inclusive.' })),
  end: Type.Optional(
    Type.String({ description: 'End of the span, exclusive. It must not be empty. Omit it for no end.' }),
  ),
  limit: Type.Optional(LimitSchema),
  reverse: Type.Optional(Type.Boolean()),
  values: Type.Optional(Type.Boolean({ description: 'false: return only keys and versions.' })),
  resumable: Type.Optional(
    Type.Boolean({
      description:
        'false: return about 1 MiB at most, and `more` instead of a `cursor`. A cursor keeps its snapshot for five minutes, which slows writes to its span.',
    }),
  ),
  cursor: Type.Optional(CursorSchema),
  encoding: Type.Optional(EncodingSchema),
  timeoutMs: Type.Optional(TimeoutSchema),
})
export type ScanQuery = Static<typeof ScanQuery>

export const EntrySchema = Type.Object({
  key: Type.String(),
  value: Type.Optional(Type.String()),
  version: Count,
  expiresAt: Type.Optional(ExpiresAtSchema),
  encoding: Type.Optional(Type.String()),
})

export const ScanSchema = Type.Object({
  entries: Type.Array(EntrySchema),
  cursor: Type.Optional(CursorSchema),
  more: Type.Optional(Type.Literal(true, { description: 'With `resumable=false`: further entries follow.' })),
})
export type ScanAnswer = Static<typeof ScanSchema>

export type Keyspaces = Info<typeof KeyspacesSchema>
export const KeyspacesSchema = Type.Object({
  keyspaces: Type.Array(Type.Object({ name: Type.String(), hashed: Type.Boolean() })),
})

const { keyspace, hashed, prefix, wholeParts, start, end, encoding, timeoutMs } = ScanQuery.properties

export const CountQuery = StrictObject({ keyspace, hashed, prefix, wholeParts, start, end, encoding, timeoutMs })
export const CountSchema = Type.Object({ count: Count })
export type CountAnswer = Info<typeof CountSchema>

/** As many as a default page of a scan. The answer is not paged, so it needs a bound. */
export const GET_MANY_KEYS_MAX = 1_000
export const GetManyQuery = StrictObject({ keyspace, hashed, encoding, timeoutMs })
export const GetManyBody = StrictObject({ keys: Type.Array(Type.String(), { maxItems: GET_MANY_KEYS_MAX }) })
export const GetManySchema = Type.Object({
  entries: Type.Array(Type.Union([EntrySchema, Type.Null()]), { description: 'null for a key that does not exist.' }),
  version: Type.Integer({ minimum: 1, description: 'The version of the snapshot.' }),
})

export const WatchQuery = StrictObject({
  keyspace,
  hashed,
  key: Type.Optional(Type.String({ description: 'Only this key.' })),
  prefix,
  wholeParts,
  start,
  end,
  since: Type.Optional(
    Type.Integer({
      minimum: 0,
      maximum: Number.MAX_SAFE_INTEGER,
      description: 'Send the changes after this version; by default from now on.',
    }),
  ),
  initial: Type.Optional(
    Type.Boolean({ description: 'Begin with the existing entries. With `since`, only if that is too old.' }),
  ),
  values: Type.Optional(Type.Boolean({ description: 'false: send only keys.' })),
  progressMs: Type.Optional(
    Type.Integer({
      minimum: 10,
      maximum: 600_000,
      description: 'Send the version after this many milliseconds of silence; by default 10,000.',
    }),
  ),
  encoding,
})
export type WatchQuery = Static<typeof WatchQuery>

const { version: _, ...entry } = EntrySchema.properties

export const WatchLineSchema = Type.Union(
  [
    Type.Object({
      version: Count,
      events: Type.Array(Type.Object({ type: Type.Enum(['put', 'del', 'expire']), ...entry })),
      reset: Type.Optional(Type.Literal(true)),
      more: Type.Optional(Type.Literal(true)),
      heldBy: Type.Optional(Type.Object({ rangeId: Count, reason: Type.Enum(['transaction', 'unavailable']) })),
    }),
    Type.Object({
      error: Type.Intersect([
        ProblemSchema,
        Type.Object({ details: Type.Optional(Type.Object({ version: Type.Optional(Count) })) }),
      ]),
    }),
  ],
  { description: 'One line, or the data of one event.' },
)
