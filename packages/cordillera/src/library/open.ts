import { DEFAULT_KEYSPACE } from '@cordillera/ranges'
import { Cordillera, type DatabaseOptions, type StoreOptions } from '../database/database.js'
import type { DatabaseStore } from '../database/database-store.js'
import { NodeStore } from './backend-store.js'
import { useNode } from './local-nodes.js'
import { type MemberOptions, splitMemberOptions, startMemberNode } from './member-node.js'
import { checkKeyspace, openKeyspace } from './open-keyspace.js'
import { type EmbeddedNode, startEmbeddedNode } from './standalone-node.js'

export interface OpenOptions<K, V> extends DatabaseOptions<K, V>, MemberOptions {
  /**
   * Which keyspace of the location: a letter or digit, then up to 63 letters, digits, dots, underscores and hyphens. Each is a
   * database of its own.
   *
   * @defaultValue `'default'`
   */
  readonly keyspace?: string | undefined
}

/**
 * Opens a database whose node lives in this process: alone (one directory, nothing listens), or, with any of the options of a
 * member, as one of a cluster's nodes.
 *
 * It opens in the background; operations wait for that. Databases on one location in this process share the node, whose options are
 * those of the first one, and the last one to be closed stops it. `createIfMissing` (default true) and `errorIfExists` (default false)
 * are about the keyspace: one exists when it was opened before or has an entry. Opening fails with `LEVEL_DATABASE_NOT_OPEN`; its
 * `cause` says why, by its code `LEVEL_LOCKED` that another process has the directory.
 *
 * Throws TypeError without a location, BAD_REQUEST for a keyspace that cannot be one, and CONFIG_INVALID for a member's options that
 * are not right or do not go together.
 */
export function open<KDefault = string, VDefault = string>(
  location: string,
  options: OpenOptions<KDefault, VDefault> = {},
): Cordillera<KDefault, VDefault> {
  if (typeof location !== 'string' || location === '') {
    throw new TypeError("The first argument 'location' must be a non-empty string")
  }
  const { member, rest } = splitMemberOptions(location, options)
  const { keyspace = DEFAULT_KEYSPACE, ...database } = rest
  checkKeyspace(keyspace)
  const start = (path: string): Promise<EmbeddedNode> =>
    member === undefined ? startEmbeddedNode(path, options.acceptDamage) : startMemberNode(member)
  return new Cordillera({ keyspace, openStore: (wanted) => openStore(location, wanted, start) }, database)
}

async function openStore(
  location: string,
  options: StoreOptions,
  start: (path: string) => Promise<EmbeddedNode>,
): Promise<DatabaseStore> {
  const { embedded, release } = await useNode(location, options.createIfMissing, start)
  const store = new NodeStore(embedded, release)
  try {
    await openKeyspace(store, options)
    return store
  } catch (error) {
    await store.close()
    throw error
  }
}
