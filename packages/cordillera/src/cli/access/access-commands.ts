import type { AccessChanged, AccessCommand, AccessInfo } from '@cordillera/api'
import { duration, listIds, TTL_MS_MAX } from '@cordillera/base'
import { parseValue } from '@cordillera/runtime'
import { type Command, Option } from 'commander'
import { type AddCommand, type CommandContext, show } from '../command-context.js'
import { choiceArgument, choiceOption } from '../flag-values.js'
import { jsonBody, withRemedy } from '../http/api-client.js'
import { keysForAdminApi, showApiKey, tupleOption } from '../keys/key-arguments.js'
import { wholePartsOf, withWholeParts } from '../keys/whole-parts.js'
import { formatTable } from '../output/table.js'

const TARGET = '/v1/admin/access'
const parseLifetime = duration({ bareUnit: 's', min: 1, max: TTL_MS_MAX })

export function addUserCommands(add: AddCommand): void {
  add('ls', 'list users, their roles and tokens', (context) => show(context, TARGET, formatUsers))
  add('set <USER>', 'create a user, or replace their roles', setUser).option(
    '--role <NAME,…>',
    'admin, viewer or your own; may be repeated',
    (names, earlier?: string) => (earlier === undefined ? names : `${earlier},${names}`),
  )
  add('token <USER>', 'print a new token, or revoke tokens', changeTokens)
    .option('--expires <duration>', 'lifetime of the token, such as 90d (unlimited)')
    .addOption(new Option('--revoke <ID>', 'revoke this token').conflicts('expires'))
    .addOption(new Option('--revoke-all', 'revoke all tokens of the user').conflicts(['expires', 'revoke']))
  add('rm <USER>', 'remove a user and their tokens', (context) =>
    change(context, { action: 'remove-user', user: context.args[0]! }, `Removed user ${context.args[0]}.`),
  )
}

export function addRoleCommands(add: AddCommand): void {
  add('ls', 'list roles and their grants', (context) => show(context, TARGET, formatRoles))
  const grant = add('grant <ROLE>', 'give a new or existing role access to keys', (context) => {
    const [name, access] = context.args as [string, 'read' | 'write']
    const { keys, text } = keysOf(context)
    const wholeParts = wholePartsOf(context) ?? (context.flags.wholeParts as false | undefined)
    const grant = { role: name, access, ...keys, ...(wholeParts !== undefined && { wholeParts }) }
    return change(context, { action: 'grant', ...grant }, `Role ${name} may ${access} ${text}.`)
  })
  withWholeParts(withKeys(grant)).addArgument(choiceArgument('<ACCESS>', 'write includes read', ['read', 'write']))
  const revoke = add('revoke <ROLE>', 'remove one grant of a role', (context) => {
    const { keys, text } = keysOf(context)
    return change(context, { action: 'revoke', role: context.args[0]!, ...keys }, `Revoked the grant for ${text}.`)
  })
  withKeys(revoke)
  add('rm <ROLE>', 'remove a role; its users lose it', (context) =>
    change(context, { action: 'remove-role', role: context.args[0]! }, `Removed role ${context.args[0]}.`),
  )
}

function withKeys(command: Command): Command {
  return command
    .option('--keyspace <name>', 'keyspace, both plain and hashed ("default")')
    .option('--prefix <key>', 'only keys with this prefix')
    .addOption(choiceOption('--encoding <name>', 'encoding of the prefix', ['hex', 'base64url']))
    .addOption(tupleOption())
}

function keysOf({ flags }: CommandContext) {
  const keyspace = String(flags.keyspace ?? 'default')
  const given = keysForAdminApi([flags.prefix], flags)
  const [prefix, encoding] = [given.keys[0] ?? '', given.encoding as 'hex' | 'base64url' | undefined]
  const text = `${prefix === '' ? 'all keys' : `the prefix "${showApiKey(prefix, encoding)}"`} in keyspace ${keyspace}`
  return { keys: { keyspace, ...(prefix === '' ? { all: true } : { prefix }), ...(encoding && { encoding }) }, text }
}

function setUser(context: CommandContext): Promise<void> {
  const user = context.args[0]!
  const roles = String(context.flags.role ?? '')
    .split(',')
    .filter((name) => name !== '')
  return change(context, { action: 'set-user', user, roles }, `Roles of ${user}: ${roles.join(', ') || 'none'}.`)
}

function changeTokens(context: CommandContext): Promise<void> {
  const user = context.args[0]!
  const { revoke, revokeAll, expires } = context.flags
  if (revokeAll === true) return change(context, { action: 'revoke-tokens', user }, `Revoked all tokens of ${user}.`)
  if (typeof revoke === 'string')
    return change(context, { action: 'revoke-tokens', user, tokenId: revoke }, 'Revoked the token.')
  const lifetime = expires === undefined ? {} : { expiresInMs: parseValue('--expires', String(expires), parseLifetime) }
  context.io.makeOutPrivate?.()
  return change(context, { action: 'create-token', user, ...lifetime })
}

/** Warnings go to standard error, so that a new token can be redirected to a file. */
function change(context: CommandContext, command: AccessCommand, confirmation?: string): Promise<void> {
  const format = ({ enforced, unconfirmedNodes, token }: AccessChanged): string => {
    if (!enforced) context.io.err('This cluster runs without TLS, so users and roles have no effect yet.\n')
    if (unconfirmedNodes.length > 0) {
      context.io.err(
        `${listIds('Node', unconfirmedNodes)} did not confirm the change, and will apply it after reconnecting.\n`,
      )
    }
    return `${confirmation ?? token}\n`
  }
  return withRemedy('check with "cordillera user ls" or "cordillera role ls"', () =>
    show(context, TARGET, format, { method: 'POST', ...jsonBody(command) }),
  )
}

function formatUsers({ users }: AccessInfo): string {
  const rows = users.flatMap(({ name, roles, tokens }) => {
    const described = tokens.map(({ id, createdAt, expiresAt = 'never' }) => [id, createdAt, expiresAt])
    return orDashes(described).map((token) => [name, roles.join(',') || '-', ...token])
  })
  return formatTable(['USER', 'ROLES', 'TOKEN', 'CREATED', 'EXPIRES'], rows)
}

function formatRoles({ roles }: AccessInfo): string {
  const rows = roles.flatMap(({ name, grants }) => {
    const described = grants.map(({ access, keyspace, prefix, encoding, wholeParts }) => [
      access,
      keyspace,
      `"${showApiKey(prefix, encoding)}"${wholeParts ? ' (whole parts)' : ''}`,
    ])
    return orDashes(described).map((grant) => [name, ...grant])
  })
  const builtIn = [
    ['admin', 'everything', '-', '-'],
    ['viewer', 'cluster state', '-', '-'],
  ]
  return formatTable(['ROLE', 'ACCESS', 'KEYSPACE', 'PREFIX'], [...builtIn, ...rows])
}

function orDashes(rows: string[][]): string[][] {
  return rows.length > 0 ? rows : [['-', '-', '-']]
}
