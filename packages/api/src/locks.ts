import { Type } from 'typebox'
import {
  Count,
  ExpiresAtSchema,
  type Info,
  KeyspaceSchema,
  Nullable,
  StrictObject,
  TIMEOUT_MS_MAX,
} from './parameters.js'

const keyspace = Type.Optional(KeyspaceSchema)
const name = Type.String({ description: 'The name of the lock: 1 to 1,024 bytes, none of them zero.' })
const id = Type.String({
  pattern: '^[!-~]{1,128}$',
  description: 'Names your place in the queue. Choose one that no other client uses.',
})
const token = Type.Integer({
  minimum: 1,
  maximum: Number.MAX_SAFE_INTEGER,
  description: 'Identifies a place in the queue. It rises from holder to holder.',
})

export const AcquireQuery = StrictObject({
  keyspace,
  name,
  id,
  ttlMs: Type.Optional(
    Type.Integer({
      minimum: 10_000,
      maximum: 3_600_000,
      description: 'The place ends this long after the last request; by default 15,000. Renewals keep the first value.',
    }),
  ),
  waitMs: Type.Optional(Type.Integer({ minimum: 0, description: 'At most a third of `ttlMs`; by default 0.' })),
  token: Type.Optional(Type.Integer({ ...token, description: 'Only renew the place with this token.' })),
})

export const GrantedLockSchema = Type.Object({
  token,
  until: Type.Integer({ description: 'The timestamp at which the lock ends. Pass it as `while`.' }),
  ttlMs: Count,
})
export type GrantedLock = Info<typeof GrantedLockSchema>

export const LockQuery = StrictObject({
  keyspace,
  name,
  not: Type.Optional(
    Type.Integer({
      minimum: 0,
      description: 'Wait while the holder has this token. With 0, wait while the lock is free.',
    }),
  ),
  waitMs: Type.Optional(
    Type.Integer({ minimum: 0, maximum: TIMEOUT_MS_MAX, description: 'With `not`: how long to wait.' }),
  ),
})

const PlaceSchema = Type.Object({
  id: Type.String(),
  token,
  expiresAt: ExpiresAtSchema,
  broken: Type.Optional(Type.Literal(true, { description: 'It has no holder, but blocks the queue until it ends.' })),
})

export const LockSchema = Type.Object({
  name: Type.String(),
  holder: Nullable(
    Type.Object({ id: Type.String(), token, value: Type.String(), encoding: Type.Optional(Type.Literal('base64url')) }),
    'null if the lock is free or broken. `encoding` is set if the value is not UTF-8.',
  ),
  queue: Type.Array(PlaceSchema, { description: 'The holder, and then the waiters in order.' }),
})
export type LockInfo = Info<typeof LockSchema>

export const LockListQuery = StrictObject({
  keyspace,
  prefix: Type.Optional(Type.String({ description: 'Only the locks whose names have this prefix.' })),
})

export const LockListSchema = Type.Object({
  locks: Type.Array(LockSchema),
  more: Type.Boolean({ description: 'true if the list is incomplete. Use a longer prefix.' }),
})
export type LockList = Info<typeof LockListSchema>

export const ReleaseQuery = StrictObject({
  keyspace,
  name,
  id: Type.Optional(id),
  token: Type.Optional(token),
  break: Type.Optional(
    Type.Boolean({ description: 'true, instead of `id` and `token`: take the lock from its holder.' }),
  ),
})

export const BrokenLockSchema = Type.Object({
  id: Type.String(),
  token,
  freeAt: Type.Integer({ description: 'When the lock passes on, in milliseconds since 1970.' }),
})
export type BrokenLock = Info<typeof BrokenLockSchema>
