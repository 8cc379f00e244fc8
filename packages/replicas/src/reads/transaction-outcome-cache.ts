import type { Key, Version } from '@cordillera/base'
import {
  expiryOfPut,
  formatTransactionId,
  type Intent,
  isExpired,
  isSameTransaction,
  isShared,
  type Mutation,
  putOfSum,
  type ScanOverrides,
  type ScanPlan,
  type Span,
  type TransactionId,
  type TransactionTable,
  type VersionedValue,
} from '@cordillera/ranges'
import type { DecidedReply } from '@cordillera/rpc'

/**
 * The outcomes of the transactions whose intents a read has met.
 *
 * A read sees an intent's value if its transaction committed at or below the read's timestamp.
 * Unless the intent carries its commit version, the reader asks the transaction's record.
 *
 * An absent record is ambiguous. Either the transaction has not committed, or all its intents were
 * resolved and the record was deleted. So the reader confirms again that its replica is up to date.
 * If the intent is still there, the transaction has not committed.
 */
export class TransactionOutcomeCache {
  readonly at: Version
  /** The commit version of each transaction, or 0 if it has not committed. */
  readonly #known = new Map<string, Version>()

  /** Consecutive intents mostly share their transaction, and building its id is slow. */
  #last: { readonly transaction: TransactionId; readonly id: string } | undefined

  constructor(at: Version) {
    this.at = at
  }

  /** Whether the intent can affect this read. A transaction always commits above `since`. */
  concerns(intent: Intent): boolean {
    return intent.mutation.kind !== 'check' && intent.since < this.at
  }

  /** Returns one intent for each transaction whose outcome is still unknown. */
  unknown(intents: readonly Intent[]): Intent[] {
    const first = new Map<string, Intent>()
    for (const intent of intents) {
      if (intent.version > 0) continue
      const id = this.#formatTransactionId(intent)
      if (!this.#known.has(id)) first.set(id, intent)
    }
    return [...first.values()]
  }

  /** Returns true if the read must be confirmed again. */
  add(transaction: TransactionId, { state, version }: DecidedReply): boolean {
    this.#known.set(formatTransactionId(transaction), state === 'committed' ? version : 0)
    return state === 'absent'
  }

  /** Returns the intent's commit version, or 0 if this read does not see it. */
  versionOf(intent: Intent): Version {
    const version = intent.version > 0 ? intent.version : this.#known.get(this.#formatTransactionId(intent))
    return version !== undefined && version > intent.since && version <= this.at ? version : 0
  }

  #formatTransactionId({ transaction }: Intent): string {
    if (this.#last === undefined || !isSameTransaction(this.#last.transaction, transaction)) {
      this.#last = { transaction, id: formatTransactionId(transaction) }
    }
    return this.#last.id
  }
}

export function intentsAt(table: TransactionTable, keys: readonly Key[], outcomes: TransactionOutcomeCache): Intent[] {
  const intents: Intent[] = []
  for (const key of keys) for (const intent of table.intentsOf(key)) if (outcomes.concerns(intent)) intents.push(intent)
  return intents
}

export function intentsWithin(table: TransactionTable, span: Span, outcomes: TransactionOutcomeCache): Intent[] {
  const intents: Intent[] = []
  table.forEachIntentWithin(span, (intent) => {
    if (outcomes.concerns(intent)) intents.push(intent)
  })
  return intents
}

/**
 * Drops the decided intents that cannot affect a page, because more than `limit` visible values
 * come before them. Otherwise every page would have to sort all intents of a large batch.
 */
export function intentsOfPage(
  table: TransactionTable,
  intents: readonly Intent[],
  { limit, reverse }: Pick<ScanPlan, 'limit' | 'reverse'>,
  outcomes: TransactionOutcomeCache,
): Intent[] {
  const visible = intents.filter((intent) => outcomes.versionOf(intent) > 0)
  // Most batches are sorted, so this order finds the bound early.
  if (reverse) visible.reverse()
  let nearest: Key[] = []
  let bound: Key | undefined
  const isBeyond = (key: Key): boolean => bound !== undefined && (reverse ? key < bound : key > bound)
  for (const { mutation } of visible) {
    const { kind, key, guard } = mutation
    const expires = (guard?.ttlMs ?? guard?.expiresAt) !== undefined
    if (isBeyond(key) || kind !== 'put' || expires || table.intentsOf(key).length > 1) continue
    if (nearest.push(key) <= 2 * limit) continue
    nearest = (reverse ? nearest.sort().reverse() : nearest.sort()).slice(0, limit + 1)
    bound = nearest[limit]
  }
  return visible.filter(({ mutation }) => !isBeyond(mutation.key))
}

export function isChanging(table: TransactionTable, keys: readonly Key[]): boolean {
  return keys.some((key) => table.intentsOf(key).some(({ mutation }) => mutation.kind !== 'check'))
}

/**
 * The latest visible value of each key. Every intent must be decided. Expiry is judged at `at`. A
 * get passes 0, because it may miss a write that replaced the value before it expired.
 */
export function seenThrough(intents: readonly Intent[], outcomes: TransactionOutcomeCache, at: Version): ScanOverrides {
  const versions = new Map<Key, Version>()
  const seen = new Map<Key, VersionedValue | undefined>()
  // A read may name a key twice, but each addition counts once.
  let added: Set<Intent> | undefined
  let sums: Map<Key, number> | undefined
  for (const intent of intents) {
    const { mutation } = intent
    const { key } = mutation
    const version = outcomes.versionOf(intent)
    const latest = versions.get(key) ?? 0
    if (version > latest) versions.set(key, version)
    if (!isShared(mutation)) {
      if (version > latest) seen.set(key, writtenBy(mutation, version, at))
    } else if (version > 0 && !added?.has(intent)) {
      added = (added ?? new Set<Intent>()).add(intent)
      sums ??= new Map()
      const sum = (sums.get(key) ?? mutation.base) + mutation.by
      sums.set(key, sum)
      seen.set(key, writtenBy(putOfSum(mutation, sum), Math.max(version, latest), at))
    }
  }
  return seen
}

function writtenBy(mutation: Mutation, version: Version, at: Version): VersionedValue | undefined {
  if (mutation.kind !== 'put') return undefined
  const { value, guard } = mutation
  const expiresAt = expiryOfPut(version, guard?.ttlMs, guard?.expiresAt)
  if (expiresAt === undefined) return { version, value }
  const written = { version, value, expiresAt }
  return isExpired(written, at) ? undefined : written
}
