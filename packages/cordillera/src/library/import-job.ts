import { join, resolve, sep } from 'node:path'
import { badRequest, CordilleraError } from '@cordillera/base'
import { Cordillera, checkOnlyOptions, isStandalone } from '@cordillera/database'
import { DEFAULT_KEYSPACE } from '@cordillera/ranges'
import { invalidConfig, isLevelDb, listEntries, withForeignDatabase } from '@cordillera/runtime'
import { BulkImporter, BYTES, checkBytesPerSec } from './bulk-importer.js'
import { checkLocation, realPath } from './local-nodes.js'
import { fillNewDirectory, pathExists } from './new-directory.js'
import { open } from './open.js'

export interface ImportOptions {
  /** The keyspace to fill if the target is a path. Defaults to `'default'`. */
  readonly keyspace?: string
  /** Also import into a keyspace with entries, and replace equal keys. Defaults to false. */
  readonly overwrite?: boolean | undefined
  /** Writes at most this many bytes of keys and values a second. No limit by default. */
  readonly bytesPerSecMax?: number | undefined
}

export interface ImportResult {
  /** The number of keys that were copied. */
  readonly entries: number
  /** The total size of the keys and values. */
  readonly bytes: number
}

export async function importInto<K, V>(
  source: string,
  target: string | Cordillera<K, V>,
  options: ImportOptions,
): Promise<ImportResult> {
  checkLocation(source)
  if (!target) throw badRequest('the target must be a path or a database')
  if (typeof target === 'string' || target instanceof URL) checkLocation(target)
  options = checkOnlyOptions('importLevel()', ['keyspace', 'overwrite', 'bytesPerSecMax'], options)
  checkBytesPerSec(options.bytesPerSecMax)
  if (typeof (options.overwrite ?? false) !== 'boolean') throw badRequest('overwrite must be true or false')
  if (typeof target !== 'string' && (options.keyspace ?? target.keyspace) !== target.keyspace)
    throw badRequest('keyspace applies only if the target is a path; open the target with that keyspace')
  const from = realPath(resolve(source))
  if (!isLevelDb(await listEntries(from))) {
    throw new CordilleraError('DIRECTORY_INVALID', { detail: `${source} holds no classic-level (LevelDB) database` })
  }
  if (typeof target !== 'string') {
    // A sublevel has no `presplit`, and a standalone database has no nodes to spread ranges over.
    return copyEntries(from, target, options, { presplits: target instanceof Cordillera && !isStandalone(target) })
  }
  const to = realPath(resolve(target))
  if (join(to, sep).startsWith(join(from, sep))) throw invalidConfig(`choose a target outside of ${source}`)
  const { keyspace = DEFAULT_KEYSPACE } = options
  if (!(await pathExists(to))) {
    return fillNewDirectory(to, 'importing', (staging) => {
      const db = open(staging, { keyspace, exclusive: true })
      return copyEntries(from, db, options, { isStaged: true }).finally(() => db.close())
    })
  }
  const db = open(to, { keyspace })
  return copyEntries(from, db, options).finally(() => db.close())
}

async function copyEntries<K, V>(
  from: string,
  db: Cordillera<K, V>,
  options: ImportOptions,
  { presplits = false, isStaged = false } = {},
): Promise<ImportResult> {
  await db.open().catch((error) => Promise.reject(error.cause ?? error))
  if (!options.overwrite && (await db.keys({ limit: 1, ...BYTES }).all()).length > 0) {
    const detail = 'the target already has entries; choose an empty one, or use the option "overwrite"'
    throw new CordilleraError('CONFLICT', { detail, details: { remedy: 'add --overwrite' } })
  }
  return withForeignDatabase(from, async (read) => {
    const importer = new BulkImporter(read, db as Cordillera<unknown, unknown>, {
      bytesPerSecMax: options.bytesPerSecMax,
    })
    await (presplits ? importer.copyInWaves() : importer.copyInOrder()).catch((error) => {
      throw isStaged ? error : partlyImported(error, importer.copied.entries)
    })
    return importer.copied
  })
}

/** The error describes only one batch, and may claim that nothing was written. */
function partlyImported(cause: unknown, entries: number): unknown {
  if (!(cause instanceof CordilleraError) || (entries === 0 && cause.code !== 'OUTCOME_UNKNOWN')) return cause
  const detail = `the import stopped, and the target keeps at least ${entries} entries. The next batch failed: ${cause.message}`
  const remedy = 'remove the cause, then import again with --overwrite'
  return new CordilleraError(cause.code, { detail, details: { ...cause.details, entries, remedy }, cause })
}
