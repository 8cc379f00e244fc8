import { CordilleraError } from '@cordillera/base'
import { type DatabaseStore, getAt, LevelError, type StoreOptions, writeKey } from '@cordillera/database'
import { isKeyspaceName, keyspaceSpan, systemKey } from '@cordillera/ranges'
import { missing } from './local-nodes.js'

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
    const exists = isRecorded || (await hasEntry(store, keyspace))
    if (exists && errorIfExists) {
      throw new LevelError('LEVEL_EXISTS', `keyspace ${keyspace} exists (errorIfExists is true)`)
    }
    if (!exists && !createIfMissing) throw missing(`keyspace ${keyspace}`)
  }
  if (!isReadOnly) await writeKey(store, recordKey, new TextEncoder().encode(JSON.stringify({ keyspace })))
}

export function checkKeyspace(name: string): void {
  if (isKeyspaceName(name)) return
  throw new CordilleraError('BAD_REQUEST', {
    detail: 'a keyspace name must be a letter or digit, followed by up to 63 letters, digits, dots, - or _',
  })
}

async function hasEntry(store: DatabaseStore, keyspace: string): Promise<boolean> {
  const snapshot = await store.openSnapshot()
  try {
    const span = keyspaceSpan(keyspace)
    const plan = { ...span, reverse: false, limit: 1, bytesMax: 1, values: false, at: snapshot.version }
    return (await store.scan(plan)).entries.length > 0
  } finally {
    snapshot.close()
  }
}
