import { badRequest, type Key } from '@cordillera/base'
import { DEFAULT_KEYSPACE, isKeyspaceName, spreadKey } from '@cordillera/ranges'

/** A spread (hash-partitioned) keyspace is separate from the plain keyspace of the same name. */
export interface KeyspaceChoice {
  readonly keyspace: string
  readonly spread: boolean
}

export const DEFAULT_CHOICE: KeyspaceChoice = { keyspace: DEFAULT_KEYSPACE, spread: false }

export function chosenKeyspace(keyspace: string | undefined, spread = false): KeyspaceChoice | undefined {
  checkKeyspace(keyspace, spread)
  return keyspace === undefined ? undefined : { keyspace, spread }
}

/** For admin routes. They have no default keyspace, so even `spread=false` needs a name. */
export function namedKeyspace({ keyspace, spread }: Partial<KeyspaceChoice>): KeyspaceChoice | undefined {
  if (keyspace === undefined && spread !== undefined) throw badRequest('spread requires keyspace')
  return chosenKeyspace(keyspace, spread)
}

export function checkKeyspace(keyspace: string | undefined, spread: boolean): void {
  if (keyspace === undefined && spread) throw badRequest('spread requires keyspace')
  if (keyspace === undefined || isKeyspaceName(keyspace)) return
  throw badRequest('keyspace must be 1 to 64 letters, digits, ".", "-" or "_", and start with a letter or digit')
}

export function storedKey(prefix: Key, spread: boolean, userKey: Key): Key {
  return spread ? spreadKey(prefix, userKey) : prefix + userKey
}
