import { countWhile, type Key, type PrefixMatch, prefixEnd } from '@cordillera/base'
import { bucketPrefixes } from '../data/hashed-keyspace.js'
import { keyspacePrefix, locksPrefix, SYSTEM_SPAN } from '../data/keyspace.js'
import type { Span } from '../descriptors/descriptor.js'
import { joinSpans, type KeySpan } from '../descriptors/span-list.js'

/** `write` includes `read`. */
export type Access = 'read' | 'write'

/**
 * Covers the keys with a prefix, in both the plain and the hashed keyspace of that name. It also
 * covers the keyspace's locks whose names have the prefix.
 */
export interface Grant extends PrefixMatch {
  readonly access: Access
  readonly keyspace: string
  readonly prefix: Key
}

/** The access that an operation needs to a span of stored keys. */
export interface SpanAccess extends Span {
  readonly access: Access
}

/** Sorts after every key, because the characters of a key are bytes. */
const NO_END = '\u0100'
const USER_KEYS: readonly KeySpan[] = [{ start: SYSTEM_SPAN.end, end: NO_END }]

/** Decides every access to a key. No grant covers the system range. */
export class AccessGrants {
  readonly list: readonly Grant[] | 'all'
  /** Sorted, with a gap between any two. */
  readonly #spans: Readonly<Record<Access, readonly KeySpan[]>>

  constructor(grants: readonly Grant[] | 'all') {
    this.list = grants
    this.#spans =
      grants === 'all'
        ? { read: USER_KEYS, write: USER_KEYS }
        : { read: spansOf(grants), write: spansOf(grants.filter(({ access }) => access === 'write')) }
  }

  /** The readable spans, in order. */
  get readable(): Span[] {
    return this.#spans.read.map(({ start, end }) => ({ start, end: end === NO_END ? null : end }))
  }

  get canWrite(): boolean {
    return this.#spans.write.length > 0
  }

  /** True if every stored key in `[start, end)` is granted. A reversed span never is. */
  allows(access: Access, start: Key, end: Key | null): boolean {
    if (end !== null && end <= start) return end === start
    const granted = this.spanAround(access, start)
    return granted !== undefined && (end ?? NO_END) <= granted.end
  }

  /** True if these grants allow everything that this one does. */
  includes(grant: Grant): boolean {
    return spansOf([grant]).every(({ start, end }) => this.allows(grant.access, start, end))
  }

  /** True if at least one key of the span is granted. */
  allowsSome(access: Access, { start, end }: KeySpan): boolean {
    const spans = this.#spans[access]
    const next = spans[countWhile(spans, (span) => span.end <= start)]
    return next !== undefined && next.start < end
  }

  /** The widest granted span that contains the key. */
  spanAround(access: Access, key: Key): KeySpan | undefined {
    const spans = this.#spans[access]
    const granted = spans[countWhile(spans, (span) => span.start <= key) - 1]
    return granted !== undefined && key < granted.end ? granted : undefined
  }
}

function spansOf(grants: readonly Grant[]): KeySpan[] {
  return joinSpans(
    grants.flatMap((grant) => storedPrefixes(grant).map((start) => ({ start, end: prefixEnd(start, grant)! }))),
  )
}

function storedPrefixes({ keyspace, prefix }: Grant): Key[] {
  const hashed = prefix === '' ? [keyspacePrefix(keyspace, true)] : bucketPrefixes(keyspace)
  // A zero byte ends the name of a lock, so such a prefix would match a shorter name.
  const locks = prefix.includes('\x00') ? [] : [locksPrefix(keyspace)]
  return [keyspacePrefix(keyspace), ...hashed, ...locks].map((start) => start + prefix)
}
