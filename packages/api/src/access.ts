import { type Static, Type } from 'typebox'
import {
  AdminEncodingSchema,
  Count,
  type Info,
  KeyspaceSchema,
  Nullable,
  StrictObject,
  WholePartsSchema,
} from './parameters.js'

const AccessLevel = Type.Enum(['read', 'write'], { description: '`write` includes `read`.' })
const Enforced = Type.Boolean({ description: 'False without TLS. Users and roles then have no effect.' })
/** Longer than any real use, and short enough that the expiry is still a valid date. */
const CENTURY_MS = 36_500 * 86_400_000

const user = Type.String()
const role = Type.String()
const roles = Type.Array(Type.String(), { description: "Replaces the user's roles." })
const expiresInMs = Type.Optional(Type.Integer({ minimum: 1, maximum: CENTURY_MS, description: 'By default never.' }))
const tokenId = Type.Optional(Type.String({ description: 'By default all tokens of the user.' }))
const keys = {
  keyspace: Type.Optional(KeyspaceSchema),
  prefix: Type.Optional(Type.String({ description: 'Only the keys with this prefix. It must not be empty.' })),
  all: Type.Optional(Type.Boolean({ description: 'true, instead of `prefix`: the whole keyspace.' })),
  encoding: Type.Optional(AdminEncodingSchema),
}
const wholeParts = Type.Optional(WholePartsSchema)

/** The members that each action takes. */
export const ACCESS_ACTIONS = {
  'set-user': StrictObject({ user, roles }),
  'remove-user': StrictObject({ user }),
  'create-token': StrictObject({ user, expiresInMs }),
  'revoke-tokens': StrictObject({ user, tokenId }),
  grant: StrictObject({ role, access: AccessLevel, ...keys, wholeParts }),
  revoke: StrictObject({ role, ...keys }),
  'remove-role': StrictObject({ role }),
}
type Actions = typeof ACCESS_ACTIONS
export type AccessCommand = { [Action in keyof Actions]: { action: Action } & Static<Actions[Action]> }[keyof Actions]

export const AccessCommandSchema = StrictObject({
  action: Type.Enum(Object.keys(ACCESS_ACTIONS)),
  user: Type.Optional(user),
  roles: Type.Optional(roles),
  expiresInMs,
  tokenId,
  role: Type.Optional(role),
  access: Type.Optional(AccessLevel),
  ...keys,
  wholeParts,
})

export const AccessChangedSchema = Type.Object({
  enforced: Enforced,
  unconfirmedNodes: Type.Array(Count, { description: 'These nodes apply the change once they reach a majority.' }),
  token: Type.Optional(Type.String({ description: 'The new token. It is never shown again.' })),
  tokenId: Type.Optional(Type.String()),
})
export type AccessChanged = Static<typeof AccessChangedSchema>

const Token = Type.Object({ id: Type.String(), createdAt: Type.String(), expiresAt: Type.Optional(Type.String()) })
const Grant = Type.Object({
  access: AccessLevel,
  keyspace: Type.String(),
  prefix: Type.String(),
  wholeParts,
  encoding: Type.Optional(Type.String()),
})

export const AccessSchema = Type.Object({
  enforced: Enforced,
  users: Type.Array(Type.Object({ name: user, roles: Type.Array(role), tokens: Type.Array(Token) })),
  roles: Type.Array(Type.Object({ name: role, grants: Type.Array(Grant) }), {
    description: 'Without the built-in roles `admin` and `viewer`.',
  }),
})
export type AccessInfo = Static<typeof AccessSchema>

/** `GET /v1/whoami`. A missing or invalid login is not an error here. */
export type Whoami = Info<typeof WhoamiSchema>
export const WhoamiSchema = Type.Object({
  enforced: Enforced,
  user: Nullable(Type.String(), 'Null without a valid login, and if logins are not enforced.'),
  roles: Type.Array(role),
  isAdmin: Type.Boolean({ description: 'The caller may run commands.' }),
  isViewer: Type.Boolean({ description: 'The caller may see the state of the cluster.' }),
  canReadAll: Type.Boolean({ description: 'The caller may read every key, whatever `grants` says.' }),
  canWriteAll: Type.Boolean(),
  grants: Type.Array(Grant, { description: 'The grants of all its roles.' }),
})
