import { badRequest, CordilleraError, nearest } from '@cordillera/base'
import { ownOptions, requireValue } from './call-options.js'

export const LEVEL_OPTIONS = [
  'keyEncoding',
  'valueEncoding',
  'createIfMissing',
  'errorIfExists',
  'passive',
  'multithreading',
]
const LEVELDB_TUNING = ['blockRestartInterval', 'blockSize', 'maxFileSize', 'maxOpenFiles']

/**
 * Checks the options of a new database. Throws `BAD_REQUEST` for an option of `classic-level` that
 * Cordillera cannot honour, and for a name that is close to one of Level's or to one in `own`.
 * Returns the options, with the inherited ones as own properties.
 */
export function checkDatabaseOptions<Options extends object>(given: Options, own: readonly string[]): Options {
  if (typeof given !== 'object' || given === null) throw badRequest('the options must be an object')
  const known = [...own, ...LEVEL_OPTIONS]
  const options = ownOptions(given, known)
  requireValue('keyspace', options)
  for (const [name, value] of Object.entries(options)) {
    if (value === undefined) continue
    if (LEVELDB_TUNING.includes(name)) throw badRequest(`Cordillera tunes LevelDB itself; remove the option "${name}"`)
    if (name === 'compression' && !own.includes(name))
      throw badRequest('each node decides whether it compresses its data; remove the option "compression"')
    if (name === 'sync' && !own.includes(name))
      throw badRequest('a cluster syncs every write; remove the option "sync"')
    if (name === 'multithreading' && !value)
      throw badRequest('threads share a database by default; replace "multithreading: false" with "exclusive: true"')
    const meant = known.includes(name) ? undefined : nearest(name, known)
    const unit = meant?.endsWith('Size') ? ', in bytes' : ''
    if (meant !== undefined) throw badRequest(`unknown option "${name}"; did you mean "${meant}"${unit}?`)
  }
  return options
}

/**
 * Checks the options with which a database opens. Those in `own` took effect when it was created,
 * so `db.open()` cannot honour them. The exception is `compression`, which IPFS's stores pass there.
 * Level lets an application pass any name to a `postopen` hook.
 */
export function checkOpenOptions(options: object, own: readonly string[], hasPostopenHook: boolean): void {
  checkDatabaseOptions(options, own)
  for (const [name, value] of Object.entries(options)) {
    if (value === undefined || LEVEL_OPTIONS.includes(name) || name === 'compression') continue
    if (own.includes(name)) throw badRequest(`db.open() has no option "${name}"; pass it when you create the database`)
    if (!hasPostopenHook) throw badRequest(`unknown option "${name}"; remove it`)
  }
}

/** The library shares checks with the command, which reports them as `CONFIG_INVALID`. */
export function asBadRequest<Result>(check: () => Result): Result {
  try {
    return check()
  } catch (error) {
    if (!(error instanceof CordilleraError) || error.code !== 'CONFIG_INVALID') throw error
    throw badRequest(error.message, error.cause)
  }
}
