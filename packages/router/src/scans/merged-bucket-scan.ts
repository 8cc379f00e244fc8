import { type CordilleraError, type Key, prefixEnd } from '@cordillera/base'
import type { ScanEntry, ScanPlan, ScanResult, Span } from '@cordillera/ranges'
import { MultiRangeScan, type ScanDeps } from './multi-range-scan.js'

/** `start` and `end` are relative to each prefix. */
export interface MergedBucketScanPlan extends ScanPlan {
  /** At least one. They must be distinct, equally long, and not all `0xff`. */
  readonly prefixes: readonly Key[]
}

/**
 * Scans a hash-partitioned keyspace: reads the same span in every bucket at one snapshot, and
 * merges the entries by key without the prefix. `limit`, `bytesMax` and `more` are exact.
 *
 * Buckets are read in parallel. The first chunk suffices for an even spread and each later one
 * doubles, so the number of rounds is logarithmic in the skew. Besides the result, the scan holds
 * at most 1.5 times `bytesMax` plus one entry per bucket. Even after an error, it ends only when the
 * scans of all buckets have.
 */
export class MergedBucketScan {
  readonly #options: ScanDeps<MergedBucketScanPlan>
  readonly #buckets: HashBucketCursor[]
  readonly #prefixBytes: number
  readonly #chunkBytesMax: number
  readonly #entries: ScanEntry[] = []
  #bytes = 0
  #inFlight = 0
  #error: CordilleraError | undefined

  constructor(options: ScanDeps<MergedBucketScanPlan>) {
    const { prefixes, start, end, limit, bytesMax } = options.plan
    const chunkEntries = firstChunk(limit, prefixes.length)
    this.#options = options
    this.#prefixBytes = prefixes[0]!.length
    this.#chunkBytesMax = Math.ceil(bytesMax / prefixes.length)
    this.#buckets = prefixes.map((prefix) => new HashBucketCursor(prefix + start, spanEnd(prefix, end), chunkEntries))
  }

  begin(): void {
    this.#read(this.#buckets)
  }

  #read(buckets: readonly HashBucketCursor[]): void {
    const { plan, at, deadlineMs, pages } = this.#options
    const { reverse, values } = plan
    const left = plan.limit - this.#entries.length
    this.#inFlight = buckets.length
    for (const bucket of buckets) {
      const limit = Math.min(bucket.chunkEntries, left)
      const onEnd = (outcome: ScanResult | CordilleraError): void => this.#onChunk(bucket, outcome)
      const chunk = { start: bucket.start, end: bucket.end, reverse, limit, bytesMax: this.#chunkBytesMax, values, at }
      new MultiRangeScan({ plan: chunk, at, deadlineMs, pages, onEnd }).begin()
    }
  }

  #onChunk(bucket: HashBucketCursor, outcome: ScanResult | CordilleraError): void {
    if (outcome instanceof Error) this.#error ??= outcome
    else bucket.take(outcome, this.#prefixBytes, this.#options.plan.reverse)
    if (--this.#inFlight > 0) return
    if (this.#error === undefined) this.#merge()
    else this.#options.onEnd(this.#error)
  }

  /** Merges until the result is full, all buckets are exhausted, or one needs another chunk. */
  #merge(): void {
    const { limit, bytesMax, reverse } = this.#options.plan
    for (;;) {
      if (this.#buckets.some((bucket) => bucket.needsChunk)) {
        this.#read(this.#buckets.filter((bucket) => bucket.isLow))
        return
      }
      const next = firstOf(this.#buckets, reverse)
      if (next === undefined) break
      const entry = next.entry!
      const bytes = bytesOf(entry)
      const isFirst = this.#entries.length === 0
      if (this.#entries.length >= limit || (!isFirst && this.#bytes + bytes > bytesMax)) break
      this.#entries.push(entry)
      this.#bytes += bytes
      next.drop(bytes)
      if (this.#entries.length >= limit) break
    }
    const more = this.#buckets.some((bucket) => bucket.entry !== undefined || bucket.more)
    this.#options.onEnd({ at: this.#options.at, entries: this.#entries, more })
  }
}

/** The buffered entries of one bucket, and the span that is still unread. */
class HashBucketCursor {
  start: Key
  end: Key
  chunkEntries: number
  more = true
  entry: ScanEntry | undefined
  /** The key of `entry` without the prefix. */
  key: Key = ''
  #entries: readonly ScanEntry[] = []
  #keys: Key[] = []
  #at = 0
  #bytes = 0
  #chunkBytes = 0

  constructor(start: Key, end: Key, chunkEntries: number) {
    this.start = start
    this.end = end
    this.chunkEntries = chunkEntries
  }

  get needsChunk(): boolean {
    return this.entry === undefined && this.more
  }

  /** True if less than half a chunk is buffered and there is more to read. */
  get isLow(): boolean {
    return this.more && (this.entry === undefined || this.#bytes * 2 < this.#chunkBytes)
  }

  take({ entries, more }: ScanResult, prefixBytes: number, reverse: boolean): void {
    const rest = this.#entries.slice(this.#at)
    this.#entries = rest.length === 0 ? entries : rest.concat(entries)
    this.#keys = this.#entries.map((entry) => entry.key.slice(prefixBytes))
    this.#goTo(0)
    this.#chunkBytes = entries.reduce((sum, entry) => sum + bytesOf(entry), 0)
    this.#bytes += this.#chunkBytes
    this.more = more
    this.chunkEntries *= 2
    const last = entries.at(-1)
    if (last === undefined) return
    if (reverse) this.end = last.key
    else this.start = `${last.key}\x00`
  }

  drop(bytes: number): void {
    this.#bytes -= bytes
    this.#goTo(this.#at + 1)
  }

  #goTo(at: number): void {
    this.#at = at
    this.entry = this.#entries[at]
    if (this.entry !== undefined) this.key = this.#keys[this.#at]!
  }
}

function firstOf(buckets: readonly HashBucketCursor[], reverse: boolean): HashBucketCursor | undefined {
  let first: HashBucketCursor | undefined
  for (const bucket of buckets) {
    if (bucket.entry === undefined) continue
    if (first === undefined || (reverse ? bucket.key > first.key : bucket.key < first.key)) first = bucket
  }
  return first
}

/**
 * The mean number of entries from one bucket plus three standard deviations, which is rarely
 * exceeded.
 */
function firstChunk(limit: number, buckets: number): number {
  const mean = limit / buckets
  return Math.ceil(mean + 3 * Math.sqrt(mean)) + 1
}

function bytesOf({ key, value }: ScanEntry): number {
  return key.length + value.length
}

/** One span that covers the plan's span in every bucket. */
export function spanOfBuckets({
  prefixes,
  start,
  end,
}: Pick<MergedBucketScanPlan, 'prefixes' | 'start' | 'end'>): Span {
  const sorted = prefixes.toSorted()
  return { start: sorted[0] + start, end: spanEnd(sorted.at(-1)!, end) }
}

function spanEnd(prefix: Key, end: Key | null): Key {
  return end === null ? prefixEnd(prefix)! : prefix + end
}
