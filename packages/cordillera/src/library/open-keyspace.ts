import { badRequest } from '@cordillera/base'
import { type DatabaseStore, firstKey, getAt, LevelError, type StoreOptions, writeKey } from '@cordillera/database'
import { isKeyspaceName, keyspaceSpan, systemKey } from '@cordillera/ranges'
import { MissingDatabaseError } from './local-nodes.js'

/**
 * Applies `createIfMissing` and `errorIfExists`. Opening a keyspace records it in the system range.
 * HTTP writes leave no such record, so a keyspace also exists if it has an entry.
 */
export async function openKeyspace(
  store: DatabaseStore,
  { keyspace, createIfMissing, errorIfExists }: StoreOptions,
  isReadOnly = false,
): Promise<void> {
  const recordKey = systemKey('keyspace', keyspace)
  const isRecorded = await getAt(store, recordKey, 0, (found) => found !== undefined)
  if (isRecorded && !errorIfExists) return
  if (errorIfExists || !createIfMissing) {
    const exists = isRecorded || (await firstKey(store, keyspaceSpan(keyspace))) !== undefined
    if (exists && errorIfExists) {
      throw new LevelError('LEVEL_EXISTS', `keyspace ${keyspace} exists (errorIfExists is true)`)
    }
    if (!exists && !createIfMissing) throw new MissingDatabaseError(`keyspace ${keyspace}`)
  }
  if (!isReadOnly) await writeKey(store, recordKey, new TextEncoder().encode(JSON.stringify({ keyspace })))
}

export function checkKeyspace(name: string): void {
  if (isKeyspaceName(name)) return
  throw badRequest('a keyspace name must be a letter or digit, followed by up to 63 letters, digits, dots, - or _')
}
