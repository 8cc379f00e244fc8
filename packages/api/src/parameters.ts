import { COUNTER_BOUND, EXPIRES_AT_MS_MAX, TTL_MS_MAX } from '@cordillera/ranges'
import { type Static, type TNull, type TObject, type TProperties, type TSchema, type TUnion, Type } from 'typebox'

/** A waiting request holds memory, and proxies commonly give up after a minute anyway. */
export const TIMEOUT_MS_MAX = 60_000
/** A node holds a whole page in memory. Larger pages would save few further round trips. */
export const PAGE_ENTRIES_MAX = 10_000

/** The type of a schema, read-only at every depth. */
export type Info<Schema extends TSchema> = DeepReadonly<Static<Schema>>
export type DeepReadonly<T> = { readonly [Name in keyof T]: DeepReadonly<T[Name]> }

export function Nullable<Schema extends TSchema>(schema: Schema, description: string): TUnion<[Schema, TNull]> {
  return Type.Union([schema, Type.Null()], { description })
}

/** Refuses unknown members, so that a misspelled parameter is never ignored. */
export function StrictObject<Properties extends TProperties>(properties: Properties): TObject<Properties> {
  return Type.Object(properties, { additionalProperties: false })
}

const positiveUpTo = (maximum: number, description: string) => Type.Integer({ minimum: 1, maximum, description })

export const Count = Type.Integer({ minimum: 0 })
export const CursorSchema = Type.String({ description: 'Continues after the previous page.' })
export const LimitSchema = positiveUpTo(PAGE_ENTRIES_MAX, 'Entries per page; by default 1,000.')
export const KeyspaceSchema = Type.String({ description: 'The keyspace; by default `default`.' })
export const TimeoutSchema = positiveUpTo(TIMEOUT_MS_MAX, 'Timeout in milliseconds; by default 5,000.')
export const TtlSchema = positiveUpTo(TTL_MS_MAX, 'The entry expires after this many milliseconds; by default never.')
export const ExpiresAtSchema = positiveUpTo(
  EXPIRES_AT_MS_MAX,
  'When the entry expires, in milliseconds since 1970 on the clock of the cluster.',
)
export const IncrementSchema = Type.Integer({
  minimum: 1 - COUNTER_BOUND,
  maximum: COUNTER_BOUND - 1,
  description: 'Add this number to the counter. An absent key counts as 0.',
})
export const MinSumSchema = { ...IncrementSchema, description: 'Fail with `OUT_OF_BOUNDS` if the sum would be lower.' }
export const MaxSumSchema = { ...IncrementSchema, description: 'Fail with `OUT_OF_BOUNDS` if the sum would be higher.' }
export const WhileSchema = positiveUpTo(
  Number.MAX_SAFE_INTEGER,
  'The `until` of a lock. The request takes effect before anybody else can get that lock, or never.',
)
export const EncodingSchema = Type.Enum(['hex', 'base64url'], {
  description: 'Encoding of the keys; by default text.',
})
export const AdminEncodingSchema = Type.Enum(['text', 'escaped', 'tuple', 'hex', 'base64url'], {
  description:
    'Encoding of the keys; by default text without `\\xNN`. `escaped` reads `\\xNN` as a byte, and `tuple` reads `!orders! ["ada", 17]`.',
})
export type AdminEncoding = Static<typeof AdminEncodingSchema>
export const HashedSchema = Type.Boolean({
  description: 'true: use the hash-partitioned keyspace of this name, which is separate from the plain one.',
})
export const StoredKeySchema = Type.String({
  description:
    'A key as it is stored, with one character per byte. It has the name of its keyspace, then U+0000 and the key. A hash-partitioned keyspace has U+0001 and a bucket instead of U+0000. Keys below U+0001 belong to the system range.',
})

export const WholePartsSchema = Type.Boolean({
  description: 'true: `prefix` is a tuple, and selects only the keys that begin with its parts.',
})
