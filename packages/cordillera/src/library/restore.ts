import { loadLazily } from '@cordillera/base'
import type { Cordillera, DatabaseDeps, RestoreResult } from '@cordillera/database'
import type { RestoreOptions } from './restore-options.js'

/** A plain `open()` loads none of this code. */
const load = () => loadLazily(() => import('./backup/jobs.js'))

/**
 * Restores a backup from `location`: the folder that `db.backup()` was given, or one backup in it.
 * It checks every file before it writes anything. See `docs/backup.md`.
 *
 * `target` is a path, or a database from `open()` or `connect()`. Without `keyspace` or `prefix`,
 * all keyspaces are restored. A path that does not exist yet appears only when it is complete.
 * Other targets keep what an interrupted restore wrote. Entries get new versions, and keep their
 * expiry. Watches see the writes, but hooks and events do not.
 *
 * Rejects with `NOT_FOUND` if no backup reaches `at` or has entries in the part, with `CORRUPT` and
 * the names of the damaged files in `details.files`, or with `CONFLICT` if the target has keys, its
 * clock is behind, or it is unclear which database's backup is meant.
 */
export async function restore<K, V>(
  location: string,
  target: string | Cordillera<K, V>,
  options?: RestoreOptions | null,
): Promise<RestoreResult> {
  return (await load()).restoreInto(location, target as string | Cordillera, options)
}

export const backUp: NonNullable<DatabaseDeps['backUp']> = async (...args) => (await load()).backUp(...args)
