import { isUtf8 } from 'node:buffer'
import type { CountAnswer, Keyspaces, ScanAnswer } from '@cordillera/api'
import { CordilleraError, duration, isoTime, parseWallMs, TTL_MS_MAX } from '@cordillera/base'
import { VALUE_BYTES_MAX } from '@cordillera/ranges'
import { invalidConfig } from '@cordillera/runtime'
import type { CommandContext, CommandFlags, CommandIo } from '../command-context.js'
import { parseFlag, parseMs } from '../flag-values.js'
import { type ApiRequest, keyTarget, queryOf, withRemedy } from '../http/api-client.js'
import { formatTable } from '../output/table.js'
import { entryDecoderOf, msgpackJson, NOT_MSGPACK } from './entry-decoder.js'
import { keysForApi, parseKey, showApiKey, showApiValue } from './key-arguments.js'
import { wholePartsOf } from './whole-parts.js'

export async function kvGet({ client, isJson, print, io, args: [key], flags }: CommandContext): Promise<void> {
  const { body, headers } = await client.request(keyTarget(key!, withTimes(flags)))
  const decoded = flags.decode === undefined ? undefined : msgpackJson(body)
  if (!isJson) return io.out(decoded === undefined ? body : `${decoded}\n`)
  const expiresAt = headers['expires-at'] && Number(headers['expires-at'])
  print(
    { ...entryOf(key!, body, versionOf(headers.etag), flags), expiresAt, decodedValue: decoded && JSON.parse(decoded) },
    '',
  )
}

export async function kvPut(context: CommandContext): Promise<void> {
  const headers = headersOf(context.flags)
  const [, value = '-'] = context.args
  // Node.js puts this character in place of the bytes of an argument that are not UTF-8.
  if (value.includes('\ufffd')) throw invalidConfig('the value is not UTF-8, or has U+FFFD; pass it on standard input')
  const body = value === '-' ? await readInput(context.io) : Buffer.from(value, 'utf8')
  await write(context, { method: 'PUT', body, headers })
}

export function kvDel(context: CommandContext): Promise<void> {
  return write(context, { method: 'DELETE', headers: headersOf(context.flags) })
}

export async function kvAdd({ client, print, args: [key, add = '1'], flags }: CommandContext): Promise<void> {
  const { body } = await client.request(keyTarget(key!, { ...withTimes(flags), add }), {
    method: 'POST',
    headers: headersOf(flags),
  })
  const sum = Buffer.from(body).toString()
  print({ value: Number(sum) }, `${sum}\n`)
}

export function kvTouch(context: CommandContext): Promise<void> {
  const { ttlMs, ...flags } = withTimes(context.flags)
  return write({ ...context, flags: { ...flags, touch: ttlMs } }, { method: 'POST', headers: headersOf(flags) })
}

async function write({ client, print, args: [key], flags }: CommandContext, request: ApiRequest): Promise<void> {
  const { headers } = await client.request(keyTarget(key!, withTimes(flags)), request)
  const version = versionOf(headers.etag)
  print({ version }, `version ${version}\n`)
}

/**
 * Begins the cursor of a scan whose bounds had to be sent as base64url. Its later pages come in
 * that encoding too, and their entries do not say so.
 */
const BINARY_CURSOR = 'base64url.'

export async function kvScan(context: CommandContext): Promise<void> {
  const { isJson, print, io, flags } = context
  const { tuples, decode, hasFailed } = entryDecoderOf(flags)
  const page = await scanPage(context)
  const entries = page.entries.map(decode)
  if (isJson) return print({ ...page, entries }, '')
  const rows = entries.map(({ key, version, expiresAt, value = '', encoding, decodedKey = null, decodedValue }) => {
    const expires = expiresAt === undefined ? null : isoTime(expiresAt)
    const shown = JSON.stringify(decodedValue) ?? showApiValue(value, encoding, VALUE_CHARS_SHOWN + 1)
    return [showApiKey(key, encoding), ...(tuples ? [decodedKey] : []), version, expires, shorten(shown)]
  })
  io.out(formatTable(['KEY', ...(tuples ? ['TUPLE'] : []), 'VERSION', 'EXPIRES', 'VALUE'], rows))
  if (entries.some(hasFailed)) io.err(NOT_MSGPACK)
  if (page.cursor !== undefined) io.err(`To see more, add --cursor ${page.cursor}\n`)
}

/** Without `--encoding`, each entry of the result is either text or names its encoding. */
async function scanPage(context: CommandContext): Promise<ScanAnswer> {
  const { client, flags } = context
  const { limit, reverse } = flags
  const span = spanQueryOf(context)
  const cursor = flags.cursor?.toString().replace(BINARY_CURSOR, '')
  // commander defaults `values` to true. Sending that would contradict the options in a cursor.
  const values = flags.values === false ? false : undefined
  const page = await client.json<ScanAnswer>(`/v1/kv${queryOf({ ...span, limit, reverse, values, cursor })}`)
  if (span.encoding === flags.encoding && cursor === flags.cursor) return page
  const entries = page.entries.map((entry) => ({ ...entry, encoding: 'base64url' as const }))
  return { ...page, entries, ...(page.cursor !== undefined && { cursor: BINARY_CURSOR + page.cursor }) }
}

/** The parameters with which a scan or a count selects its keys. */
function spanQueryOf(context: CommandContext): CommandFlags {
  const { flags } = context
  const { keys, encoding } = keysForApi([flags.prefix, flags.start, flags.end], flags)
  const [prefix, start, end] = keys
  return {
    keyspace: flags.keyspace,
    hashed: flags.hashed,
    prefix,
    wholeParts: wholePartsOf(context),
    start,
    end,
    encoding,
  }
}

/** The node sends nothing while it counts, and fails by itself if it makes no progress. */
const COUNT_SILENCE_MS = 3_600_000

export async function kvCount(context: CommandContext): Promise<void> {
  const target = `/v1/count${queryOf(spanQueryOf(context))}`
  const count = () => context.client.json<CountAnswer>(target, { silenceMs: COUNT_SILENCE_MS })
  const value = await withRemedy('upgrade this node, or give --endpoint one that is upgraded', count, 'NOT_FOUND')
  context.print(value, `${value.count}\n`)
}

export async function kvClear(context: CommandContext): Promise<void> {
  const { client, print, flags } = context
  const { keyspace, hashed, all } = flags
  const { keys, encoding } = keysForApi([flags.prefix], flags)
  const [prefix] = keys
  if (all === true ? prefix !== undefined : !prefix) {
    throw invalidConfig('give either a --prefix that is not empty, or --all to delete every key of the keyspace')
  }
  const target = `/v1/kv${queryOf({ keyspace, hashed, prefix, wholeParts: wholePartsOf(context), all, encoding })}`
  const value = await withRemedy('some keys may be left; run the command again', () =>
    client.json<{ deleted: number }>(target, { method: 'DELETE' }),
  )
  print(value, `deleted ${value.deleted}\n`)
}

export async function kvKeyspaces({ client, print }: CommandContext): Promise<void> {
  const value = await client.json<Keyspaces>('/v1/keyspaces')
  const rows = value.keyspaces.map(({ name, hashed }) => [name, hashed ? 'hashed' : 'plain'])
  print(value, formatTable(['KEYSPACE', 'KIND'], rows))
}

/** Leaves room for the key in a line of a terminal. */
const VALUE_CHARS_SHOWN = 60

function shorten(value: string): string {
  return value.length <= VALUE_CHARS_SHOWN ? value : `${value.slice(0, VALUE_CHARS_SHOWN)}…`
}

/** Converts the flags that hold times to the milliseconds of the HTTP API. */
function withTimes(flags: CommandFlags): CommandFlags {
  return {
    ...flags,
    ttlMs: parseFlag('--ttl-ms', flags.ttlMs, duration({ bareUnit: 'ms', min: 1, max: TTL_MS_MAX }))?.toString(),
    expiresAt: parseFlag('--expires-at', flags.expiresAt, parseWallMs)?.toString(),
    maxStalenessMs: parseFlag('--max-staleness-ms', flags.maxStalenessMs, parseMs)?.toString(),
  }
}

function headersOf({ ifMatch, ifNoneMatch, idempotencyKey }: CommandFlags): Record<string, string> {
  const headers: Record<string, string> = {}
  if (typeof ifMatch === 'string') headers['if-match'] = ifMatch === '*' ? '*' : etagOf(ifMatch)
  if (ifNoneMatch === true) headers['if-none-match'] = '*'
  if (typeof idempotencyKey === 'string') headers['idempotency-key'] = checkedKey(idempotencyKey)
  return headers
}

function etagOf(version: string): string {
  if (/^[1-9]\d{0,15}$/.test(version)) return `"${version}"`
  throw invalidConfig('--if-match must be a version number or *')
}

function checkedKey(key: string): string {
  if (/^[\x21-\x7e]+$/.test(key)) return key
  throw invalidConfig('--idempotency-key must consist of visible ASCII characters')
}

function versionOf(etag = ''): number {
  return Number(etag.replaceAll('"', ''))
}

/** As in a scan, both key and value use base64url if either is not UTF-8. */
function entryOf(key: string, body: Uint8Array, version: number, flags: CommandFlags) {
  const { encoding } = flags
  const value = Buffer.from(body)
  if (encoding !== undefined) return { key, value: value.toString(encoding as BufferEncoding), version }
  const bytes = Buffer.from(parseKey(key, flags), 'latin1')
  if (isUtf8(bytes) && isUtf8(value)) return { key: bytes.toString('utf8'), value: value.toString('utf8'), version }
  return { key: bytes.toString('base64url'), value: value.toString('base64url'), version, encoding: 'base64url' }
}

async function readInput(io: CommandIo): Promise<Uint8Array> {
  const chunks: Uint8Array[] = []
  let length = 0
  for await (const chunk of io.stdin) {
    length += chunk.length
    if (length > VALUE_BYTES_MAX) {
      throw new CordilleraError('VALUE_TOO_LARGE', {
        detail: `the value exceeds the limit of ${VALUE_BYTES_MAX} bytes`,
      })
    }
    chunks.push(chunk)
  }
  // The usual causes are an unset shell variable, and a command that failed earlier in the pipe.
  if (length === 0) throw invalidConfig('no value was given, and standard input is empty; for an empty value, pass ""')
  return Buffer.concat(chunks, length)
}
