import { nearest } from '../config/settings.js'
import { invalidConfig } from '../errors.js'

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

/** Throws `CONFIG_INVALID` for an option whose name is close to a known one. */
export function refuseMisspeltOptions(options: object, own: readonly string[]): void {
  if (typeof options !== 'object') throw invalidConfig('the options must be an object')
  for (const name of unknownNames(options, own)) {
    const suggestion = nearest(name, [...own, ...LEVEL_OPTIONS])
    if (suggestion !== undefined) throw invalidConfig(`unknown option "${name}"; did you mean "${suggestion}"?`)
  }
}

/** Throws `CONFIG_INVALID` for an option that is neither in `own` nor one of Level's. */
export function refuseUnknownOptions(options: object, own: readonly string[]): void {
  refuseMisspeltOptions(options, own)
  const [name] = unknownNames(options, own)
  if (name !== undefined) throw invalidConfig(`unknown option "${name}"; remove it`)
}

function unknownNames(options: object, own: readonly string[]): string[] {
  const given = Object.entries(options).flatMap(([name, value]) => (value === undefined ? [] : name))
  return given.filter((name) => !own.includes(name) && !LEVEL_OPTIONS.includes(name))
}
