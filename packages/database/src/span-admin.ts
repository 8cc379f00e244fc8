// The calls that ask about the stored spans or rearrange them, and read or write no entry.
import { type KeySpan, type Keyspace, shortenBound } from '@cordillera/ranges'
import { requireKey } from './encodings/formats.js'
import { type DatabaseHost, levelOf, storedKeyOf } from './level/database-host.js'
import { encodeSpan, type SpanArguments, type SpanOptions, spanOptionsOf } from './level/span-options.js'
import { notInTransaction } from './level-error.js'
import { checkOnlyOptions, OPTIONS } from './options/call-options.js'
import { isEmptySpan, spanOf } from './options/key-span.js'
import type { Call, SpanAdminClient } from './store/database-store.js'
import { afterOpening, untilAborted } from './waiting.js'

export function listKeyspaces(
  host: DatabaseHost,
  options: { readonly signal?: AbortSignal | undefined } | null | undefined,
): Promise<Keyspace[]> {
  checkOnlyOptions('keyspaces()', ['signal'], options)
  return whenOpen(host, options?.signal, async (call) => host.calls.track(host.opened().keyspaces(call)))
}

export function approximateSize<K>(host: DatabaseHost, bounds: SpanArguments<K>): Promise<number> {
  return onDisk(host, 'approximateSize()', bounds, (spans, span, call) =>
    isEmptySpan(span) ? 0 : spans.approximateBytes(span, call),
  )
}

export function compactRange<K>(host: DatabaseHost, bounds: SpanArguments<K>): Promise<void> {
  return onDisk(host, 'compactRange()', bounds, (spans, span, call) =>
    isEmptySpan(span) ? undefined : spans.compact(span, call),
  )
}

export function presplit<K>(
  host: DatabaseHost,
  keys: readonly K[],
  options: SpanOptions<K> | undefined,
): Promise<void> {
  if (!Array.isArray(keys)) throw new TypeError("The first argument 'keys' must be an array")
  keys.forEach(requireKey)
  options = checkOnlyOptions('presplit()', OPTIONS.onDisk, options)
  const storedKeys = keys.map((key) => storedKeyOf(host.db, host.span.start, key, options ?? {}))
  return whenOpen(host, options?.signal, async (call) => storedSpans(host).presplit(storedKeys, call))
}

function onDisk<K, Result>(
  host: DatabaseHost,
  method: string,
  bounds: SpanArguments<K>,
  act: (spans: SpanAdminClient, span: KeySpan, call: Call) => Result | Promise<Result>,
): Promise<Result> {
  const options = spanOptionsOf(method, bounds)
  const { start, end } = spanOf(host.span, encodeSpan(levelOf(host.db, options?.sublevel), bounds, options))
  const span = { start: shortenBound(start), end: shortenBound(end) }
  return whenOpen(host, options?.signal, async (call) => act(storedSpans(host), span, call))
}

function whenOpen<Result>(
  { db }: DatabaseHost,
  signal: AbortSignal | undefined,
  run: (call: Call) => Promise<Result>,
): Promise<Result> {
  return untilAborted(signal, (cancellation) => afterOpening(db, () => run({ cancellation })))
}

function storedSpans(host: DatabaseHost): SpanAdminClient {
  const { spans } = host.opened()
  if (spans === undefined) throw notInTransaction()
  return spans
}
