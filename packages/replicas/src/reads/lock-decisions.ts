import type { Key, Version } from '@cordillera/base'
import {
  expiryOf,
  idOf,
  isExpired,
  type Lock,
  type Mutation,
  type SeenThrough,
  type Span,
  spanContains,
  type TransactionId,
  type TransactionMemory,
  type VersionedValue,
} from '@cordillera/ranges'
import type { DecidedReply } from '@cordillera/rpc'

/**
 * What the locks in a read's way mean to it.
 *
 * A reader at a timestamp sees a lock's change if its transaction has committed at or below that; a reader of the newest decides as of a
 * fresh one. Whether it has, its record says, unless the lock itself does. Of a transaction without a record, either nothing is committed, or all
 * of its locks were resolved before the record went: so who is told `absent` looks once more, *having confirmed anew* that what
 * it looks at is up to date; a lock that is there still belongs to a transaction that has not committed.
 */
export class LockDecisions {
  readonly at: Version
  /** By transaction: the version of its changes, 0 when there are none; `absent`: once so. */
  readonly #known = new Map<string, Version | 'absent'>()

  constructor(at: Version) {
    this.at = at
  }

  /** A lock that this reader may not pass over. Whatever its transaction comes to has a higher version than it. */
  concerns(lock: Lock): boolean {
    return lock.mutation.kind !== 'check' && lock.since < this.at
  }

  /** Of these locks, one a transaction that nothing is known of. */
  unknown(locks: readonly Lock[]): Lock[] {
    const first = new Map<string, Lock>()
    for (const lock of locks) {
      if (lock.version > 0) continue
      const id = idOf(lock.transaction)
      if (!this.#known.has(id)) first.set(id, lock)
    }
    return [...first.values()]
  }

  /** True: what was looked at must be confirmed anew. */
  add(transaction: TransactionId, { state, version }: DecidedReply): boolean {
    this.#known.set(idOf(transaction), state === 'absent' ? 'absent' : state === 'committed' ? version : 0)
    return state === 'absent'
  }

  /** The version of the lock's change; 0: this reader does not see it. */
  versionOf(lock: Lock): Version {
    const version = lock.version > 0 ? lock.version : this.#known.get(idOf(lock.transaction))
    return typeof version === 'number' && version > lock.since && version <= this.at ? version : 0
  }
}

/** The locks at these keys that concern the reader. */
export function locksAt(memory: TransactionMemory, keys: readonly Key[], decisions: LockDecisions): Lock[] {
  const locks: Lock[] = []
  for (const key of keys) for (const lock of memory.locksOf(key)) if (decisions.concerns(lock)) locks.push(lock)
  return locks
}

/** The locks within the span that concern the reader. */
export function locksWithin(memory: TransactionMemory, span: Span, decisions: LockDecisions): Lock[] {
  const locks: Lock[] = []
  for (const lock of memory.locks()) {
    if (spanContains(span, lock.mutation.key) && decisions.concerns(lock)) locks.push(lock)
  }
  return locks
}

/** Whether one of these keys is about to change, or may be. */
export function isChanging(memory: TransactionMemory, keys: readonly Key[]): boolean {
  return keys.some((key) => memory.locksOf(key).some(({ mutation }) => mutation.kind !== 'check'))
}

/** All of these locks are decided. Of several changes of a key the latest is seen. */
export function seenThrough(locks: readonly Lock[], decisions: LockDecisions): SeenThrough {
  const versions = new Map<Key, Version>()
  const seen = new Map<Key, VersionedValue | undefined>()
  for (const lock of locks) {
    const { key } = lock.mutation
    const version = decisions.versionOf(lock)
    if (version <= (versions.get(key) ?? 0)) continue
    versions.set(key, version)
    seen.set(key, writtenBy(lock.mutation, version, decisions.at))
  }
  return seen
}

function writtenBy(mutation: Mutation, version: Version, at: Version): VersionedValue | undefined {
  if (mutation.kind !== 'put') return undefined
  const { value, guard } = mutation
  if (guard?.ttlMs === undefined) return { version, value }
  const written = { version, value, expiresAt: expiryOf(version, guard.ttlMs) }
  return isExpired(written, at) ? undefined : written
}
