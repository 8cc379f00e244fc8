import type { Key, Version } from '@cordillera/base'
import type { KeySpan, TransactionTable } from '@cordillera/ranges'

interface Locked {
  first: Key
  last: Key
  readonly since: Version
}

/**
 * Beyond this many intents, those of one step count as a lock on all keys between them. That keeps
 * the list short during a large batch, at the cost of holding back more watches.
 */
const EXACT_INTENTS_MAX = 1_024

/** Thousands of spans may ask about the half a million intents of a large batch. */
const summaries = new WeakMap<TransactionTable, { readonly changes: number; readonly locked: readonly Locked[] }>()

/**
 * A version at or below which no intent in the span can commit, or Infinity. It never looks at a
 * transaction's record, so it cannot mistake a record that is gone for an abort.
 */
export function oldestIntent(table: TransactionTable, { start, end }: KeySpan): Version {
  let oldest = Number.POSITIVE_INFINITY
  if (!table.hasIntents) return oldest
  const { changes } = table
  if (summaries.get(table)?.changes !== changes) summaries.set(table, { changes, locked: summarize(table) })
  for (const { first, last, since } of summaries.get(table)!.locked) {
    if (since < oldest && first < end && last >= start) oldest = since
  }
  return oldest
}

function summarize(table: TransactionTable): Locked[] {
  const locked: Locked[] = []
  table.forEachIntent(({ mutation: { kind, key }, since }) => {
    if (kind === 'check') return
    const previous = locked[locked.length - 1]
    if (locked.length < EXACT_INTENTS_MAX || previous?.since !== since) locked.push({ first: key, last: key, since })
    else if (key < previous.first) previous.first = key
    else if (key > previous.last) previous.last = key
  })
  return locked
}
