import { type Key, keyToBytes } from '@cordillera/base'
import murmurhash from 'murmurhash'
import { keyspacePrefix } from './keyspace.js'

/**
 * A hashed keyspace prefixes each key with a bucket, one hex digit, so that
 * ascending keys do not all go to the last range. Scans merge the buckets. The hash and the number
 * of buckets must never change, or stored keys could no longer be found.
 */
export const HASHED_BUCKETS = 16

export const BUCKET_BYTES = 1

export function bucketOf(key: Key): Key {
  return (murmurhash.v3(keyToBytes(key), 0) % HASHED_BUCKETS).toString(HASHED_BUCKETS)
}

/** The stored form of a user's key in the hashed keyspace with this prefix. */
export function hashedKey(prefix: Key, key: Key): Key {
  return prefix + bucketOf(key) + key
}

export function bucketPrefixes(name: string): Key[] {
  const prefix = keyspacePrefix(name, true)
  return Array.from({ length: HASHED_BUCKETS }, (_, bucket) => prefix + bucket.toString(HASHED_BUCKETS))
}
