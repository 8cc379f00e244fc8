import { AbstractLevel } from 'abstract-level'
import { MSGPACK } from './msgpack.js'
import { TUPLE } from './tuple.js'

// Level binds the functions of an encoding, unless it has done so before. So with these objects,
// `decode` tells our encodings from any other of the same name.
const resolver = new AbstractLevel({ encodings: { buffer: true } })
export const LEVEL_MSGPACK: { readonly decode: unknown } = resolver.valueEncoding(MSGPACK)
export const LEVEL_TUPLE: { readonly decode: unknown } = resolver.keyEncoding(TUPLE)

/** The encodings that Cordillera adds to those of Level, by name. */
const OWN = new Map<unknown, object>(Object.entries({ msgpack: LEVEL_MSGPACK, tuple: LEVEL_TUPLE }))

/** Replaces their names in the options of a constructor, because `abstract-level` lacks them. */
export function withOwnEncodings<Options extends object | undefined>(options: Options): Options {
  let result = options
  for (const name of ['keyEncoding', 'valueEncoding']) {
    const own = options && OWN.get(Reflect.get(options, name))
    if (own) result = { ...result, [name]: own }
  }
  return result
}

/**
 * Resolves an encoding in the options of a call. `find` is the method of `abstract-level`, which
 * remembers each encoding by its name. So an application's own encoding of that name comes first.
 */
export function findEncoding<Found>(level: object, find: (encoding: unknown) => Found, encoding: unknown): Found {
  try {
    return find.call(level, encoding)
  } catch (error) {
    if (!OWN.has(encoding)) throw error
    return find.call(level, OWN.get(encoding))
  }
}
