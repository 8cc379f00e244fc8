import {
  ACCESS_ACTIONS,
  type AccessChanged,
  AccessChangedSchema,
  type AccessCommand,
  AccessCommandSchema,
  type AccessInfo,
  AccessSchema,
  type Whoami,
  WhoamiSchema,
} from '@cordillera/api'
import { badRequest, hasCode, isoTime, needsWholeParts } from '@cordillera/base'
import { type AccessChange, DEFAULT_KEYSPACE, type Grant, type StoredToken, tokenIdOf } from '@cordillera/ranges'
import type { FastifyRequest } from 'fastify'
import { hashToken, newToken } from '../access/token-secrets.js'
import { encodeEntry } from '../messages/key-codec.js'
import { type ApiRoute, route } from '../routing/api-route.js'
import { checkedBody } from '../routing/json-body.js'
import type { ServerDeps } from '../server-deps.js'
import { decodeAdminJsonKey } from './admin-key.js'

const EXAMPLES: Readonly<Record<string, AccessCommand>> = {
  grant: { action: 'grant', role: 'billing', access: 'write', keyspace: 'orders', prefix: 'eu/' },
  'set user': { action: 'set-user', user: 'alice', roles: ['billing'] },
  'create token': { action: 'create-token', user: 'alice', expiresInMs: 86_400_000 },
  'revoke tokens': { action: 'revoke-tokens', user: 'alice' },
  'remove user': { action: 'remove-user', user: 'alice' },
  revoke: { action: 'revoke', role: 'billing', keyspace: 'orders', prefix: 'eu/' },
  'remove role': { action: 'remove-role', role: 'billing' },
}

export function accessRoutes(deps: ServerDeps): ApiRoute[] {
  const resource = { path: '/v1/admin/access', tag: 'access', audience: 'admin' } as const
  return [
    {
      method: 'GET',
      path: '/v1/whoami',
      tag: 'access',
      audience: 'anybody',
      operationId: 'whoami',
      summary: 'Show whether a login is needed, and the rights of the caller',
      answers: { 200: { description: 'Without a valid login, `user` is null.', schema: WhoamiSchema } },
      handle: (request, reply) => reply.send(whoami(request, deps)),
    },
    {
      ...resource,
      method: 'GET',
      operationId: 'getAccess',
      summary: 'List users and roles',
      answers: { 200: { description: 'Users and roles, sorted by name.', schema: AccessSchema } },
      handle: () => listAccess(deps),
    },
    route({
      ...resource,
      method: 'POST',
      operationId: 'changeAccess',
      summary: 'Change a user, a token or a role',
      description: 'The examples show the members of each action.',
      body: { schema: AccessCommandSchema, examples: EXAMPLES },
      answers: { 200: { description: 'The change is in force on all reachable nodes.', schema: AccessChangedSchema } },
      refusals: ['BAD_ENCODING', 'KEY_TOO_LARGE', 'NOT_FOUND', 'CONFLICT', 'OUTCOME_UNKNOWN'],
      handle: (request) => runCommand(request, deps),
    }),
  ]
}

function whoami({ raw }: FastifyRequest, { logins }: ServerDeps): Whoami {
  const login = logins?.of(raw)
  try {
    // A wrong token is audited here as everywhere, so that guessing leaves a trace.
    if (login?.hasToken || login?.isValid) logins?.authorize(raw, 'user')
  } catch (error) {
    if (!hasCode(error, 'UNAUTHENTICATED')) throw error
  }
  const { name = null, roles = [], grants } = login?.principal ?? {}
  const isAdmin = login === undefined || roles.includes('admin')
  const list = grants?.list ?? []
  return {
    enforced: login !== undefined,
    user: name,
    roles,
    isAdmin,
    isViewer: isAdmin || roles.includes('viewer'),
    canReadAll: isAdmin,
    canWriteAll: isAdmin,
    grants: list === 'all' ? [] : list.map(describeGrant),
  }
}

async function listAccess({ requestGate, logins }: ServerDeps): Promise<AccessInfo> {
  const { users, roles } = await requestGate.node().access.read()
  return {
    enforced: logins !== undefined,
    users: users.map((user) => ({ name: user.name, roles: [...user.roles], tokens: user.tokens.map(describeToken) })),
    roles: roles.map(({ name, grants }) => ({ name, grants: grants.map(describeGrant) })),
  }
}

function describeToken({ hash, createdMs, expiresMs }: StoredToken) {
  return {
    id: tokenIdOf(hash),
    createdAt: isoTime(createdMs),
    ...(expiresMs !== null && { expiresAt: isoTime(expiresMs) }),
  }
}

function describeGrant({ access, keyspace, prefix, wholeParts }: Grant) {
  const { key, encoding } = encodeEntry(prefix, undefined, 'text')
  // Such a prefix can only be granted again together with `wholeParts`.
  const match = (wholeParts || needsWholeParts(prefix)) && { wholeParts: wholeParts === true }
  return { access, keyspace, prefix: key, ...match, ...(encoding && { encoding }) }
}

async function runCommand(request: FastifyRequest, { requestGate, logins, clock }: ServerDeps): Promise<AccessChanged> {
  // The route's schema allows the members of all actions, and this check only those of one.
  const command = request.body as AccessCommand
  const { action, ...members } = command
  checkedBody({ schema: ACCESS_ACTIONS[action], examples: {} }, members)
  const { change, ...issued } = changeOf(command, Math.floor(clock.wallMs()))
  const unconfirmedNodes = [...(await requestGate.node().access.change(change))]
  logins?.of(request.raw).audit('access-changed', { change: command, tokenId: issued.tokenId, unconfirmedNodes })
  return { enforced: logins !== undefined, unconfirmedNodes, ...issued }
}

function changeOf(command: AccessCommand, nowMs: number): { change: AccessChange; token?: string; tokenId?: string } {
  if (command.action === 'create-token') {
    const { action, user, expiresInMs } = command
    const token = newToken()
    const stored = { hash: hashToken(token), createdMs: nowMs, expiresMs: expiresInMs ? nowMs + expiresInMs : null }
    return { change: { action, user, token: stored }, token, tokenId: tokenIdOf(stored.hash) }
  }
  if (command.action !== 'grant' && command.action !== 'revoke') return { change: command }
  const { all = false, ...rest } = command
  const { keyspace = DEFAULT_KEYSPACE, encoding } = rest
  const prefix = decodeAdminJsonKey(rest.prefix ?? '', encoding)
  // An unset variable in a script must not grant the whole keyspace.
  if (all ? rest.prefix !== undefined : prefix === '')
    throw badRequest('give either a prefix that is not empty, or "all": true for every key of the keyspace')
  if (rest.action === 'revoke') return { change: { ...rest, keyspace, prefix } }
  if (all && rest.wholeParts) throw badRequest('wholeParts needs a prefix')
  const wholeParts = rest.wholeParts ?? (encoding === 'tuple' && !all)
  // By its bytes, the prefix of the tenant 'ada' would also cover the tenant 'ada\0m'.
  if (!wholeParts && rest.wholeParts === undefined && needsWholeParts(prefix))
    throw badRequest('the prefix may be a tuple; if it is, set wholeParts to true, and otherwise to false')
  return { change: { ...rest, keyspace, prefix, ...(wholeParts && { wholeParts }) } }
}
