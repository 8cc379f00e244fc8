import { EXPIRES_AT_MS_MAX, TTL_MS_MAX } from '@cordillera/ranges'
import { type TObject, type TProperties, Type } from 'typebox'
import { PAGE_ENTRIES_MAX, TIMEOUT_MS_MAX } from '../limits.js'

/** Refuses unknown members, so that a misspelled parameter is never ignored. */
export function StrictObject<Properties extends TProperties>(properties: Properties): TObject<Properties> {
  return Type.Object(properties, { additionalProperties: false })
}

export const Count = Type.Integer({ minimum: 0 })
export const CursorSchema = Type.String({ description: 'Continues after the previous page.' })
export const LimitSchema = Type.Integer({
  minimum: 1,
  maximum: PAGE_ENTRIES_MAX,
  description: 'Entries per page; by default 1,000.',
})
export const KeyspaceSchema = Type.String({ description: 'The keyspace; by default `default`.' })
export const TimeoutSchema = Type.Integer({
  minimum: 1,
  maximum: TIMEOUT_MS_MAX,
  description: 'Timeout in milliseconds; by default 5,000.',
})
export const TtlSchema = Type.Integer({
  minimum: 1,
  maximum: TTL_MS_MAX,
  description: 'The entry expires after this many milliseconds; by default never.',
})
export const ExpiresAtSchema = Type.Integer({
  minimum: 1,
  maximum: EXPIRES_AT_MS_MAX,
  description: 'When the entry expires, in milliseconds since 1970 on the clock of the cluster.',
})
export const EncodingSchema = Type.Enum(['hex', 'base64url'], {
  description: 'Encoding of the keys; by default text.',
})
export const SpreadSchema = Type.Boolean({
  description: 'true: use the hash-partitioned keyspace of this name, which is separate from the plain one.',
})
