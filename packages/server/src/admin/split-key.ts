import type { RangeInfo, SplitQuery } from '@cordillera/api'
import { badRequest, type Key, prefixEnd } from '@cordillera/base'
import { BUCKET_BYTES, isSpreadBound, KEY_BYTES_MAX, keyspacePrefix } from '@cordillera/ranges'
import { decodeKey, type Encoding, utf8Of } from '../keys/key-codec.js'
import { DEFAULT_CHOICE, type KeyspaceChoice, namedKeyspace } from '../keys/keyspace-parameter.js'
import type { ServedAdmin } from '../served-node.js'
import { findRange } from './range-pages.js'

/** Turns the split key of a request into a stored key. The placement driver checks it. */
export async function splitKeyOf(node: ServedAdmin, rangeId: number, text: string, query: SplitQuery): Promise<Key> {
  const { keyspace, spread } = namedKeyspace(query) ?? keyspaceOf(await findRange(node, rangeId))
  return keyspacePrefix(keyspace, spread) + boundOf(text, query, spread)
}

/** Turns the keys or the prefix of a scatter into stored keys. */
export function scatterOf({ keys, prefix }: { keys?: string[]; prefix?: string }, query: SplitQuery) {
  const { keyspace, spread } = namedKeyspace(query) ?? DEFAULT_CHOICE
  if (keys === undefined && prefix === undefined) {
    throw badRequest('a scatter needs keys or a prefix; to scatter the whole keyspace, give an empty prefix')
  }
  if (keys !== undefined && prefix !== undefined) throw badRequest('prefix cannot be combined with keys')
  if (spread && prefix) throw badRequest('in a spread keyspace, the prefix must be empty')
  const stored = (text: string) => keyspacePrefix(keyspace, spread) + boundOf(text, query, spread)
  const start = stored(prefix ?? '')
  return keys ? { keys: keys.map(stored) } : { keys: [], span: { start, end: prefixEnd(start)! } }
}

function keyspaceOf({ keyspace, spread = false }: RangeInfo): KeyspaceChoice {
  return keyspace === '' ? DEFAULT_CHOICE : { keyspace, spread }
}

function boundOf(text: string, { encoding = 'text' }: { encoding?: Encoding }, spread: boolean): Key {
  const bytes = utf8Of(text).toString('latin1')
  if (!spread) return decodeKey(bytes, encoding)
  const bound = decodeKey(bytes, encoding, KEY_BYTES_MAX + BUCKET_BYTES)
  if (isSpreadBound(bound)) return bound
  throw badRequest('a spread keyspace must be split at a bucket (0-9, a-f), optionally followed by a key')
}
