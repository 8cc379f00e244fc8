import { type Key, keyAfter } from '@cordillera/base'
import { type Span, spanContains } from '../descriptors/descriptor.js'
import type { ScanBounds, ScanEntry, ScanPage } from './scan.js'
import type { VersionedValue } from './stored-value.js'

/** The committed intents that affect a page. Undefined hides the stored value. */
export type ScanOverrides = ReadonlyMap<Key, VersionedValue | undefined>

/** Reads one page of stored data with `overrides` applied. Neither may change during the call. */
export async function scanThrough<Bounds extends ScanBounds>(
  scan: (request: Bounds) => Promise<ScanPage>,
  request: Bounds,
  overrides: ScanOverrides,
): Promise<ScanPage> {
  const entries: ScanEntry[] = []
  let bytes = 0
  let span = request
  for (;;) {
    const { limit, bytesMax, values } = request
    const left = { limit: Math.max(1, limit - entries.length), bytesMax: Math.max(1, bytesMax - bytes) }
    const page = await scan({ ...span, ...left })
    const last = page.entries[page.entries.length - 1]
    const covered = page.more && last !== undefined ? coveredSpan(span, last.key) : span
    for (const entry of merged(page.entries, overrides, covered, request)) {
      const size = entry.key.length + (values ? (entry.text ?? entry.value).length : 0)
      if (entries.length === limit || (bytes + size > bytesMax && entries.length > 0)) return { entries, more: true }
      bytes += size
      entries.push(values ? entry : { ...entry, value: entry.value.subarray(0, 0) })
    }
    if (!page.more || last === undefined) return { entries, more: false }
    span = request.reverse ? { ...span, end: last.key } : { ...span, start: keyAfter(last.key) }
    const isFull = entries.length >= limit || bytes >= bytesMax
    // If `overrides` hide keys in the rest of the span, read on to find out whether any remain.
    if (isFull && !hidesWithin(span, overrides)) return { entries, more: true }
  }
}

function hidesWithin(span: Span, overrides: ScanOverrides): boolean {
  for (const [key, value] of overrides) if (value === undefined && spanContains(span, key)) return true
  return false
}

function coveredSpan(span: ScanBounds, last: Key): Span {
  return span.reverse ? { start: last, end: span.end } : { start: span.start, end: keyAfter(last) }
}

function merged(
  entries: readonly ScanEntry[],
  overrides: ScanOverrides,
  covered: Span,
  { reverse }: ScanBounds,
): ScanEntry[] {
  const all = entries.filter(({ key }) => !overrides.has(key))
  for (const [key, value] of overrides)
    if (value !== undefined && spanContains(covered, key)) all.push({ key, ...value })
  return all.sort((a, b) => (a.key === b.key ? 0 : a.key < b.key !== reverse ? -1 : 1))
}
