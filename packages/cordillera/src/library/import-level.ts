import { loadLazily } from '@cordillera/base'
import type { Cordillera } from '@cordillera/database'
import type { ImportOptions, ImportResult } from './import-job.js'

/**
 * Copies all entries of the closed `classic-level` database in `source`, which it never changes.
 *
 * `target` is a path, or a database from `open()` or `connect()`. A path that does not exist yet
 * appears only when the import is complete. Other targets keep what an interrupted import wrote.
 *
 * Rejects with `CONFLICT` if the target has entries, with `DIRECTORY_IN_USE` if the source is open,
 * or with `DIRECTORY_INVALID` if it is damaged or cannot be read. An entry above the limits stops
 * it with `KEY_TOO_LARGE` or `VALUE_TOO_LARGE`.
 */
export async function importLevel<K, V>(
  source: string,
  target: string | Cordillera<K, V>,
  options: ImportOptions = {},
): Promise<ImportResult> {
  // A plain `open()` loads none of this code.
  return (await loadLazily(() => import('./import-job.js'))).importInto(source, target, options)
}
