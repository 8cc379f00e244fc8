import { badRequest } from '@cordillera/base'
import { type Cordillera, requireValue, type Sublevel, type TimeToLive } from '@cordillera/database'
import { TTL_MS_MAX } from '@cordillera/ranges'

/** A database from `open()` or `connect()`, or one of its sublevels. */
// biome-ignore lint/suspicious/noExplicitAny: an adapter sets its own encodings
export type AnyLevel = Cordillera<any, any> | Sublevel<any, any>

/**
 * An adapter throws `BAD_REQUEST` for an unknown option. Its calls fail as those of the database.
 */
export interface AdapterOptions {
  /** The name of the sublevel that holds the entries. Each adapter names its default. */
  readonly sublevel?: string
}

/**
 * Each adapter has a sublevel of its own, so that its `clear` cannot reach other data. A sublevel
 * stays closed when its database opens again, so the returned function then makes a new one.
 */
export function adapterLevel(
  db: AnyLevel,
  name: string,
  options: AdapterOptions,
  known: string[] = [],
): () => Sublevel {
  if (typeof db?.sublevel !== 'function') throw badRequest('pass a database from open() or connect()')
  const unknown = Object.keys(options).find((option) => option !== 'sublevel' && !known.includes(option))
  if (unknown !== undefined) throw badRequest(`unknown option "${unknown}"; remove it`)
  requireValue('sublevel', options)
  const create = (): Sublevel => (db as Cordillera).sublevel(options.sublevel ?? name, { valueEncoding: 'utf8' })
  let level = create()
  return () => {
    if (level.status === 'closed' && (db.status === 'open' || db.status === 'opening')) level = create()
    return level
  }
}

/** Returns a key as text that can be joined with other text. Throws BAD_REQUEST for an object. */
export function keyTextOf(level: Sublevel, key: string): string {
  if (key === undefined || key === null) throw badRequest(`the key is ${key}; pass a string`)
  return String(level.keyEncoding().encode(key))
}

/**
 * Other libraries use fractions, and 0 or a huge number for entries that never expire. Throws
 * BAD_REQUEST.
 */
export function ttlOf(ttl: unknown, unitMs = 1): TimeToLive {
  if (ttl === undefined || ttl === null || ttl === 0) return {}
  if (typeof ttl === 'number' && ttl > 0) return ttl * unitMs > TTL_MS_MAX ? {} : { ttl: Math.ceil(ttl * unitMs) }
  throw badRequest('ttl must be a positive number, or 0 for an entry that never expires')
}

/** Replaces an entry with one that no read sees. */
export const EXPIRED: TimeToLive = { expiresAt: 1 }
