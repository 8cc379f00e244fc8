import type { Key, Version } from '@cordillera/base'
import {
  expiryOf,
  type Intent,
  idOf,
  isExpired,
  type Mutation,
  type SeenThrough,
  type Span,
  spanContains,
  type TransactionId,
  type TransactionTable,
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
export class IntentDecisions {
  readonly at: Version
  /** By transaction: the version of its changes, 0 when there are none; `absent`: once so. */
  readonly #known = new Map<string, Version | 'absent'>()

  constructor(at: Version) {
    this.at = at
  }

  /** A lock that this reader may not pass over. Whatever its transaction comes to has a higher version than it. */
  concerns(intent: Intent): boolean {
    return intent.mutation.kind !== 'check' && intent.since < this.at
  }

  /** Of these locks, one a transaction that nothing is known of. */
  unknown(intents: readonly Intent[]): Intent[] {
    const first = new Map<string, Intent>()
    for (const intent of intents) {
      if (intent.version > 0) continue
      const id = idOf(intent.transaction)
      if (!this.#known.has(id)) first.set(id, intent)
    }
    return [...first.values()]
  }

  /** True: what was looked at must be confirmed anew. */
  add(transaction: TransactionId, { state, version }: DecidedReply): boolean {
    this.#known.set(idOf(transaction), state === 'absent' ? 'absent' : state === 'committed' ? version : 0)
    return state === 'absent'
  }

  /** The version of the lock's change; 0: this reader does not see it. */
  versionOf(intent: Intent): Version {
    const version = intent.version > 0 ? intent.version : this.#known.get(idOf(intent.transaction))
    return typeof version === 'number' && version > intent.since && version <= this.at ? version : 0
  }
}

/** The locks at these keys that concern the reader. */
export function intentsAt(dedupTable: TransactionTable, keys: readonly Key[], decisions: IntentDecisions): Intent[] {
  const intents: Intent[] = []
  for (const key of keys)
    for (const intent of dedupTable.intentsOf(key)) if (decisions.concerns(intent)) intents.push(intent)
  return intents
}

/** The locks within the span that concern the reader. */
export function intentsWithin(dedupTable: TransactionTable, span: Span, decisions: IntentDecisions): Intent[] {
  const intents: Intent[] = []
  for (const intent of dedupTable.intents()) {
    if (spanContains(span, intent.mutation.key) && decisions.concerns(intent)) intents.push(intent)
  }
  return intents
}

/** Whether one of these keys is about to change, or may be. */
export function isChanging(dedupTable: TransactionTable, keys: readonly Key[]): boolean {
  return keys.some((key) => dedupTable.intentsOf(key).some(({ mutation }) => mutation.kind !== 'check'))
}

/** All of these locks are decided. Of several changes of a key the latest is seen. */
export function seenThrough(intents: readonly Intent[], decisions: IntentDecisions): SeenThrough {
  const versions = new Map<Key, Version>()
  const seen = new Map<Key, VersionedValue | undefined>()
  for (const intent of intents) {
    const { key } = intent.mutation
    const version = decisions.versionOf(intent)
    if (version <= (versions.get(key) ?? 0)) continue
    versions.set(key, version)
    seen.set(key, writtenBy(intent.mutation, version, decisions.at))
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
