import { DEFAULT_KEYSPACE } from '@cordillera/ranges'
import { Cordillera, type DatabaseOptions, type OpenStore } from '../database/database.js'
import { refuseMisspeltOptions } from '../database/known-options.js'
import type { Backend } from './backend.js'
import { BackendStore } from './backend-store.js'
import { useNode } from './local-nodes.js'
import { MEMBER_OPTIONS, type MemberOptions, splitMemberOptions, startMemberNode } from './member-node.js'
import { checkKeyspace, openKeyspace } from './open-keyspace.js'
import { startStandaloneNode } from './standalone-node.js'

export interface OpenOptions<K, V> extends DatabaseOptions<K, V>, MemberOptions {
  /**
   * Selects an independent set of keys. The name is a letter or digit, followed by up to 63
   * letters, digits, dots, underscores or hyphens. Defaults to `'default'`.
   */
  readonly keyspace?: string | undefined
}

const OPEN_OPTIONS = ['keyspace', ...MEMBER_OPTIONS]

/**
 * Opens a database in the directory `location`, with a node inside this process. The node opens no
 * sockets unless you pass {@link MemberOptions}.
 *
 * The database opens in the background, and operations wait for it. If opening fails, the error is
 * `LEVEL_DATABASE_NOT_OPEN` with a `cause`, such as `LEVEL_LOCKED` or `STATE_DAMAGED`.
 *
 * Databases at the same location share one node. The first one sets its options, and the last one
 * to close stops it. `createIfMissing` and `errorIfExists` apply to the keyspace, which exists if
 * it was opened before or has an entry.
 *
 * @throws Only for invalid arguments: `TypeError` for the location, `BAD_REQUEST` for the keyspace,
 * `CONFIG_INVALID` for an unknown or invalid option.
 */
export function open<KDefault = string, VDefault = string>(
  location: string,
  options: OpenOptions<KDefault, VDefault> = {},
): Cordillera<KDefault, VDefault> {
  if (typeof location !== 'string' || location === '') {
    throw new TypeError("The first argument 'location' must be a non-empty string")
  }
  refuseMisspeltOptions(options, OPEN_OPTIONS)
  const { member, rest } = splitMemberOptions(location, options)
  const { keyspace = DEFAULT_KEYSPACE, ...database } = rest
  checkKeyspace(keyspace)
  const start = (path: string): Promise<Backend> =>
    member === undefined ? startStandaloneNode(path, options.acceptDamage) : startMemberNode(member)
  const openStore: OpenStore = async (storeOptions) => {
    const { backend, release } = await useNode(location, storeOptions.createIfMissing, start)
    const store = new BackendStore(backend, release)
    try {
      await openKeyspace(store, storeOptions)
      return store
    } catch (error) {
      await store.close()
      throw error
    }
  }
  return new Cordillera({ keyspace, openStore, optionNames: OPEN_OPTIONS }, database)
}
