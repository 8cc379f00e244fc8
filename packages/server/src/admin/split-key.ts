import type { SplitQuery } from '@cordillera/api'
import { badRequest, type Key, prefixEnd } from '@cordillera/base'
import { keyspacePrefix } from '@cordillera/ranges'
import { decodeKey, utf8Of } from '../keys/key-codec.js'
import { DEFAULT_CHOICE, namedKeyspace, storedKey } from '../keys/keyspace-parameter.js'

/** Turns the split key of a request into a stored key, as a lookup does. */
export function splitKeyOf(text: string, query: SplitQuery): Key {
  const { keyspace, hashed } = namedKeyspace(query) ?? DEFAULT_CHOICE
  return storedKey(keyspacePrefix(keyspace, hashed), hashed, userKeyOf(text, query))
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
  const start = keyspacePrefix(keyspace, hashed) + userKeyOf(prefix ?? '', query)
  return { keys: [], span: { start, end: prefixEnd(start)! } }
}

function userKeyOf(text: string, { encoding }: SplitQuery): Key {
  return decodeKey(utf8Of(text).toString('latin1'), encoding ?? 'text')
}
