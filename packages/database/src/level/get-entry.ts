import { type VersionedValue, withExpiryMs } from '@cordillera/ranges'
import { checkOptions, ON_FOUND, OPTIONS } from '../options/call-options.js'
import type { EntryOptions } from '../options/database-options.js'
import type { DatabaseEntry } from '../options/read-options.js'
import { type Level, reported } from './guarded-level.js'

/** Implements `Cordillera.getEntry` as a `get` that also reports the version and the expiry. */
export function getEntry<K, V>(
  db: Level,
  key: K,
  options: EntryOptions<K, V> | null | undefined,
): Promise<DatabaseEntry<V> | undefined> {
  return reported(db, async () => {
    options = checkOptions('getEntry()', OPTIONS.get, options)
    let found!: VersionedValue
    const onFound = (stored: VersionedValue): void => {
      found = stored
    }
    const getOptions = { [ON_FOUND]: onFound, ...options }
    const value = (await db.get(key, getOptions)) as V | undefined
    return value === undefined ? undefined : withExpiryMs({ value, version: found.version }, found.expiresAt)
  })
}
