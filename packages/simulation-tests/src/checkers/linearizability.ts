import { LinearizabilitySearch } from './linearizability-search.js'
import type { Operation } from './operation.js'

export type Verdict = { readonly ok: true } | { readonly ok: false; readonly key: string; readonly detail: string }

/**
 * Checks linearizability (Herlihy and Wing, 1990): each operation could have taken effect
 * atomically between its invocation and its return. Every key is a separate, initially empty
 * register.
 *
 * The check is exact. Its cost is exponential only in the number of concurrent writes of equal
 * values to one key.
 */
export function checkLinearizable(history: readonly Operation[]): Verdict {
  const byKey = new Map<string, Operation[]>()
  for (const operation of history) byKey.getOrInsertComputed(operation.key, () => []).push(operation)
  for (const [key, operations] of byKey) {
    const detail = new LinearizabilitySearch(operations).run()
    if (detail !== undefined) return { ok: false, key, detail }
  }
  return { ok: true }
}
