import { dirname, join, resolve } from 'node:path'
import {
  type CreatedBackup,
  createBackup,
  type FillStore,
  type KeyspacePart,
  type PointInTime,
  type RestoreRequest,
  type RestoreTarget,
  restoreBackup,
} from '@cordillera/backup'
import { badRequest, isInSeconds, keyFromBytes, keyFromText } from '@cordillera/base'
import {
  type BackupInfo,
  type BackupOptions,
  type CopyOptions,
  Cordillera,
  checkOnlyOptions,
  type DatabaseStore,
  type PartOptions,
  type RestoreResult,
  refuseUnset,
  requireValue,
  runJob,
  untilAborted,
} from '@cordillera/database'
import { IDENTITY_FILE } from '@cordillera/node'
import {
  DEFAULT_KEYSPACE,
  ETCD_KEYSPACE,
  ETCD_META_KEYSPACE,
  KEY_BYTES_MAX,
  LOCKS_KEYSPACE,
  TIMESTAMPS_PER_MS,
} from '@cordillera/ranges'
import { holdsDatabase, invalidConfig, listEntries, RUN } from '@cordillera/runtime'
import { type Backend, keepingAlive } from '../backend.js'
import { checkBytesPerSec } from '../bulk-importer.js'
import { checkLocation, realPath, useNode } from '../local-nodes.js'
import { fillNewDirectory, pathExists } from '../new-directory.js'
import { checkKeyspace } from '../open-keyspace.js'
import type { RestoreOptions } from '../restore-options.js'
import { RouterBackedStore } from '../router-backed-store.js'
import { startStandaloneNode } from '../standalone-node.js'
import { makeTemporaryFolder, nodeHost } from './node-host.js'
import { readWithoutOwning } from './read-without-owning.js'

const COPY_OPTIONS = ['keyspace', 'prefix', 'wholeParts', 'signal', 'bytesPerSecMax', 'onProgress']
const RESTORE_OPTIONS = [...COPY_OPTIONS, 'at', 'toKeyspace', 'existing', 'config', 'dryRun', 'ignoreClock']

/** The work of `db.backup()`. `keyspace` is the database's own. */
export async function backUp(
  store: DatabaseStore,
  location: string,
  given: BackupOptions | null | undefined,
  { keyspace, closing }: { keyspace: string; closing: AbortSignal },
): Promise<BackupInfo> {
  if (given?.keep !== undefined) refuseUnset('backup() with keep', ['keyspace', 'prefix'], given)
  const options = checkOnlyOptions('backup()', [...COPY_OPTIONS, 'keep'], given) ?? {}
  const { keep } = options
  if (keep !== undefined && !(Number.isSafeInteger(keep) && keep >= 1))
    throw badRequest('keep must be a whole number of at least 1')
  const request = { ...checkCopyOptions(options), part: partOf(options, keyspace), keep }
  const folder = await writableLocation(location)
  const create = async (signal: AbortSignal) =>
    createBackup(nodeHost(), await reached(store, signal), folder, { ...request, signal })
  return infoOf(await keepingAlive(withEither(options.signal, closing, create)))
}

export function infoOf({ path, at, ...sizes }: CreatedBackup): BackupInfo {
  return { path: join(path), at, time: new Date(Math.floor(at / TIMESTAMPS_PER_MS)), ...sizes }
}

/** The work of `restore()`. */
export async function restoreInto(
  location: string,
  target: string | Cordillera,
  given: RestoreOptions | null | undefined,
  onVerifyProgress?: RestoreRequest['onVerifyProgress'],
): Promise<RestoreResult> {
  checkLocation(location)
  if (typeof target === 'string' ? target === '' : !(target instanceof Cordillera)) {
    throw badRequest('the target must be a path or a database, and not a sublevel')
  }
  if (typeof target === 'string') checkLocation(target)
  if (given?.existing === 'replace') refuseUnset('restore() with replace', ['keyspace', 'prefix', 'toKeyspace'], given)
  const options = checkOnlyOptions('restore()', RESTORE_OPTIONS, given) ?? {}
  const request = {
    ...requestOf(options, typeof target === 'string' ? DEFAULT_KEYSPACE : target.keyspace),
    onVerifyProgress,
  }
  const run = (into: RestoreTarget, signal: AbortSignal | undefined) =>
    keepingAlive(restoreBackup(nodeHost(), realPath(resolve(location)), into, { ...request, signal }))
  const { signal, isDryRun } = request
  if (typeof target !== 'string') {
    return runJob(
      target,
      (store, closing) => withEither(signal, closing, async (either) => run(await reached(store, either), either)),
      signal,
    )
  }
  const path = realPath(resolve(target))
  if (!isDryRun || !(await holdsDatabase(path))) return run((use) => withDirectory(path, isDryRun, use), signal)
  // A `ReadOnlyStore` would fail the dry run's checks of what it may write.
  const compare = async (backend: Backend): Promise<RestoreResult> => {
    const result = await run(new RouterBackedStore(backend, () => backend.stop()), signal)
    const changed = backend.checkDirectory?.()
    if (changed !== undefined) throw changed
    return result
  }
  return untilAborted(signal, () => readWithoutOwning(path, compare))
}

async function reached(store: DatabaseStore, signal: AbortSignal): Promise<RouterBackedStore> {
  await keepingAlive((store as RouterBackedStore).reachCluster(signal))
  return store as RouterBackedStore
}

async function withDirectory(path: string, isDryRun: boolean, use: FillStore): Promise<RestoreResult> {
  const fill = (staging: string) => withLocalStore(staging, 'nobody', (store) => use(store, { isStaged: true }))
  if (isDryRun) {
    const folder = await makeTemporaryFolder()
    return fill(folder.path).finally(folder.remove)
  }
  return (await pathExists(path)) ? withLocalStore(path, 'processes', use) : fillNewDirectory(path, 'restoring', fill)
}

/** Unlike `open()`, this creates no keyspace. */
async function withLocalStore<T>(
  path: string,
  sharedWith: 'nobody' | 'processes',
  use: (store: RouterBackedStore) => Promise<T>,
): Promise<T> {
  const start = (real: string) => startStandaloneNode(real, { isShared: sharedWith === 'processes' })
  const { backend, release } = await useNode(path, { createIfMissing: true, sharedWith, start })
  const store = new RouterBackedStore(backend, release)
  return use(store).finally(() => store.close())
}

/** A backup inside a data directory would be lost together with it. */
export async function writableLocation(location: string): Promise<string> {
  checkLocation(location)
  const folder = realPath(resolve(location))
  for (let above = folder; above !== dirname(above); above = dirname(above)) {
    const names = await listEntries(above).catch((): string[] => [])
    if (names.includes(IDENTITY_FILE) && names.includes(RUN)) {
      throw invalidConfig(`${location} is inside the data directory ${above}; choose a folder outside of it`)
    }
  }
  return folder
}

function requestOf(options: RestoreOptions, ownKeyspace: string): RestoreRequest {
  const { toKeyspace, existing = 'refuse', config, dryRun = false, ignoreClock = false } = options
  if (!['refuse', 'keep', 'replace'].includes(existing)) throw badRequest('existing must be refuse, keep or replace')
  if (![undefined, 'missing', 'replace', 'skip'].includes(config))
    throw badRequest('config must be missing, replace or skip')
  if (typeof dryRun !== 'boolean') throw badRequest('dryRun must be true or false')
  if (typeof ignoreClock !== 'boolean') throw badRequest('ignoreClock must be true or false')
  requireValue('toKeyspace', options)
  const part = partOf(options, ownKeyspace)
  if (toKeyspace !== undefined) {
    checkBackedUpKeyspace(toKeyspace)
    if (part === null) throw badRequest('toKeyspace needs the keyspace that it renames')
    if ([part.keyspace, toKeyspace].includes(ETCD_KEYSPACE))
      throw badRequest(`toKeyspace cannot rename from or to ${ETCD_KEYSPACE}, whose values have their own format`)
  }
  return {
    ...checkCopyOptions(options),
    part,
    toKeyspace,
    existing,
    config,
    isDryRun: dryRun,
    ignoresClock: ignoreClock,
    moment: momentOf(options.at),
  }
}

function momentOf(at: unknown): PointInTime | undefined {
  if (at === undefined) return undefined
  // Test frameworks may replace the class `Date`.
  const isDate = typeof (at as Date | null)?.getTime === 'function'
  const given = isDate ? (at as Date).getTime() : (at as number)
  // These are the years 2001 to 2286 in milliseconds. As versions, they would lie in 1970.
  const isTime = isDate || (typeof at === 'number' && at >= 1e12 && at < 1e13)
  const earliest = isTime ? given * TIMESTAMPS_PER_MS : given
  if (isInSeconds(given)) throw badRequest('at looks like seconds since 1970; multiply it by 1000, or give a date')
  if (!Number.isSafeInteger(earliest) || earliest < 1) throw badRequest('at must be a valid Date, or a version')
  return { earliest, latest: isTime ? earliest + TIMESTAMPS_PER_MS - 1 : earliest }
}

function checkCopyOptions({ signal, bytesPerSecMax, onProgress }: CopyOptions): CopyOptions {
  if (onProgress !== undefined && typeof onProgress !== 'function') throw badRequest('onProgress must be a function')
  checkBytesPerSec(bytesPerSecMax)
  return { signal: signal ?? undefined, bytesPerSecMax, onProgress }
}

function partOf({ keyspace, prefix, wholeParts = false }: PartOptions, ownKeyspace: string): KeyspacePart {
  if (typeof wholeParts !== 'boolean') throw badRequest('wholeParts must be true or false')
  if (wholeParts && prefix === undefined) throw badRequest('wholeParts needs a prefix')
  if (keyspace === undefined && prefix === undefined) return null
  if (prefix !== undefined && typeof prefix !== 'string' && !ArrayBuffer.isView(prefix)) {
    throw badRequest('prefix must be a string or bytes')
  }
  const bytes = typeof prefix === 'string' ? keyFromText(prefix) : prefix === undefined ? '' : keyFromBytes(prefix)
  if (prefix !== undefined && bytes === '')
    throw badRequest('prefix must not be empty; use keyspace to select all its keys')
  if (bytes.length > KEY_BYTES_MAX) throw badRequest(`prefix must have at most ${KEY_BYTES_MAX} bytes`)
  const name = checkBackedUpKeyspace(keyspace === undefined ? ownKeyspace : keyspace)
  return { keyspace: name, prefix: bytes, ...(wholeParts && { wholeParts }) }
}

export function checkBackedUpKeyspace(name: string): string {
  checkKeyspace(typeof name === 'string' ? name : '')
  if (name === LOCKS_KEYSPACE) throw badRequest(`backups leave out ${name}, because locks belong to running processes`)
  if (name === ETCD_META_KEYSPACE) throw badRequest(`choose ${ETCD_KEYSPACE}, which includes ${name}`)
  return name
}

/** Runs `work` with a signal that follows both others. */
async function withEither<T>(a: AbortSignal | undefined, b: AbortSignal, work: (signal: AbortSignal) => Promise<T>) {
  const either = new AbortController()
  const onAbort = (): void => either.abort(a?.aborted ? a.reason : b.reason)
  if (a?.aborted || b.aborted) onAbort()
  for (const signal of [a, b]) signal?.addEventListener('abort', onAbort)
  try {
    return await work(either.signal)
  } finally {
    for (const signal of [a, b]) signal?.removeEventListener('abort', onAbort)
  }
}
