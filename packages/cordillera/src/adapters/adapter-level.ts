import { badRequest, type Cordillera, type Sublevel } from '@cordillera/database'

/** A database from `open()` or `connect()`, or one of its sublevels. */
// biome-ignore lint/suspicious/noExplicitAny: an adapter sets its own encodings
export type AnyLevel = Cordillera<any, any> | Sublevel<any, any>

/**
 * An adapter throws `BAD_REQUEST` for an unknown option. Its calls fail as those of the database.
 */
export interface AdapterOptions {
  /** The name of the sublevel that holds the entries. Each adapter names its default. */
  readonly sublevel?: string | undefined
}

/** Each adapter has a sublevel of its own, so that its `clear` cannot reach other data. */
export function adapterLevel(db: AnyLevel, name: string, options: AdapterOptions, known: string[] = []): Sublevel {
  if (typeof db?.sublevel !== 'function') throw badRequest('pass a database from open() or connect()')
  const unknown = Object.keys(options).find((option) => option !== 'sublevel' && !known.includes(option))
  if (unknown !== undefined) throw badRequest(`unknown option "${unknown}"; remove it`)
  return (db as Cordillera).sublevel(options.sublevel ?? name)
}

/** Other libraries use fractions, and 0 or less for entries that never expire. */
export function ttlOf(ms: number | undefined): { ttl?: number } {
  return ms !== undefined && ms > 0 && Number.isFinite(ms) ? { ttl: Math.ceil(ms) } : {}
}
