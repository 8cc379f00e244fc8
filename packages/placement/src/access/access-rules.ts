import { badRequest, CordilleraError, conflict, notFound } from '@cordillera/base'
import {
  type AccessChange,
  type AccessRecord,
  BUILT_IN_ROLES,
  isKeyspaceName,
  type Role,
  tokenIdOf,
  type User,
} from '@cordillera/ranges'

/** All users share one record. This leaves each about 500 characters of `RECORD_CHARS_MAX`. */
const USERS_MAX = 2_000
/** Enough to rotate the tokens of several applications, without one user filling the record. */
const TOKENS_PER_USER_MAX = 16
/** Every node reads the whole record every ten seconds. */
const RECORD_CHARS_MAX = 1 << 20
const NAME = /^[A-Za-z0-9][\w.@-]{0,63}$/

/** Returns the changed record. Throws BAD_REQUEST, NOT_FOUND, or CONFLICT at a limit. */
export function changeAccess(record: AccessRecord, change: AccessChange): AccessRecord {
  const next = 'user' in change ? changeUser(record, change) : changeRole(record, change)
  if (next.users.length > USERS_MAX) throw conflict(`a cluster can have at most ${USERS_MAX} users; remove one first`)
  if (JSON.stringify(next).length <= RECORD_CHARS_MAX) return next
  throw conflict('users, tokens and grants must fit in 1 MiB together; remove some first')
}

/** For a record from a backup. Throws CORRUPT if it breaks a rule of {@link changeAccess}. */
export function checkAccess(record: AccessRecord): void {
  const { users, roles } = record
  const isValid =
    users.length <= USERS_MAX &&
    JSON.stringify(record).length <= RECORD_CHARS_MAX &&
    users.every(({ name, tokens }) => NAME.test(name) && tokens.length <= TOKENS_PER_USER_MAX) &&
    roles.every(({ name }) => NAME.test(name) && !isBuiltIn(name)) &&
    roles.every(({ grants }) => grants.every(({ keyspace }) => isKeyspaceName(keyspace)))
  if (!isValid) throw new CordilleraError('CORRUPT', { detail: 'the access record is not valid' })
}

function changeUser(record: AccessRecord, change: Extract<AccessChange, { user: string }>): AccessRecord {
  const name = checkName(change.user)
  const withUser = (user: User | undefined): AccessRecord => ({ ...record, users: replace(record.users, name, user) })
  const user = find(record.users, name)
  if (change.action === 'set-user') {
    const roles = [...new Set(change.roles.map(checkName))].sort()
    const unknown = roles.find((role) => !isBuiltIn(role) && find(record.roles, role) === undefined)
    if (unknown !== undefined) throw notFound(`there is no role ${unknown}; create it with cordillera role grant`)
    return withUser({ name, roles, tokens: user?.tokens ?? [] })
  }
  if (user === undefined) throw notFound(`there is no user ${name}; see cordillera user ls`)
  switch (change.action) {
    case 'remove-user':
      return withUser(undefined)
    case 'create-token': {
      const valid = user.tokens.filter(({ expiresMs }) => expiresMs === null || expiresMs > change.token.createdMs)
      if (valid.length < TOKENS_PER_USER_MAX) return withUser({ ...user, tokens: [...valid, change.token] })
      throw conflict(`a user can have at most ${TOKENS_PER_USER_MAX} tokens; revoke one first`)
    }
    case 'revoke-tokens': {
      if (change.tokenId === undefined) return withUser({ ...user, tokens: [] })
      const tokens = user.tokens.filter(({ hash }) => tokenIdOf(hash) !== change.tokenId)
      if (tokens.length < user.tokens.length) return withUser({ ...user, tokens })
      throw notFound(`user ${name} has no token with this id; see cordillera user ls`)
    }
  }
}

function changeRole(record: AccessRecord, change: Extract<AccessChange, { role: string }>): AccessRecord {
  const name = checkName(change.role)
  if (isBuiltIn(name)) throw badRequest(`the role ${name} is built in, and cannot be changed`)
  const withRole = (role: Role | undefined): AccessRecord => ({ ...record, roles: replace(record.roles, name, role) })
  const role = find(record.roles, name)
  if (role === undefined && change.action !== 'grant')
    throw notFound(`there is no role ${name}; see cordillera role ls`)
  if (change.action === 'remove-role') {
    // Otherwise a new role of this name would inherit the members.
    const users = record.users.map((user) => ({ ...user, roles: user.roles.filter((held) => held !== name) }))
    return { ...withRole(undefined), users }
  }
  const { keyspace, prefix } = change
  if (!isKeyspaceName(keyspace)) throw badRequest('the keyspace name is not valid')
  const grants = role?.grants ?? []
  const others = grants.filter((grant) => grant.keyspace !== keyspace || grant.prefix !== prefix)
  if (change.action === 'grant') {
    const { access, wholeParts } = change
    return withRole({ name, grants: [...others, { access, keyspace, prefix, ...(wholeParts && { wholeParts }) }] })
  }
  if (others.length < grants.length) return withRole({ name, grants: others })
  throw notFound(`the role ${name} has no grant with exactly this keyspace and prefix; see cordillera role ls`)
}

function find<Item extends User | Role>(items: readonly Item[], name: string): Item | undefined {
  return items.find((item) => item.name === name)
}

function replace<Item extends User | Role>(items: readonly Item[], name: string, next: Item | undefined): Item[] {
  const others = items.filter((item) => item.name !== name)
  return next === undefined ? others : [...others, next].sort((a, b) => (a.name < b.name ? -1 : 1))
}

function isBuiltIn(name: string): boolean {
  return BUILT_IN_ROLES.some((role) => role === name)
}

function checkName(name: string): string {
  if (NAME.test(name)) return name
  throw badRequest('a name must be a letter or digit, followed by up to 63 letters, digits, dots, @, - or _')
}
