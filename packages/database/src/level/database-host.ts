import type { Key } from '@cordillera/base'
import type { KeySpan } from '@cordillera/ranges'
import type { CallSequencer } from '../calls/call-sequencer.js'
import { keyOf, requireKey } from '../encodings/formats.js'
import type { DatabaseStore } from '../store/database-store.js'
import { type Level, RESOLVE } from './guarded-level.js'

/** The private parts of a database, for the calls that `abstract-level` does not know. */
export interface DatabaseHost {
  readonly db: Level
  /** The span of the keyspace. */
  readonly span: KeySpan
  readonly calls: CallSequencer
  /** Throws unless the database is open. */
  opened(): DatabaseStore
  /** Applies the option `sync` to a write that has just begun. */
  syncIf<Result>(sync: boolean | undefined, write: Promise<Result>): Promise<Result>
}

/** Throws unless the sublevel belongs to the database. Without one, returns the database. */
export function levelOf(db: Level, sublevel: unknown): Level {
  return sublevel === undefined || sublevel === null ? db : db[RESOLVE](sublevel)
}

/** Encodes a key that has not been through `abstract-level`. `prefix` is that of the keyspace. */
export function storedKeyOf(
  db: Level,
  prefix: Key,
  key: unknown,
  { keyEncoding, sublevel }: { keyEncoding?: unknown; sublevel?: unknown },
): Key {
  const level = levelOf(db, sublevel)
  requireKey(key)
  const encoding = level.keyEncoding(keyEncoding)
  return keyOf(prefix, level.prefixKey(encoding.encode(key), encoding.format, false))
}
