import { resolve } from 'node:path'
import {
  BackupJobContext,
  createBackup,
  describePart,
  type FollowEvent,
  followChanges,
  listBackups,
  listMarks,
  noBackups,
  openEtcdSource,
  periodsOf,
  timeOf,
  verifyBackups,
} from '@cordillera/backup'
import {
  BACKUP_STOP_TIMEOUT_MS,
  CordilleraError,
  duration,
  keyToBytes,
  loadLazily,
  mebibytes,
  roughDuration,
  showKey,
  tryParseTime,
} from '@cordillera/base'
import { type BackupInfo, type Cordillera, runJob } from '@cordillera/database'
import { DEFAULT_KEYSPACE, ETCD_KEYSPACE, TIMESTAMPS_PER_MS } from '@cordillera/ranges'
import { type backupSettings, formatAddress, invalidConfig, parseValue, type SettingValues } from '@cordillera/runtime'
import { keepingAlive } from '../../library/backend.js'
import { backUp, checkBackedUpKeyspace, infoOf, restoreInto, writableLocation } from '../../library/backup/jobs.js'
import { makeTemporaryFolder, nodeHost } from '../../library/backup/node-host.js'
import { readThroughOwner, readWithoutOwning } from '../../library/backup/read-without-owning.js'
import { connectOrFail } from '../../library/connect.js'
import { realPath } from '../../library/local-nodes.js'
import { ReadOnlyStore } from '../../library/read-only-store.js'
import type { RestoreOptions } from '../../library/restore-options.js'
import { RouterBackedStore } from '../../library/router-backed-store.js'
import {
  type CommandFlags,
  type CommandIo,
  ExitStatus,
  type Output,
  outputOf,
  parseId,
  prompt,
} from '../command-context.js'
import { parseFlag } from '../flag-values.js'
import { parseKey } from '../keys/key-arguments.js'
import { statedWholePartsOf } from '../keys/whole-parts.js'
import { progressLines } from '../output/progress-lines.js'
import { cellText, entriesText, formatTable } from '../output/table.js'
import { onHangUp } from '../signals.js'
import { asCommandError } from './import-command.js'

interface BackupContext {
  readonly location: string
  readonly settings: Partial<SettingValues<typeof backupSettings>>
  readonly flags: CommandFlags
  readonly io: CommandIo
}

interface Context extends BackupContext, Output {
  /** Aborted by Ctrl-C, SIGTERM or a hang-up. */
  readonly signal: AbortSignal
}

const ACTIONS = { create, list, verify, restore, follow, import: importEtcd }

/** The first signal ends the command in order, and a second one at once. */
export async function runBackupCommand(action: keyof typeof ACTIONS, context: BackupContext): Promise<void> {
  const { flags, settings, io } = context
  const output = outputOf(io, flags.json === true || settings.output === 'json')
  const stop = new AbortController()
  const reportInterrupt = (): number => {
    io.err(`cordillera: ${action === 'import' ? 'etcd' : 'backup'} ${action} was interrupted, and is not complete\n`)
    return 130
  }
  const onEnd = (): void => {
    stop.abort()
    process.off('SIGINT', onSignal).off('SIGTERM', onSignal)
  }
  const onSignal = (): void => {
    onEnd()
    // In an outage, connecting and closing wait for the database. An exit is safe at any moment.
    setTimeout(() => process.exit(process.exitCode ?? reportInterrupt()), BACKUP_STOP_TIMEOUT_MS).unref()
  }
  process.on('SIGINT', onSignal).on('SIGTERM', onSignal)
  onHangUp(() => stop.signal.aborted || onSignal())
  try {
    await keepingAlive(ACTIONS[action]({ ...context, ...output, signal: stop.signal }))
  } catch (error) {
    if ((error as { code?: string }).code !== 'LEVEL_ABORTED') throw asCommandError(error)
    throw new ExitStatus(reportInterrupt())
  } finally {
    onEnd()
  }
}

async function create(context: Context): Promise<void> {
  const { location, flags, signal } = context
  const keep = flags.keep === undefined ? undefined : parseId('--keep', flags.keep)
  const options = { ...copyOptions(context), keep, onProgress: progressLines(context, 'backing up') }
  const startedMs = performance.now()
  const info = await withStore(context, readWithoutOwning, (store) =>
    backUp(store, location, options, { keyspace: DEFAULT_KEYSPACE, closing: signal }),
  )
  context.print(info, `${describeBackup(info)}, in ${roughDuration(performance.now() - startedMs)}.\n`)
}

function describeBackup({ entries, bytes, path, writtenBytes }: BackupInfo): string {
  return `Backed up ${entriesText(entries)} (${mebibytes(bytes)}) to ${path}. It wrote ${mebibytes(writtenBytes)}`
}

async function list({ location, print }: Context): Promise<void> {
  const found = await BackupJobContext.run(nodeHost(), {}, async (job) =>
    Array.fromAsync(await listBackups(job, realPath(resolve(location))), async (backup) => ({
      ...backup,
      unfinishedRestores: (await listMarks(job, backup)).map(({ path }) => path),
    })),
  )
  if (found.length === 0) throw noBackups(location)
  const backups = found.map(({ path, name, summary, log, first, last, problems, unfinishedRestores }) => ({
    path,
    name,
    kind: summary === undefined ? null : log === undefined ? 'backup' : 'base',
    at: first,
    time: timeOf(first),
    until: last < first ? null : timeOf(last),
    clusterId: summary?.clusterId ?? null,
    keyspace: summary?.part?.keyspace ?? null,
    prefix: summary?.part ? showKey(summary.part.prefix) : null,
    wholeParts: summary?.part?.wholeParts,
    entries: summary?.entries ?? null,
    bytes: summary?.bytes ?? null,
    problems,
    unfinishedRestores,
  }))
  const followed = periodsOf(found.filter(({ log }) => log !== undefined))
  const periods = followed.map(({ first, last }) => ({ from: timeOf(first), to: timeOf(last) }))
  const gaps = periods.slice(1).map(({ from }, i) => ({ from: periods[i]!.to, to: from }))
  const rows = backups.map(({ name, kind, time, until, clusterId, entries, bytes }, i) => {
    const keys = found[i]!.summary === undefined ? null : describePart(found[i]!.summary.part)
    const restores = until === null ? 'nothing' : kind === 'base' ? `${time} to ${until}` : time
    return [name, kind, restores, clusterId?.slice(0, 8) ?? null, keys, entries, bytes]
  })
  const notes = [
    ...gaps.map(({ from, to }) => `Gap in the log from ${from} to ${to}.`),
    ...new Set(found.flatMap(({ problems }) => problems.map(describeProblem))),
    ...found.flatMap(({ name, unfinishedRestores }) =>
      unfinishedRestores.map((path) =>
        cellText(`A restore of ${name} is unfinished, so --keep spares it. Repeat the restore, or delete ${path}`),
      ),
    ),
  ]
  const table = formatTable(['FOLDER', 'KIND', 'RESTORES', 'CLUSTER', 'KEYS', 'ENTRIES', 'BYTES'], rows)
  print({ backups, periods, gaps }, table + notes.map((note) => `${note}\n`).join(''))
}

function describeProblem({ path, detail }: { path: string; detail: string }): string {
  return cellText(`${path}: ${detail}`)
}

async function verify(context: Context): Promise<void> {
  const { location, signal, print } = context
  const onProgress = progressLines(context, 'verifying')
  const result = await verifyBackups(nodeHost(), realPath(resolve(location)), { signal, onProgress })
  const { backups, files, problems } = result
  const lines = problems.map((problem) => `${describeProblem(problem)}\n`)
  print(
    result,
    lines.join('') || `All ${files} files of ${backups} ${backups === 1 ? 'backup' : 'backups'} are intact.\n`,
  )
  if (problems.length === 0) return
  const detail = `${problems.length} of the files in ${location} cannot be used; take a new backup`
  throw new CordilleraError('CORRUPT', { detail })
}

async function restore(context: Context): Promise<void> {
  const { location, flags } = context
  const dryRun = flags.dryRun === true
  const options = {
    ...copyOptions(context),
    at: parseFlag('--at', flags.at, parseMoment),
    ...(flags.toKeyspace !== undefined && { toKeyspace: flags.toKeyspace }),
    existing: flags.existing,
    config: flags.clusterConfig,
    dryRun,
    ignoreClock: flags.ignoreClock,
    onProgress: progressLines(context, dryRun ? 'comparing' : 'restoring'),
  } as RestoreOptions
  const path = dataPath(context)
  if ([options.existing, options.config].includes('replace') && !dryRun && !flags.yes) await confirm(context)
  const run = (target: string | Cordillera) =>
    restoreInto(location, target, options, progressLines(context, 'verifying'))
  const startedMs = performance.now()
  const result = await (path === undefined ? withClient(context, run) : run(path))
  const { at, written, deleted, kept, config, configAt, revoked = [], revokedUpTo } = result
  const took = roughDuration(performance.now() - startedMs)
  const [did, wrote] = dryRun ? ['Would restore', 'Would write'] : ['Restored', 'Wrote']
  const lines = [
    `${did} the state of ${timeOf(at)}: ${entriesText(written)} written, ${deleted} deleted, ${kept} kept (${took}).`,
  ]
  if (config.length > 0) lines.push(`${wrote} the configuration: ${config.join(', ')}.`)
  if (configAt !== undefined) {
    lines.push(`The log lacks the users, roles and settings of that moment, so they are those of ${timeOf(configAt)}.`)
  }
  lines.push(...revoked.map((what) => `${dryRun ? 'Would leave' : 'Left'} out ${what}, which was revoked later.`))
  if (revokedUpTo !== undefined) {
    lines.push(`Tokens and grants are checked up to ${timeOf(revokedUpTo)}. Repeat any revocation since then.`)
  }
  context.print({ time: timeOf(at), ...result, dryRun }, lines.map((line) => `${cellText(line)}\n`).join(''))
}

/**
 * Backs up an etcd into a temporary folder, and restores that. So the target stays untouched if the
 * source fails or compacts, and a slow target does not prolong the reading.
 */
async function importEtcd(context: Context): Promise<void> {
  const { location: endpoint, flags } = context
  const path = dataPath(context)
  if (flags.existing === 'replace' && !flags.yes) await confirm(context)
  const { withEtcd } = await loadLazily(() => import('./etcd-client.js'))
  const options = { ...copyOptions(context), keyspace: ETCD_KEYSPACE }
  const copy = async (target: string | Cordillera) => {
    const found = await withEtcd(endpoint, flags, async (callEtcd) => {
      const { store, keyCount: keys, leaseCount: leases } = await openEtcdSource(callEtcd)
      if (keys + leases === 0) throw invalidConfig(`${endpoint} is empty, so there is nothing to import`)
      const print = progressLines(context, 'reading')
      const { at } = await createBackup(nodeHost(), store, folder.path, {
        ...options,
        part: { keyspace: ETCD_KEYSPACE, prefix: '' },
        onProgress: ({ entries, bytes }) => print({ entries, bytes, totalBytes: bytes * Math.max(1, keys / entries) }),
      })
      return { keys, leases, revision: at }
    })
    const onProgress = progressLines(context, 'writing')
    await restoreInto(folder.path, target, { ...options, existing: flags.existing, onProgress } as RestoreOptions)
    return found
  }
  const folder = await makeTemporaryFolder()
  const result = await (path === undefined ? withClient(context, copy) : copy(path)).finally(folder.remove)
  const { keys, leases, revision } = result
  context.print(
    result,
    `Imported revision ${revision} of ${endpoint} (keys: ${keys}, leases: ${leases}). Later writes to it are not copied.\n`,
  )
}

async function confirm({ io, signal }: Context): Promise<void> {
  const warning = 'replace overwrites and deletes what the target has, and writes of running clients may be lost'
  if (!io.isTerminal) throw invalidConfig(`${warning}. Try --dry-run first, and add --yes to go on`)
  const answer = await prompt(io, `Careful: ${warning}. Type "yes" to go on: `, signal)
  if (answer !== 'yes') throw invalidConfig('nothing was restored, because the answer was not "yes"')
}

function parseMoment(text: string): Date | number {
  if (/^\d{1,16}$/.test(text)) return Number(text)
  const wallMs = tryParseTime(text)
  if (wallMs !== undefined) return new Date(wallMs)
  throw new Error('a time with its zone, like 2026-12-22T03:09:30Z, or a version')
}

async function follow(context: Context): Promise<void> {
  const { flags, settings, signal } = context
  // `--keep 7` counts backups for `create`, and must not mean seven seconds here.
  const withUnit = duration({ min: 10 })
  let onProgress = progressLines(context, 'base')
  const options = {
    keyspace: flags.keyspace === undefined ? undefined : checkBackedUpKeyspace(String(flags.keyspace)),
    keepMs: parseFlag('--keep', flags.keep, withUnit),
    intervalMs: parseValue('--interval', String(flags.interval ?? '10s'), withUnit),
    baseEveryMs: parseValue('--base-every', String(flags.baseEvery ?? '24h'), withUnit),
    bytesPerSecMax: settings.bytesPerSecMax,
    signal,
    onProgress: (progress: Parameters<typeof onProgress>[0]) => onProgress(progress),
    onEvent: (event: FollowEvent) => {
      if (event.kind === 'base' || event.kind === 'gap') onProgress = progressLines(context, 'base')
      printEvent(context, event)
    },
  }
  const location = await writableLocation(context.location)
  await withStore(context, readThroughOwner, (store) => followChanges(nodeHost(), store, location, options))
}

function printEvent({ print }: Context, event: FollowEvent): void {
  if (event.kind === 'base') {
    const info = infoOf(event.backup)
    print({ kind: 'base', ...info }, `${describeBackup(info)}. It restores ${timeOf(info.at)} and later.\n`)
  } else if (event.kind === 'gap') {
    const time = timeOf(event.after)
    print({ ...event, time }, `Gap after ${time}: ${cellText(event.detail)}. Beginning again with a new base.\n`)
  } else {
    const time = timeOf(event.upTo)
    const lagMs = Math.max(0, Math.round(Date.now() - event.upTo / TIMESTAMPS_PER_MS))
    const what =
      event.kind === 'log'
        ? `Saved ${event.changes} changes up to ${time}${event.hasBase ? '' : ' (no base yet)'}`
        : `Waiting at ${time} for ${event.heldBy.reason === 'transaction' ? 'a transaction' : 'an outage to end'}`
    print({ ...event, time, lagMs }, `${what}, ${roughDuration(lagMs)} behind.\n`)
  }
}

function copyOptions({ flags, settings, signal }: Context) {
  const { keyspace, prefix } = flags as Record<string, string | undefined>
  const part = {
    ...(keyspace !== undefined && { keyspace }),
    ...(prefix !== undefined && { prefix: keyToBytes(parseKey(prefix, flags)) }),
    ...(statedWholePartsOf(flags) && { wholeParts: true }),
  }
  return { ...part, bytesPerSecMax: settings.bytesPerSecMax, signal }
}

/** Undefined for a cluster. A flag wins over a variable or a file that names the other kind. */
function dataPath({ settings: { data, connect }, flags }: Context): string | undefined {
  const isConnect = connect !== undefined && flags.data === undefined
  const isData = data !== undefined && flags.connect === undefined
  if (isConnect === isData) throw invalidConfig('give either --data DIR or --connect HOST:PORT')
  const stray = isData && ['tlsDir', 'tokenFile'].some((name) => flags[name] !== undefined)
  if (stray) throw invalidConfig('--tls-dir and --token-file need --connect')
  return isData ? data : undefined
}

async function withClient<T>({ settings }: Context, use: (db: Cordillera) => Promise<T>): Promise<T> {
  const { tlsDir, tokenFile } = settings
  const db = connectOrFail(settings.connect!.map(formatAddress), { tlsDir, tokenFile })
  await db.open().catch((error) => Promise.reject(error.cause ?? error))
  return use(db).finally(() => db.close())
}

/** Never creates a database, so that a typo in `--data` cannot produce empty backups. */
function withStore<T>(
  context: Context,
  readDirectory: typeof readThroughOwner,
  use: (store: RouterBackedStore) => Promise<T>,
): Promise<T> {
  const path = dataPath(context)
  if (path === undefined) return withClient(context, (db) => runJob(db, (store) => use(store as RouterBackedStore)))
  return readDirectory(path, (backend) => {
    const BackupStore = backend.checkDirectory === undefined ? RouterBackedStore : ReadOnlyStore
    return use(new BackupStore(backend, () => backend.stop()))
  })
}
