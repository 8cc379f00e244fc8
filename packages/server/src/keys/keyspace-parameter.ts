import { badRequest, type Key } from '@cordillera/base'
import { DEFAULT_KEYSPACE, hashedKey, isKeyspaceName } from '@cordillera/ranges'

/** A hashed keyspace is separate from the plain keyspace of the same name. */
export interface KeyspaceChoice {
  readonly keyspace: string
  readonly hashed: boolean
}

export const DEFAULT_CHOICE: KeyspaceChoice = { keyspace: DEFAULT_KEYSPACE, hashed: false }

export function chosenKeyspace(keyspace: string | undefined, hashed = false): KeyspaceChoice | undefined {
  checkKeyspace(keyspace, hashed)
  return keyspace === undefined ? undefined : { keyspace, hashed }
}

/** For admin routes. They have no default keyspace, so even `hashed=false` needs a name. */
export function namedKeyspace({ keyspace, hashed }: Partial<KeyspaceChoice>): KeyspaceChoice | undefined {
  if (keyspace === undefined && hashed !== undefined) throw badRequest('hashed requires keyspace')
  return chosenKeyspace(keyspace, hashed)
}

export function checkKeyspace(keyspace: string | undefined, hashed: boolean): void {
  if (keyspace === undefined && hashed) throw badRequest('hashed requires keyspace')
  if (keyspace === undefined || isKeyspaceName(keyspace)) return
  throw badRequest('keyspace must be 1 to 64 letters, digits, ".", "-" or "_", and start with a letter or digit')
}

export function storedKey(prefix: Key, hashed: boolean, userKey: Key): Key {
  return hashed ? hashedKey(prefix, userKey) : prefix + userKey
}
