import type { SplitQuery } from '@cordillera/api'
import { badRequest, type Key, prefixEnd } from '@cordillera/base'
import { BUCKET_BYTES, isHashedBound, KEY_BYTES_MAX, keyspacePrefix } from '@cordillera/ranges'
import { decodeKey, type Encoding, utf8Of } from '../keys/key-codec.js'
import { DEFAULT_CHOICE, namedKeyspace } from '../keys/keyspace-parameter.js'

/** Turns the split key of a request into a stored key. The placement driver checks it. */
export function splitKeyOf(text: string, query: SplitQuery): Key {
  const { keyspace, hashed } = namedKeyspace(query) ?? DEFAULT_CHOICE
  return keyspacePrefix(keyspace, hashed) + boundOf(text, query, hashed)
}

/** Turns the keys or the prefix of a scatter into stored keys. */
export function scatterOf({ keys, prefix }: { keys?: string[]; prefix?: string }, query: SplitQuery) {
  const { keyspace, hashed } = namedKeyspace(query) ?? DEFAULT_CHOICE
  if (keys === undefined && prefix === undefined) {
    throw badRequest('a scatter needs keys or a prefix; to scatter the whole keyspace, give an empty prefix')
  }
  if (keys !== undefined && prefix !== undefined) throw badRequest('prefix cannot be combined with keys')
  if (hashed && prefix) throw badRequest('in a hashed keyspace, the prefix must be empty')
  const stored = (text: string) => keyspacePrefix(keyspace, hashed) + boundOf(text, query, hashed)
  const start = stored(prefix ?? '')
  return keys ? { keys: keys.map(stored) } : { keys: [], span: { start, end: prefixEnd(start)! } }
}

function boundOf(text: string, { encoding = 'text' }: { encoding?: Encoding }, hashed: boolean): Key {
  const bytes = utf8Of(text).toString('latin1')
  if (!hashed) return decodeKey(bytes, encoding)
  const bound = decodeKey(bytes, encoding, KEY_BYTES_MAX + BUCKET_BYTES)
  if (isHashedBound(bound)) return bound
  throw badRequest('a hashed keyspace must be split at a bucket (0-9, a-f), optionally followed by a key')
}
