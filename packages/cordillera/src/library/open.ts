import { badRequest, loadLazily } from '@cordillera/base'
import {
  asBadRequest,
  type Cordillera,
  checkDatabaseOptions,
  createDatabase,
  type DatabaseDeps,
  type DatabaseOptions,
  LevelError,
  type OpenStore,
} from '@cordillera/database'
import { DEFAULT_KEYSPACE } from '@cordillera/ranges'
import { explainOpenFailure, PauseAwareClock } from '@cordillera/runtime'
import type { Backend } from './backend.js'
import type { BackendHandle } from './backend-pool.js'
import { checkLocation, IN_MEMORY, useNode } from './local-nodes.js'
import { type MemberOptions, splitMemberOptions, startMemberNode } from './member-node.js'
import { cacheSizesOf } from './memory-options.js'
import { checkKeyspace, openKeyspace } from './open-keyspace.js'
import { MEMBER_OPTIONS, throwWithOptionNames } from './option-names.js'
import { ReadOnlyStore } from './read-only-store.js'
import { backUp } from './restore.js'
import { RouterBackedStore } from './router-backed-store.js'
import { startStandaloneNode } from './standalone-node.js'
import { warnOfWait } from './wait-warnings.js'

export interface OpenOptions<K, V> extends Omit<DatabaseOptions<K, V>, keyof MemberOptions>, MemberOptions {
  /**
   * Selects an independent set of keys. The name is a letter or digit, followed by up to 63
   * letters, digits, dots, underscores or hyphens. Defaults to `'default'`.
   */
  readonly keyspace?: string
  /**
   * Do not share the directory. As in `classic-level`, opening fails with `LEVEL_LOCKED` if it is
   * already open, and so does every other `open()` until this database closes. Defaults to false.
   */
  readonly exclusive?: boolean | undefined
  /**
   * Read the directory without changing it, even on a read-only mount. Defaults to false.
   *
   * Writes fail with `LEVEL_READONLY`. Opening fails with `LEVEL_MISSING` if the keyspace does not
   * exist, and with `LEVEL_LOCKED` while the directory is open for writing. A later writer is not
   * kept out: from then on, reads fail with `CLOSED` until you close and open this database.
   * It cannot be combined with `exclusive`, `createIfMissing`, `acceptDamage` or a cluster.
   */
  readonly readOnly?: boolean | undefined
  /**
   * Set this to false to let writes resolve before the disk has synced them. Defaults to true.
   *
   * A crash of the process still loses nothing. A power failure can lose the writes of the last
   * second, but never a part of a batch or transaction, and never a write that precedes one that
   * survives. `sync: true` on a write makes it and all earlier ones durable, and so does `close()`.
   * A member of a cluster refuses false with `BAD_REQUEST`. See `docs/durability.md`.
   */
  readonly sync?: boolean | undefined
}

const OPEN_OPTIONS = ['keyspace', 'exclusive', 'readOnly', 'sync', 'cacheSize', 'writeBufferSize', ...MEMBER_OPTIONS]

/**
 * Opens a database in the directory `location`, with a node inside this process. The node opens no
 * ports unless {@link MemberOptions} make it a member of a cluster.
 *
 * The database opens in the background, and operations wait for it. If opening fails, the error is
 * `LEVEL_DATABASE_NOT_OPEN` with a `cause`, such as `LEVEL_LOCKED`, `LEVEL_MISSING`,
 * `LEVEL_EXISTS`, `DIRECTORY_INVALID` or `STATE_DAMAGED`.
 *
 * Databases at the same location share one node, even across threads and processes. The first one
 * runs it and sets its options. When that one is gone, another takes over.
 *
 * The location `':memory:'` opens a new, private database without files. It keeps its data through
 * `close()` and `open()`, for as long as the object lives. It cannot join a cluster.
 *
 * `createIfMissing` and `errorIfExists` apply to the keyspace, which exists if it was opened before
 * or has an entry.
 *
 * @throws `BAD_REQUEST` for an invalid location, and for an invalid or misspelt option. Any other
 * unknown option makes opening fail.
 */
export function open<KDefault = string, VDefault = string>(
  location: string,
  options: OpenOptions<KDefault, VDefault> = {},
): Cordillera<KDefault, VDefault> {
  return createDatabase(...prepareOpen(location, options))
}

/** Checks the arguments of {@link open}, and returns those of the database's constructor. */
export function prepareOpen<K, V>(location: string, options: OpenOptions<K, V>): [DatabaseDeps, DatabaseOptions<K, V>] {
  const isInMemory = location === IN_MEMORY
  if (!isInMemory) checkLocation(location)
  options = checkDatabaseOptions(options, OPEN_OPTIONS)
  const { cacheSize, writeBufferSize, ...others } = options
  const sizes = asBadRequest(() => cacheSizesOf(options))
  const { config, isMember, rest } = asBadRequest(() =>
    splitMemberOptions(location, { ...others, memoryMiB: sizes.memoryMiB }),
  )
  const { keyspace = DEFAULT_KEYSPACE, exclusive = false, readOnly = false, sync = true, ...database } = rest
  checkKeyspace(keyspace)
  checkBooleans({ exclusive, readOnly, sync })
  if (isMember && !sync) throw badRequest('a member of a cluster syncs every write; remove the option "sync"')
  if (isInMemory) refuseConflicts(`'${IN_MEMORY}'`, options, ['readOnly', 'sync', 'compression', 'verifyTables'])
  if (readOnly) refuseConflicts('readOnly', options, ['exclusive', 'createIfMissing'])
  const sharedWith = exclusive || readOnly ? 'nobody' : isMember ? 'thread' : 'processes'
  if (options.multithreading && (isInMemory || sharedWith !== 'processes'))
    throw badRequest('other threads cannot share this database; remove the option "multithreading"')
  let { compression } = config
  const start = async (path: string, acceptsDamage = config.acceptsDamage): Promise<Backend> => {
    if (readOnly)
      return (await loadLazily(() => import('./volatile-nodes.js'))).startReadOnlyNode(
        path,
        sizes,
        config.verifiesTables,
      )
    const node = { ...config, ...sizes, compression, acceptsDamage }
    if (isMember) return startMemberNode(node)
    return startStandaloneNode(path, { ...node, isShared: !exclusive, skipsSyncs: !sync })
  }
  let started: Backend | undefined
  const startHere = async (path: string): Promise<Backend> => (started = await start(path))
  // Nobody has accepted a loss that happens while the application runs.
  const restart = isMember || readOnly ? undefined : async (path: string) => (started = await start(path, false))
  let startInMemory: (() => Promise<Backend>) | undefined
  const use = async (createIfMissing: boolean): Promise<BackendHandle> => {
    if (!isInMemory) return useNode(location, { createIfMissing, sharedWith, start: startHere, restart })
    startInMemory ??= (await loadLazily(() => import('./volatile-nodes.js'))).memoryNodeStarter(sizes.memoryMiB)
    const backend = await startInMemory()
    return { backend, release: () => backend.stop() }
  }
  const openStore: OpenStore = async (storeOptions) => {
    compression = storeOptions.compression ?? config.compression
    checkBooleans({ compression })
    if (isInMemory) refuseConflicts(`'${IN_MEMORY}'`, storeOptions, ['compression'])
    const createIfMissing = storeOptions.createIfMissing && !readOnly
    const { backend, release } = await use(createIfMissing).catch((error) => {
      throwWithOptionNames(explainOpenFailure(error))
    })
    const store = readOnly
      ? new ReadOnlyStore(backend, release)
      : new RouterBackedStore(backend, release, { isDurable: sync })
    try {
      if (config.verifiesTables && backend.node !== started?.node)
        throw new LevelError('LEVEL_LOCKED', `${location} is open; close it first, or remove the option "verifyTables"`)
      await openKeyspace(store, { ...storeOptions, createIfMissing }, readOnly)
      return store
    } catch (error) {
      await store.close()
      throwWithOptionNames(explainOpenFailure(error))
    }
  }
  const clock = new PauseAwareClock()
  return [
    { keyspace, location, openStore, clock, backUp, warnOfWait, optionNames: OPEN_OPTIONS, isStandalone: !isMember },
    database,
  ]
}

function checkBooleans(options: object): void {
  for (const [name, value] of Object.entries(options)) {
    if (typeof value !== 'boolean') throw badRequest(`the option "${name}" must be true or false`)
  }
}

/** Refuses the `others` unless they are false, and all options of a node that runs on a disk. */
function refuseConflicts(mode: string, options: object, others: readonly string[]): void {
  for (const [name, value] of Object.entries(options)) {
    const needsWrites = MEMBER_OPTIONS.includes(name) && !['memoryMiB', 'compression', 'verifyTables'].includes(name)
    const isRefused = others.includes(name) || name === 'acceptDamage' ? value : needsWrites
    if (isRefused && value !== undefined) throw badRequest(`the option "${name}" cannot be combined with ${mode}`)
  }
}
