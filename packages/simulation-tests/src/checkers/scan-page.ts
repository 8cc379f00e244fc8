import type { Key } from '@cordillera/base'
import type { ScanPlan } from '@cordillera/ranges'

type Plan = Pick<ScanPlan, 'start' | 'end' | 'reverse' | 'limit' | 'bytesMax' | 'at'>

interface Page {
  readonly at: number
  readonly entries: readonly { readonly key: Key; readonly value: Uint8Array }[]
  readonly more: boolean
}

/** Checks a page's snapshot, span, order and limits. Returns the first violation, if any. */
export function checkPage(plan: Plan, { at, entries, more }: Page): string | undefined {
  if (plan.at !== 0 && at !== plan.at) return `is not at the requested snapshot ${plan.at}`
  if (at <= 0) return 'has no snapshot'
  if (entries.length > plan.limit) return `has ${entries.length} entries, but the limit is ${plan.limit}`
  let bytes = 0
  for (const [i, { key, value }] of entries.entries()) {
    if (key < plan.start || (plan.end !== null && key >= plan.end)) return `has ${key}, which is outside its span`
    const before = entries[i - 1]?.key
    const isInOrder = before === undefined || (plan.reverse ? key < before : key > before)
    if (!isInOrder) return `has ${key} after ${before}`
    bytes += key.length + value.length
  }
  const isFull = entries.length === plan.limit || bytes >= plan.bytesMax
  return more && !isFull ? 'reports more entries but is not full' : undefined
}

/** True if the scan got as far as `key`, which must be in the scanned span. */
export function isCovered({ reverse }: Pick<Plan, 'reverse'>, { entries, more }: Page, key: Key): boolean {
  const last = entries.at(-1)?.key
  if (!more) return true
  return last !== undefined && (reverse ? key >= last : key <= last)
}
