// Level's encodings would turn a bound that is `undefined` or `null` into that word, so a scan
// without a cursor would skip keys. An application's own encoding may give both a meaning, as
// `charwise` does.
import { badRequest } from '@cordillera/base'
import type { Encoding, Encodings } from '../encodings/formats.js'
import { isBuiltIn } from '../encodings/own-bytes.js'
import { requireValue } from './call-options.js'

export const BOUND_NAMES = ['gt', 'gte', 'lt', 'lte'] as const

interface Bounds extends Readonly<Partial<Record<(typeof BOUND_NAMES)[number], unknown>>> {
  readonly keyEncoding?: unknown
}

/**
 * Throws `BAD_REQUEST` for a bound that is `undefined` or `null`, unless the key encoding is the
 * application's own. Returns the options without the bounds that such an encoding leaves unset.
 */
export function checkBounds<Options extends Bounds>(level: Encodings, options: Options): Options {
  let checked = options
  for (const name of BOUND_NAMES) {
    const bound = options[name]
    if ((bound !== undefined && bound !== null) || !(name in options)) continue
    const encoding = level.keyEncoding(options.keyEncoding)
    if (isBuiltIn(encoding)) requireValue(name, options)
    if (encoding.encode(bound) !== undefined) continue
    checked = { ...checked }
    Reflect.deleteProperty(checked, name)
  }
  return checked
}

/** Like {@link checkBounds}, for an argument. `what` names it in the error. */
export function checkBound(what: string, encoding: Encoding, bound: unknown): void {
  if (bound !== undefined && bound !== null) return
  if (isBuiltIn(encoding) || encoding.encode(bound) === undefined) throw badRequest(`${what} is ${bound}; pass a key`)
}
