import { type Key, keyAfter, type Version } from '@cordillera/base'
import type { ScanPlan, ScanResult, Span } from '@cordillera/ranges'
import { type CountedSpan, SpanSet } from './span-set.js'

/**
 * A span that a transaction has read, and the number of keys in it. This is enough to detect
 * phantoms: the span is unchanged if it has the same number of keys and none is newer than the
 * snapshot.
 */
export type ReadSpan = CountedSpan

/** Repeated and overlapping reads are joined, so that validation does not repeat them. */
export class ReadSet {
  /** Whether each key was found. */
  readonly #keys = new Map<Key, boolean>()
  #scanned = SpanSet.EMPTY
  /** By their bounds. A count does not tell where its keys lie, so it cannot be joined with others. */
  #counts: Map<string, ReadSpan> | undefined
  #counted = SpanSet.EMPTY

  /** Only the spans of counts can overlap others. */
  get spans(): readonly ReadSpan[] {
    const spans: ReadSpan[] = this.#scanned.spans()
    if (this.#counts !== undefined) for (const counted of this.#counts.values()) spans.push(counted)
    for (const [key, isFound] of this.#keys)
      if (!this.#scanned.has(key)) spans.push({ start: key, end: keyAfter(key), keys: Number(isFound) })
    return spans
  }

  has(key: Key): boolean {
    return this.#keys.has(key) || this.#scanned.has(key) || this.#counted.has(key)
  }

  addKey(key: Key, isFound: boolean): void {
    this.#keys.set(key, isFound)
  }

  addCount({ start, end }: Span, keys: number): void {
    this.#counts ??= new Map()
    this.#counts.set(JSON.stringify([start, end]), { start, end, keys })
    this.#counted = this.#counted.with({ start, end })
  }

  /** `entries` are all entries of the span. */
  addSpan(span: Span, entries: readonly { readonly key: Key }[]): void {
    let added = 0
    for (const { key } of entries) if (!this.#scanned.has(key)) added++
    this.#scanned = this.#scanned.with(span, added)
  }
}

/** True if the span has room for only one key. Unlike a comparison with `keyAfter`, it builds no string. */
export function isPoint({ start, end }: Span): boolean {
  return end?.length === start.length + 1 && end.charCodeAt(start.length) === 0 && end.startsWith(start)
}

export interface ValidationReader {
  get(key: Key, at: Version): Promise<{ readonly version: Version } | undefined>
  scan(plan: ScanPlan): Promise<ScanResult>
}

/**
 * True if the spans have the same contents at `at` as at the earlier version `since`. `onChanged`
 * gets the single keys that it finds changed.
 */
export async function isUnchanged(
  spans: readonly ReadSpan[],
  { since, at }: { readonly since: Version; readonly at: Version },
  { get, scan }: ValidationReader,
  onChanged?: (key: Key) => void,
): Promise<boolean> {
  // Concurrent gets share a request, but each scan needs its own.
  const isSameKey = async ({ start, keys }: ReadSpan): Promise<boolean> => {
    const found = await get(start, at)
    const isCurrent = found === undefined ? keys === 0 : keys === 1 && found.version <= since
    if (!isCurrent) onChanged?.(start)
    return isCurrent
  }
  const points = spans.filter(isPoint)
  const others = spans.filter((span) => !isPoint(span))
  if (!(await holdsForAll(points, CONCURRENT_GETS, isSameKey))) return false
  return holdsForAll(others, CONCURRENT_SCANS, (span) => isSame(span, { since, at }, scan))
}

async function holdsForAll(
  spans: readonly ReadSpan[],
  concurrency: number,
  holds: (span: ReadSpan) => Promise<boolean>,
): Promise<boolean> {
  for (let i = 0; i < spans.length; i += concurrency) {
    if ((await Promise.all(spans.slice(i, i + concurrency).map(holds))).includes(false)) return false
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
  let from = start
  for (;;) {
    const { entries, more } = await scan({ ...plan, start: from })
    if (entries.some(({ version }) => version > since)) return false
    found += entries.length
    if (!more || found > keys) return found === keys
    from = keyAfter(entries[entries.length - 1]!.key)
  }
}

/** Gets share requests, which makes them cheap. This stays far below a router's limit on calls. */
const CONCURRENT_GETS = 256
/** Matches the default of `slowRequestsInFlightMax`. More scans of one range would only queue. */
const CONCURRENT_SCANS = 32
/** A page has no values, so it can be long. Its leader still reads it without a long turn. */
const PAGE_ENTRIES = 4_096
/** The size at which a node may end a client's page anyway. */
const PAGE_BYTES = 1 << 20
