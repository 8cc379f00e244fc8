import { CordilleraError, nearest } from '@cordillera/base'
import { badRequest } from './level-error.js'

/** Code that was written for these packages keeps working, even where an option has no effect. */
const LEVEL_OPTIONS = Object.values({
  'abstract-level': ['keyEncoding', 'valueEncoding', 'createIfMissing', 'errorIfExists', 'passive'],
  'classic-level': [
    'blockRestartInterval',
    'blockSize',
    'cacheSize',
    'compression',
    'maxFileSize',
    'maxOpenFiles',
    'multithreading',
    'writeBufferSize',
  ],
  level: ['prefix', 'version'],
}).flat()

/** Throws `BAD_REQUEST` for an option whose name is close to a known one. */
export function refuseMisspeltOptions(options: object, own: readonly string[]): void {
  if (typeof options !== 'object' || options === null) throw badRequest('the options must be an object')
  for (const name of unknownNames(options, own)) {
    const suggestion = nearest(name, [...own, ...LEVEL_OPTIONS])
    if (suggestion !== undefined) throw badRequest(`unknown option "${name}"; did you mean "${suggestion}"?`)
  }
}

/** Throws `BAD_REQUEST` for an option that is neither in `own` nor one of Level's. */
export function refuseUnknownOptions(options: object, own: readonly string[]): void {
  refuseMisspeltOptions(options, own)
  const [name] = unknownNames(options, own)
  if (name !== undefined) throw badRequest(`unknown option "${name}"; remove it`)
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

function unknownNames(options: object, own: readonly string[]): string[] {
  const given = Object.entries(options).flatMap(([name, value]) => (value === undefined ? [] : name))
  return given.filter((name) => !own.includes(name) && !LEVEL_OPTIONS.includes(name))
}
