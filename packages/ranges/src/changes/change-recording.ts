import { type ByteReader, type ByteWriter, type Key, NO_BYTES, type Version } from '@cordillera/base'
import { type MvccWrite, TtlRenewalWrite } from '../commands/mvcc-write.js'
import { withExpiry } from '../data/expiry.js'
import type { Span } from '../descriptors/descriptor.js'
import { byStart, clipSpans, type KeySpan, spanAt, subtractSpans } from '../descriptors/span-list.js'
import { type Change, readSpansSince, type SpanSince, writeSpansSince } from './change.js'

/**
 * The spans whose changes a range keeps for watches. It is part of the replicated state, and
 * undefined in a range that nobody watches.
 */
export interface ChangeRecording {
  /** A span list within the range. Each `since` is the version of the step that added the span. */
  readonly spans: readonly SpanSince[]
  /** An applied version. Only intents can still bring changes at or below it. */
  readonly applied: Version
  /** The highest version of a recorded change, or 0. */
  readonly lastChange: Version
}

/** Applies a `record` step. Keys that were recorded before keep their history. */
export function recordSpans(
  before: ChangeRecording | undefined,
  { added, dropped }: { readonly added: readonly KeySpan[]; readonly dropped: readonly KeySpan[] },
  version: Version,
): ChangeRecording | undefined {
  const kept = subtractSpans(before?.spans ?? [], dropped)
  const fresh = subtractSpans(added, kept).map(({ start, end }) => ({ start, end, since: version }))
  return recordingOf([...kept, ...fresh].sort(byStart), version, before?.lastChange ?? 0)
}

export function recordingWithin(whole: ChangeRecording | undefined, half: Span): ChangeRecording | undefined {
  return whole && recordingOf(clipSpans(whole.spans, half), whole.applied, whole.lastChange)
}

/** Writes after a merge need its epoch, so their versions are above those of both halves. */
export function uniteRecordings(
  a: ChangeRecording | undefined,
  b: ChangeRecording | undefined,
): ChangeRecording | undefined {
  if (a === undefined || b === undefined) return a ?? b
  const spans: SpanSince[] = []
  for (const span of [...a.spans, ...b.spans].sort(byStart)) {
    const last = spans.at(-1)
    if (last?.end === span.start && last.since === span.since) spans[spans.length - 1] = { ...last, end: span.end }
    else spans.push(span)
  }
  return { spans, applied: Math.max(a.applied, b.applied), lastChange: Math.max(a.lastChange, b.lastChange) }
}

export function advanceRecording(
  before: ChangeRecording,
  applied: Version,
  changes: readonly Change[],
): ChangeRecording {
  let { lastChange } = before
  for (const { version } of changes) if (version > lastChange) lastChange = version
  return { spans: before.spans, applied: Math.max(before.applied, applied), lastChange }
}

/**
 * The recorded changes among an entry's writes. `cleanups` has the deletions that required their
 * key to be absent, each with whether the key had an expired value before the entry.
 */
export function changesOf(
  { spans }: ChangeRecording,
  writes: Iterable<MvccWrite>,
  cleanups: ReadonlyMap<MvccWrite, boolean> | undefined,
): Change[] {
  const changes: Change[] = []
  const hasValue = cleanups && new Map<Key, boolean>()
  for (const write of writes) {
    const { key, version, isDeletion } = write
    if (spanAt(spans, key) === undefined) continue
    const hadValue = cleanups?.get(write)
    if (hadValue === undefined) {
      const type = isDeletion ? 'del' : write instanceof TtlRenewalWrite ? 'renew' : 'put'
      const change: Change = { type, key, version, value: write.value ?? NO_BYTES }
      changes.push(withExpiry(change, write.expiresAt))
    } else if (hasValue?.get(key) ?? hadValue) changes.push({ type: 'expire', key, version, value: NO_BYTES })
    hasValue?.set(key, !isDeletion)
  }
  return changes
}

export function writeRecording(writer: ByteWriter, { spans, applied, lastChange }: ChangeRecording): void {
  writeSpansSince(writer, spans)
  writer.varint(applied).varint(lastChange)
}

export function readRecording(reader: ByteReader): ChangeRecording | undefined {
  return recordingOf(readSpansSince(reader), reader.varint(), reader.varint())
}

function recordingOf(spans: readonly SpanSince[], applied: Version, lastChange: Version): ChangeRecording | undefined {
  return spans.length === 0 ? undefined : { spans, applied, lastChange }
}
