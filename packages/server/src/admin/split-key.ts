import type { SplitQuery } from '@cordillera/api'
import { badRequest, type Key, prefixEnd } from '@cordillera/base'
import { keyspacePrefix } from '@cordillera/ranges'
import { DEFAULT_CHOICE, namedKeyspace, storedKey } from '../keys/keyspace-parameter.js'
import { decodeAdminJsonKey } from './admin-key.js'

/** Turns the split key of a request into a stored key, as a lookup does. */
export function splitKeyOf(text: string, query: SplitQuery): Key {
  const { keyspace, hashed } = namedKeyspace(query) ?? DEFAULT_CHOICE
  return storedKey(keyspacePrefix(keyspace, hashed), hashed, decodeAdminJsonKey(text, query.encoding))
}

/** The stored key at which a bucket of a hashed keyspace begins. */
export function bucketStartOf(bucket: string, query: SplitQuery): Key {
  const { keyspace, hashed } = namedKeyspace(query) ?? DEFAULT_CHOICE
  if (!hashed) throw badRequest('bucket requires keyspace and hashed')
  if (query.encoding !== undefined) throw badRequest('encoding requires key')
  return keyspacePrefix(keyspace, true) + bucket
}

/** Turns the keys or the prefix of a scatter into stored keys. */
export function scatterOf({ keys, prefix }: { keys?: string[]; prefix?: string }, query: SplitQuery) {
  const { keyspace, hashed } = namedKeyspace(query) ?? DEFAULT_CHOICE
  if (keys === undefined && prefix === undefined) {
    throw badRequest('a scatter needs keys or a prefix; to scatter the whole keyspace, give an empty prefix')
  }
  if (keys !== undefined && prefix !== undefined) throw badRequest('prefix cannot be combined with keys')
  if (hashed && prefix) throw badRequest('in a hashed keyspace, the prefix must be empty')
  if (keys !== undefined) return { keys: keys.map((key) => splitKeyOf(key, query)) }
  const start = keyspacePrefix(keyspace, hashed) + decodeAdminJsonKey(prefix ?? '', query.encoding)
  return { keys: [], span: { start, end: prefixEnd(start)! } }
}
