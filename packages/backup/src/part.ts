import { type CordilleraError, type Key, notFound, type PrefixMatch, prefixEnd, showKey } from '@cordillera/base'
import type { KeySpan } from '@cordillera/ranges'
import { bucketPrefixes, ETCD_KEYSPACE, ETCD_META_SPAN, keyspacePrefix, LOCKS_KEYSPACE } from '@cordillera/ranges'

/** The keys with a prefix in the plain and the hashed keyspace of a name. Null is everything. */
export type KeyspacePart = ({ readonly keyspace: string; readonly prefix: Key } & PrefixMatch) | null

/** Names of keyspaces are ASCII, and system keys begin with `\x00`. */
const USER_KEYS: KeySpan = { start: '\x01', end: '\xff' }

/** The plain and the hashed keyspace of a name are adjacent. */
function spanOfKeyspace(name: string): KeySpan {
  return { start: keyspacePrefix(name), end: prefixEnd(keyspacePrefix(name, true))! }
}

/** The stored keys of a part, in order. */
export function spansOf(part: KeyspacePart): KeySpan[] {
  if (part === null) {
    // A restored lock would belong to a process that no longer holds it.
    const { start, end } = spanOfKeyspace(LOCKS_KEYSPACE)
    return [
      { start: USER_KEYS.start, end: start },
      { start: end, end: USER_KEYS.end },
    ]
  }
  const { keyspace, prefix } = part
  // The keys of the etcd API come with their leases.
  if (prefix === '' && keyspace === ETCD_KEYSPACE) return [spanOfKeyspace(keyspace), ETCD_META_SPAN]
  if (prefix === '') return [spanOfKeyspace(keyspace)]
  const starts = [keyspacePrefix(keyspace), ...bucketPrefixes(keyspace)].map((start) => start + prefix)
  return starts.map((start) => ({ start, end: prefixEnd(start, part)! }))
}

export function isWithin(spans: readonly KeySpan[], key: Key): boolean {
  for (const { start, end } of spans) if (key >= start && key < end) return true
  return false
}

export function covers(outer: KeyspacePart, inner: KeyspacePart): boolean {
  if (outer === null) return true
  if (inner?.keyspace !== outer.keyspace || !inner.prefix.startsWith(outer.prefix)) return false
  const endOf = (part: NonNullable<KeyspacePart>): Key => prefixEnd(keyspacePrefix(part.keyspace) + part.prefix, part)!
  return endOf(inner) <= endOf(outer)
}

export function isSamePart(a: KeyspacePart, b: KeyspacePart): boolean {
  return covers(a, b) && covers(b, a)
}

/** Cuts a span at those of the sorted keys that lie inside it. */
export function cutAt({ start, end }: KeySpan, keys: readonly Key[]): KeySpan[] {
  const starts = [start, ...new Set(keys.filter((key) => key > start && key < end))]
  return starts.map((from, i) => ({ start: from, end: starts[i + 1] ?? end }))
}

export function describePart(part: KeyspacePart): string {
  if (part === null) return 'everything'
  if (part.prefix === '') return `keyspace ${part.keyspace}`
  return `keyspace ${part.keyspace}, prefix "${showKey(part.prefix)}"${part.wholeParts ? ' (whole parts)' : ''}`
}

export function emptyPart(holder: string, part: KeyspacePart, remedy = 'check the spelling'): CordilleraError {
  return notFound(`${holder} has no entries in ${describePart(part)}; ${remedy}`)
}
