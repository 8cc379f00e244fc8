import type { LostRanges, RangeExplanation, RangeInfo, RangesPage, RecoveryOutcome } from '@cordillera/api'
import { conflict, mebibytes, showKeyspace, unavailable } from '@cordillera/base'
import { invalidConfig } from '@cordillera/runtime'
import { type CommandContext, parseId, prompt, show } from '../command-context.js'
import { jsonBody, queryOf, withRemedy } from '../http/api-client.js'
import { bytesFromApi, keysForAdminApi, showApiKey } from '../keys/key-arguments.js'
import { progressBar } from '../output/progress-lines.js'
import { type Cell, formatFields, formatTable } from '../output/table.js'
import { RETRY_IS_SAFE, runOperator } from './operator-commands.js'

/** A table without `--limit` includes all pages. JSON output is always a single page. */
export async function rangeList({ client, isJson, print, io, flags }: CommandContext): Promise<void> {
  const { node, keyspace, hashed, limit, cursor } = flags
  const { keys, encoding } = keysForAdminApi([flags.key], flags)
  const [key] = keys
  const list = (at: string | boolean | undefined) =>
    client.json<RangesPage>(`/v1/admin/ranges${queryOf({ key, encoding, node, keyspace, hashed, limit, cursor: at })}`)
  let page = await list(cursor)
  if (isJson) return print(page, '')
  const ranges = [...page.ranges]
  let { incomplete } = page
  while (page.cursor !== undefined && limit === undefined) {
    page = await list(page.cursor)
    ranges.push(...page.ranges)
    incomplete ||= page.incomplete
  }
  io.out(formatTable(RANGE_HEADINGS, ranges.map(rangeCells)))
  if (incomplete) io.err('Some ranges are missing, because their nodes do not answer\n')
  if (page.cursor !== undefined) io.err(`To see more, add --cursor ${page.cursor}\n`)
}

export function rangeHot(context: CommandContext): Promise<void> {
  const { node, limit } = context.flags
  const target = `/v1/admin/ranges${queryOf({ sort: 'load', node, limit })}`
  return show<{ ranges: RangeInfo[] }>(context, target, ({ ranges }) =>
    formatTable(RANGE_HEADINGS, ranges.map(rangeCells)),
  )
}

const RANGE_HEADINGS = 'RANGE KEYSPACE START END EPOCH LEADER TERM SIZE READS/S WRITES/S NODES LAG'.split(' ')

function rangeCells(range: RangeInfo): Cell[] {
  const { rangeId, label, start, leader, term } = range
  const { readsPerSec, writesPerSec, replicas } = range
  const bytes = knownBytesOf(range)
  const size = bytes === null ? null : mebibytes(bytes)
  const nodes = replicas.map((replica) => replica.nodeId).join(' ')
  const lags = replicas.map((replica) => replica.lag ?? '?').join(' ')
  const span = [label, showBound(range, start), endOf(range)]
  return [rangeId, ...span, epochOf(range), leader, term, size, readsPerSec, writesPerSec, nodes, lags]
}

/** The API has 0 for a size that no replica has reported, which needs a range without a leader. */
function knownBytesOf({ bytes, leader }: RangeInfo): number | null {
  return bytes === 0 && leader === null ? null : bytes
}

/** Names the keyspace of the bound, unless the range holds no other. */
function showBound({ label, keyspace, hashed = false, encoding }: RangeInfo, bound: string): string {
  const name = showKeyspace({ name: keyspace, hashed })
  return showApiKey(bound, encoding) + (bound === '' || name === label ? '' : ` in ${name}`)
}

function endOf(range: RangeInfo): string {
  const { end, endKey, endKeyspace = '', endHashed = false } = range
  if (end === '' || endKey === '') return '(end of keyspace)'
  if (end !== null) return showBound(range, end)
  return endKey === undefined ? '∞' : showBound({ ...range, keyspace: endKeyspace, hashed: endHashed }, endKey)
}

function epochOf({ epoch }: RangeInfo): string {
  return `${epoch.version}.${epoch.confVersion}`
}

export function rangeShow(context: CommandContext): Promise<void> {
  return show<{ ranges: RangeInfo[] }>(context, rangePath(context), ({ ranges }) => ranges.map(formatRange).join(''))
}

function formatRange(range: RangeInfo): string {
  const { rangeId, label, hashed, replicas, endKey, endKeyspace, endHashed, encoding, ...fields } = range
  const bounds = { keyspace: label, start: showBound(range, range.start), end: endOf(range) }
  const summary = formatFields(['RANGE', rangeId], {
    ...fields,
    ...bounds,
    epoch: epochOf(range),
    bytes: knownBytesOf(range),
  })
  const rows = replicas.map(({ replicaId, nodeId, type, commitIndex, appliedIndex, lag }): Cell[] => {
    return [replicaId, nodeId, nodeId === range.leader ? `${type}, leader` : type, commitIndex, appliedIndex, lag]
  })
  return `${summary}\n${formatTable(['REPLICA', 'NODE', 'TYPE', 'COMMITTED', 'APPLIED', 'LAG'], rows)}`
}

export function rangeExplain(context: CommandContext): Promise<void> {
  return show<RangeExplanation>(context, `${rangePath(context)}/explain`, ({ decisions }) => {
    const rows = decisions.map(({ at, kind, verdict, code, detail }) => [at, kind, verdict, code, detail])
    return formatTable(['AT', 'KIND', 'VERDICT', 'CODE', 'DETAIL'], rows)
  })
}

export async function rangeSplit(context: CommandContext): Promise<void> {
  const { keyspace, hashed, bucket } = context.flags
  const { keys, encoding } = keysForAdminApi([context.flags.key], context.flags)
  const [key] = keys
  const body = { key, bucket, version: tryVersion('--at-version', context.flags.atVersion) }
  const [given] = context.args
  const rangeId = given === undefined ? await findRangeToSplit(context, key, encoding) : parseId('RANGE', given)
  const target = `/v1/admin/ranges/${rangeId}/split${queryOf({ encoding, keyspace, hashed })}`
  return runOperator(context, { target, body, isRepeatable: (key ?? bucket ?? body.version) !== undefined })
}

async function findRangeToSplit({ client, flags }: CommandContext, key?: string, encoding?: string): Promise<number> {
  const { keyspace, hashed, bucket } = flags
  if (key === undefined && bucket === undefined)
    throw invalidConfig('give --key to split at a key, or a RANGE to split in the middle')
  // A key selects one range. A bucket cannot be looked up, so it is compared with the bounds.
  const filter = { key, encoding, keyspace, hashed }
  const bound = String(bucket ?? '')
  let rangeId: number | undefined
  let cursor: string | undefined
  do {
    const page: RangesPage = await client.json(`/v1/admin/ranges${queryOf({ ...filter, cursor })}`)
    for (const range of page.ranges) {
      // The first range may begin in an earlier keyspace.
      if (rangeId !== undefined && bytesFromApi(range.start, range.encoding) > bound) return rangeId
      rangeId = range.rangeId
    }
    cursor = page.cursor
  } while (cursor !== undefined)
  if (rangeId === undefined) throw unavailable('the nodes that hold this key do not answer')
  return rangeId
}

/** The driver gives a scatter up unless it is asked for again. */
export async function rangeScatter(context: CommandContext): Promise<void> {
  const { client, print, args, flags } = context
  const { keyspace, hashed } = flags
  const { keys: given, encoding } = keysForAdminApi([flags.prefix, ...args], flags)
  const [prefix, ...keys] = given
  const target = `/v1/admin/ranges/scatter${queryOf({ encoding, keyspace, hashed })}`
  const request = { method: 'POST', ...jsonBody({ prefix, ...(keys.length > 0 && { keys }) }) }
  const { note } = progressBar(context)
  while (!(await client.json<{ done: boolean }>(target, request)).done)
    note('still moving ranges; "cordillera range explain RANGE" says what one waits for')
  print({ done: true }, 'The ranges are scattered.\n')
}

export function rangeMerge(context: CommandContext): Promise<void> {
  const target = `${rangePath(context)}/merge`
  const version = tryVersion('--at-version', context.flags.atVersion)
  const rightVersion = tryVersion('--right-version', context.flags.rightVersion)
  return runOperator(context, { target, body: { version, rightVersion }, isRepeatable: version !== undefined })
}

function tryVersion(flag: string, given: CommandContext['flags'][string]): number | undefined {
  return given === undefined ? undefined : parseId(flag, given)
}

export const UNDO_NOTE = `Placement may undo a move or a transfer within seconds, unless rebalancing is paused.
To make your choice last, run "cordillera rebalance pause" first.`

export async function rangeTransferLeader(context: CommandContext): Promise<void> {
  const target = `${rangePath(context)}/transfer-leader`
  await runOperator(context, { target, body: { node: parseId('--to', context.flags.to) } })
  if (!context.isJson) context.io.err(`${UNDO_NOTE}\n`)
}

export async function rangeMove(context: CommandContext): Promise<void> {
  const { from, to } = context.flags
  const target = `${rangePath(context)}/replicas`
  await runOperator(context, { target, body: { add: parseId('--to', to), remove: parseId('--from', from) } })
  if (!context.isJson) context.io.err(`${UNDO_NOTE}\n`)
}

const rangePath = ({ args }: CommandContext): string => `/v1/admin/ranges/${parseId('RANGE', args[0])}`

/** Recovers a range that has lost its quorum, after the user has confirmed the possible loss. */
export async function rangeRecover(context: CommandContext): Promise<void> {
  const { client, io, args, flags } = context
  if ((flags.all === true) === (args[0] !== undefined)) throw invalidConfig('give either a RANGE or --all')
  if (flags.all === true) return recoverAll(context)
  const rangeId = parseId('RANGE', args[0])
  if (flags.unsafe !== true) throw invalidConfig('writes may be lost; add --unsafe to see which and to confirm')
  const lost = await client.json<LostRanges>(`/v1/admin/recovery?range=${rangeId}`)
  const { fingerprint, detail, undecided } = lost.ranges[0]!
  if (fingerprint === undefined) throw undecided ? unavailable(detail) : conflict(detail)
  io.err(`What may be lost: ${detail}\n${warningLine(lost)}`)
  await confirm(context, 'the range id', rangeId)
  await runOperator(context, { target: `${rangePath(context)}/recover`, body: { acceptDataLoss: true, fingerprint } })
}

const warningLine = ({ warning }: LostRanges): string => (warning === undefined ? '' : `${warning}\n`)

function lostRangeLine({ fingerprint, detail, undecided }: LostRanges['ranges'][number]): string {
  if (fingerprint !== undefined) return `${detail}\n`
  return `${undecided ? 'Not known yet' : 'Not recoverable'}: ${detail}\n`
}

/** The most ranges that the API takes in one request. */
const RECOVERIES_MAX = 100

async function recoverAll(context: CommandContext): Promise<void> {
  const { client, io, print, flags } = context
  if (flags.wait === false) throw invalidConfig('--all always waits; drop --no-wait')
  const lost = await client.json<LostRanges>('/v1/admin/recovery')
  const listed = lost.ranges.flatMap(({ rangeId, fingerprint }) => (fingerprint ? [{ rangeId, fingerprint }] : []))
  const lines = lost.ranges.map(lostRangeLine)
  if (lost.gaps > 0) lines.push('Not recoverable: some keys belong to no range that a reachable node knows\n')
  const summary = `Ranges without a majority: ${lost.ranges.length}. Recoverable: ${listed.length}.\n`
  const text = lines.join('') + warningLine(lost) + summary
  if (flags.unsafe !== true) return print(lost, text)
  io.err(text)
  if (listed.length > 0) await confirm(context, 'the number of ranges', listed.length)
  const ranges: RecoveryOutcome[] = []
  for (let i = 0; i < listed.length; i += RECOVERIES_MAX) {
    const body = jsonBody({ acceptDataLoss: true, ranges: listed.slice(i, i + RECOVERIES_MAX) })
    const send = () => client.json<{ ranges: RecoveryOutcome[] }>('/v1/admin/recovery', { method: 'POST', ...body })
    ranges.push(...(await withRemedy(RETRY_IS_SAFE, send)).ranges)
    io.err(`Tried ${ranges.length} of ${listed.length}.\n`)
    // The driver is missing or busy, or the nodes are back. The rest would fare no better.
    if (ranges.slice(i).every(({ state }) => state !== 'done')) break
  }
  print({ ranges }, ranges.length === 0 ? '' : formatTable(['RANGE', 'STATE', 'DETAIL'], ranges.map(Object.values)))
  if (ranges.filter(({ state }) => state === 'done').length === lines.length) return
  throw conflict('not everything was recovered; run the command again to see what is left')
}

async function confirm({ io, flags }: CommandContext, name: string, expected: number): Promise<void> {
  if (flags.yes === true) return
  if (!io.isTerminal)
    throw invalidConfig('nothing was done; confirm with --yes, because standard input is not a terminal')
  const answer = await prompt(io, `Type ${name} (${expected}) to accept the loss: `)
  if (answer !== String(expected)) throw invalidConfig('nothing was done; the answer does not match')
}
