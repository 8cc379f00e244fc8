import {
  asBadRequest,
  badRequest,
  Cordillera,
  type DatabaseDeps,
  type DatabaseOptions,
  type OpenStore,
  refuseMisspeltOptions,
} from '@cordillera/database'
import { DEFAULT_KEYSPACE } from '@cordillera/ranges'
import type { Backend } from './backend.js'
import { BackendStore } from './backend-store.js'
import { checkLocation, useNode } from './local-nodes.js'
import { MEMBER_OPTIONS, type MemberOptions, splitMemberOptions, startMemberNode } from './member-node.js'
import { memoryMiBOf } from './memory-options.js'
import { checkKeyspace, openKeyspace } from './open-keyspace.js'
import { backUp } from './restore.js'
import { startStandaloneNode } from './standalone-node.js'

export interface OpenOptions<K, V> extends Omit<DatabaseOptions<K, V>, keyof MemberOptions>, MemberOptions {
  /**
   * Selects an independent set of keys. The name is a letter or digit, followed by up to 63
   * letters, digits, dots, underscores or hyphens. Defaults to `'default'`.
   */
  readonly keyspace?: string | undefined
  /**
   * Do not share the directory. As in `classic-level`, opening fails with `LEVEL_LOCKED` if it is
   * already open, and so does every other `open()` until this database closes.
   */
  readonly exclusive?: boolean | undefined
}

const OPEN_OPTIONS = ['keyspace', 'exclusive', ...MEMBER_OPTIONS]

/**
 * Opens a database in the directory `location`, with a node inside this process. The node opens no
 * ports unless you pass {@link MemberOptions}.
 *
 * The database opens in the background, and operations wait for it. If opening fails, the error is
 * `LEVEL_DATABASE_NOT_OPEN` with a `cause`, such as `LEVEL_LOCKED` or `STATE_DAMAGED`.
 *
 * Databases at the same location share one node, even across threads and processes. The first one
 * runs it and sets its options. When that one is gone, another takes over.
 *
 * `createIfMissing` and `errorIfExists` apply to the keyspace, which exists if it was opened before
 * or has an entry.
 *
 * @throws Only for invalid arguments: `TypeError` for the location, `BAD_REQUEST` for an unknown
 * or invalid option.
 */
export function open<KDefault = string, VDefault = string>(
  location: string,
  options: OpenOptions<KDefault, VDefault> = {},
): Cordillera<KDefault, VDefault> {
  return new Cordillera(...prepareOpen(location, options))
}

/** Checks the arguments of {@link open}, and returns those of the database's constructor. */
export function prepareOpen<K, V>(location: string, options: OpenOptions<K, V>): [DatabaseDeps, DatabaseOptions<K, V>] {
  checkLocation(location)
  refuseMisspeltOptions(options, OPEN_OPTIONS)
  const memoryMiB = asBadRequest(() => memoryMiBOf(options))
  const { member, rest } = asBadRequest(() => splitMemberOptions(location, { ...options, memoryMiB }))
  const { keyspace = DEFAULT_KEYSPACE, exclusive = false, ...database } = rest
  checkKeyspace(keyspace)
  if (typeof exclusive !== 'boolean') throw badRequest('the option "exclusive" must be true or false')
  const sharedWith = exclusive ? 'nobody' : member === undefined ? 'processes' : 'thread'
  const start = (path: string): Promise<Backend> =>
    member === undefined
      ? startStandaloneNode(path, { acceptsDamage: options.acceptDamage, isShared: !exclusive, memoryMiB })
      : startMemberNode(member)
  const openStore: OpenStore = async (storeOptions) => {
    const { backend, release } = await useNode(location, {
      createIfMissing: storeOptions.createIfMissing,
      sharedWith,
      start,
    })
    const store = new BackendStore(backend, release)
    try {
      await openKeyspace(store, storeOptions)
      return store
    } catch (error) {
      await store.close()
      throw error
    }
  }
  return [
    { keyspace, location, openStore, backUp, optionNames: OPEN_OPTIONS, isStandalone: member === undefined },
    database,
  ]
}
