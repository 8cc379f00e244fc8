import { type Key, keyAfter, type Version } from '@cordillera/base'
import type { ScanPlan, ScanResult } from '@cordillera/ranges'

/**
 * What a transaction has read of its snapshot: spans, and how many keys each of them held. A key by itself is a span of
 * one.
 *
 * That is enough to find out whether anything has changed since, keys that have come or gone included: what a span
 * holds later is the same if none of its keys has a version above the snapshot, and there are as many.
 */
export interface ReadSpan {
  readonly start: Key
  /** Exclusive; null is infinity. */
  readonly end: Key | null
  readonly keys: number
}

export class ReadSet {
  readonly #spans: ReadSpan[] = []

  get spans(): readonly ReadSpan[] {
    return this.#spans
  }

  /** Spans that follow each other, as the pages of an iterator do, become one. */
  add(span: ReadSpan): void {
    const last = this.#spans[this.#spans.length - 1]
    const isBehind = last !== undefined && last.end === span.start
    const isBefore = last !== undefined && span.end === last.start
    if (isBehind || isBefore) {
      const [first, second] = isBehind ? [last, span] : [span, last]
      this.#spans[this.#spans.length - 1] = { start: first.start, end: second.end, keys: first.keys + second.keys }
    } else this.#spans.push(span)
  }
}

/** The keys, each once, when nothing but single keys was read, and not many. */
export function tryReadKeys(spans: readonly ReadSpan[], most: number): Key[] | undefined {
  if (spans.some(({ start, end }) => end !== keyAfter(start))) return undefined
  const keys = new Set(spans.map(({ start }) => start))
  return keys.size > most ? undefined : [...keys]
}

/** Whether the spans hold at `at` what they held at `since`, which is earlier. */
export async function isUnchanged(
  spans: readonly ReadSpan[],
  { since, at }: { readonly since: Version; readonly at: Version },
  scan: (plan: ScanPlan) => Promise<ScanResult>,
): Promise<boolean> {
  for (let i = 0; i < spans.length; i += AT_ONCE) {
    const same = await Promise.all(spans.slice(i, i + AT_ONCE).map((span) => isSame(span, { since, at }, scan)))
    if (same.includes(false)) return false
  }
  return true
}

async function isSame(
  { start, end, keys }: ReadSpan,
  { since, at }: { readonly since: Version; readonly at: Version },
  scan: (plan: ScanPlan) => Promise<ScanResult>,
): Promise<boolean> {
  const plan = { end, reverse: false, limit: PAGE_ENTRIES, bytesMax: PAGE_BYTES, values: false, at }
  let found = 0
  for (let from = start; ; ) {
    const { entries, more } = await scan({ ...plan, start: from })
    if (entries.some(({ version }) => version > since)) return false
    found += entries.length
    if (!more || found > keys) return found === keys
    from = keyAfter(entries[entries.length - 1]!.key)
  }
}

const AT_ONCE = 32
const PAGE_ENTRIES = 4_096
const PAGE_BYTES = 1 << 20
