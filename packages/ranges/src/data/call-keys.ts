import type { Key } from '@cordillera/base'
import type { Span } from '../descriptors/descriptor.js'

/** Every key that a call uses, and every span that it scans. The router admits a call by them. */
export type CallKeys = Key | readonly (Key | { readonly key: Key } | Span)[]
/**
 * A `read` gets the latest value, and a `snapshot` call reads at one version. A `renewal` keeps a
 * lease, a lock or an entry with a TTL alive.
 */
export type CallKind = 'write' | 'read' | 'snapshot' | 'stale' | 'renewal'

export function firstKeyOf(item: CallKeys[number]): Key {
  return typeof item === 'string' ? item : 'key' in item ? item.key : item.start
}
