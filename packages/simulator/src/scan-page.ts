import type { Key } from '@cordillera/base'
import type { ScanPlan } from '@cordillera/ranges'

/** What a page of a scan owes, whatever the keys hold: its span, order, no key twice, its limits, and a true word about more. */
type Plan = Pick<ScanPlan, 'start' | 'end' | 'reverse' | 'limit' | 'bytesMax' | 'at'>

interface Page {
  readonly at: number
  readonly entries: readonly { readonly key: Key; readonly value: Uint8Array }[]
  readonly more: boolean
}

/** What is wrong with the page; undefined: nothing. */
export function faultOfPage(plan: Plan, { at, entries, more }: Page): string | undefined {
  if (plan.at !== 0 && at !== plan.at) return `is of another snapshot than ${plan.at}`
  if (at <= 0) return 'is of no snapshot'
  if (entries.length > plan.limit) return `has ${entries.length} entries of at most ${plan.limit}`
  let bytes = 0
  for (const [i, { key, value }] of entries.entries()) {
    if (key < plan.start || (plan.end !== null && key >= plan.end)) return `has ${key}, which is not of its span`
    const before = entries[i - 1]?.key
    const isBehind = before === undefined || (plan.reverse ? key < before : key > before)
    if (!isBehind) return `has ${key} behind ${before}`
    bytes += key.length + value.length
  }
  // A page ends where its limits are, or where the span has nothing more.
  const isFull = entries.length === plan.limit || bytes >= plan.bytesMax
  return more && !isFull ? `says that there is more, with room for it` : undefined
}

/** Whether the page tells of the key, which is in the span: what lies beyond its last entry it says nothing about. */
export function isCovered({ reverse }: Pick<Plan, 'reverse'>, { entries, more }: Page, key: Key): boolean {
  const last = entries.at(-1)?.key
  if (!more) return true
  return last !== undefined && (reverse ? key >= last : key <= last)
}
