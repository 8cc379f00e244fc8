import { Buffer } from 'node:buffer'
import { keyAfter, NO_BYTES } from '@cordillera/base'
import type { KeySpan, ScanEntry } from '@cordillera/ranges'
import type { CountBytes } from '../call.js'
import { pagesOf, type SnapshotReader } from '../etcd-backend.js'
import { type KeyValue, type RangeRequest, type RangeResponse, SortOrder, SortTarget } from '../messages.js'
import { spanOf, toKeyValue } from '../rows.js'
import { bytesOf } from './call-memory.js'

export interface RangeSource {
  readonly reader: SnapshotReader
  /** Counts the keys that `reader` sees in the rest of a list. */
  count(span: KeySpan, reverse: boolean): Promise<number>
}

/** Takes the entries of a list in key order, so the response has none. The next read waits. */
export type OnPage = (kvs: KeyValue[]) => Promise<void>

/** Answers a valid `Range` from a source that is at the requested revision. */
export async function readRange(
  request: RangeRequest,
  { reader, count }: RangeSource,
  countBytes: CountBytes,
  revision: number,
  onPage?: OnPage,
): Promise<RangeResponse> {
  const span = spanOf(request)
  const builder = new RangeResponseBuilder(request, countBytes)
  if (request.rangeEnd.length === 0) {
    const found = await reader.get(span.start)
    if (found && !request.countOnly) builder.add([{ key: span.start, version: found.version, value: found.value }])
    return builder.respond(revision, found ? 1 : 0)
  }
  if (request.countOnly) return builder.respond(revision, await count(span, false))
  const reverse = request.sortTarget === SortTarget.KEY && request.sortOrder === SortOrder.DESCEND
  let scanned = 0
  for await (const entries of pagesOf(reader, span, { reverse, limit: builder.entriesNeeded })) {
    builder.add(entries)
    if (onPage) await builder.handOver(onPage)
    scanned += entries.length
    if (!builder.isComplete) continue
    const { key } = entries.at(-1)!
    const rest = reverse ? { start: span.start, end: key } : { start: keyAfter(key), end: span.end }
    return builder.respond(revision, scanned + (await count(rest, reverse)))
  }
  return builder.respond(revision, scanned)
}

const ASCENDING: Readonly<Record<number, (a: KeyValue, b: KeyValue) => number>> = {
  [SortTarget.VERSION]: (a, b) => a.version - b.version,
  [SortTarget.CREATE]: (a, b) => a.createRevision - b.createRevision,
  [SortTarget.MOD]: (a, b) => a.modRevision - b.modRevision,
  [SortTarget.VALUE]: (a, b) => Buffer.compare(a.value, b.value),
}

/** Filters, sorts and limits the entries of a scan. It holds at most twice the limit, and a page. */
class RangeResponseBuilder {
  readonly #request: RangeRequest
  readonly #countBytes: CountBytes
  readonly #limit: number
  /** True if the answer may be other entries than the first ones of the scan. */
  readonly #isSparse: boolean
  readonly #kvs: KeyValue[] = []
  #matches = 0
  #taken = 0

  constructor(request: RangeRequest, countBytes: CountBytes) {
    this.#request = request
    this.#countBytes = countBytes
    this.#limit = request.limit > 0 ? request.limit : Number.POSITIVE_INFINITY
    const filter =
      request.minModRevision || request.maxModRevision || request.minCreateRevision || request.maxCreateRevision
    this.#isSparse = filter !== 0 || request.sortTarget !== SortTarget.KEY
  }

  /** The entry after the limit decides `more`. */
  get entriesNeeded(): number {
    return this.#isSparse ? Number.POSITIVE_INFINITY : this.#limit + 1
  }

  /** True if further entries could only change the count. */
  get isComplete(): boolean {
    return this.#request.sortTarget === SortTarget.KEY && this.#matches > this.#limit
  }

  add(entries: readonly ScanEntry[]): void {
    const request = this.#request
    let kvs = entries.map((entry) => toKeyValue(entry.key, entry)).filter((kv) => passesFilters(kv, request))
    if (request.keysOnly && request.sortTarget !== SortTarget.VALUE) kvs = kvs.map(withoutValue)
    // A view would keep its whole page in memory.
    else if (this.#isSparse) kvs = kvs.map((kv) => ({ ...kv, value: new Uint8Array(kv.value) }))
    this.#countBytes(bytesOf(kvs))
    this.#matches += kvs.length
    if (this.#kvs.push(...kvs) > 2 * this.#limit) this.#trim()
  }

  async handOver(onPage: OnPage): Promise<void> {
    const kvs = this.#kvs.splice(0).slice(0, this.#limit - this.#taken)
    this.#taken += kvs.length
    if (kvs.length > 0) await onPage(kvs)
  }

  respond(revision: number, count: number): RangeResponse {
    this.#trim()
    const kvs = this.#request.keysOnly ? this.#kvs.map(withoutValue) : this.#kvs
    return { header: { revision }, kvs, more: this.#matches > this.#limit, count }
  }

  /** The sort is stable, so ties stay in key order. */
  #trim(): void {
    const { sortOrder, sortTarget } = this.#request
    const ascending = ASCENDING[sortTarget]
    if (ascending) this.#kvs.sort(sortOrder === SortOrder.DESCEND ? (a, b) => ascending(b, a) : ascending)
    if (this.#kvs.length > this.#limit) this.#countBytes(-bytesOf(this.#kvs.splice(this.#limit)))
  }
}

function passesFilters({ modRevision, createRevision }: KeyValue, request: RangeRequest): boolean {
  return (
    modRevision >= request.minModRevision &&
    createRevision >= request.minCreateRevision &&
    (request.maxModRevision === 0 || modRevision <= request.maxModRevision) &&
    (request.maxCreateRevision === 0 || createRevision <= request.maxCreateRevision)
  )
}

function withoutValue(kv: KeyValue): KeyValue {
  return kv.value === NO_BYTES ? kv : { ...kv, value: NO_BYTES }
}
