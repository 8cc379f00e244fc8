import { type Key, keyAfter } from '@cordillera/base'
import { type Span, spanContains } from './descriptor.js'
import type { ScanBounds, ScanEntry, ScanPage } from './scan.js'
import type { VersionedValue } from './stored-value.js'

/**
 * What a reader sees of keys instead of what is stored there: through their locks, or as he has written them.
 * Undefined: nothing.
 */
export type SeenThrough = ReadonlyMap<Key, VersionedValue | undefined>

/**
 * One page of a span as a reader sees it, put together from pages of what is stored: these, and what is `seen` instead,
 * do not change meanwhile.
 */
export async function scanThrough<Asked extends ScanBounds>(
  scan: (request: Asked) => Promise<ScanPage>,
  request: Asked,
  seen: SeenThrough,
): Promise<ScanPage> {
  const entries: ScanEntry[] = []
  let bytes = 0
  for (let span = request; ; ) {
    const { limit, bytesMax, values } = request
    const left = { limit: Math.max(1, limit - entries.length), bytesMax: Math.max(1, bytesMax - bytes) }
    const page = await scan({ ...span, ...left })
    const last = page.entries[page.entries.length - 1]
    const covered = page.more && last !== undefined ? coveredSpan(span, last.key) : span
    for (const entry of merged(page.entries, seen, covered, request)) {
      const size = entry.key.length + (values ? entry.value.length : 0)
      if (entries.length === limit || (bytes + size > bytesMax && entries.length > 0)) return { entries, more: true }
      bytes += size
      entries.push(values ? entry : { ...entry, value: entry.value.subarray(0, 0) })
    }
    if (!page.more || last === undefined) return { entries, more: false }
    span = request.reverse ? { ...span, end: last.key } : { ...span, start: keyAfter(last.key) }
    const isFull = entries.length >= limit || bytes >= bytesMax
    // What is left may all be hidden.
    if (isFull && !hidesWithin(span, seen)) return { entries, more: true }
  }
}

function hidesWithin(span: Span, seen: SeenThrough): boolean {
  for (const [key, value] of seen) if (value === undefined && spanContains(span, key)) return true
  return false
}

/** What of the span a page that ended with this key has shown. */
function coveredSpan(span: ScanBounds, last: Key): Span {
  return span.reverse ? { start: last, end: span.end } : { start: span.start, end: keyAfter(last) }
}

function merged(entries: readonly ScanEntry[], seen: SeenThrough, covered: Span, { reverse }: ScanBounds): ScanEntry[] {
  const all = entries.filter(({ key }) => !seen.has(key))
  for (const [key, value] of seen) if (value !== undefined && spanContains(covered, key)) all.push({ key, ...value })
  return all.sort((a, b) => (a.key === b.key ? 0 : a.key < b.key !== reverse ? -1 : 1))
}
