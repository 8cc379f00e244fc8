import { assert, isPromise, type Key, keyAfter } from '@cordillera/base'
import type { KeySpan, ScanEntry, ScanPage } from '@cordillera/ranges'

export interface PageSource {
  /** Reads the next page of `[start, end)`, always at the same snapshot. */
  read(start: Key, end: Key, limit: number, bytesMax: number): ScanPage | Promise<ScanPage>
}

export interface ScanPageReaderOptions {
  readonly span: KeySpan
  readonly reverse: boolean
  /** Total number of entries. May be infinite. */
  readonly limit: number
  /** A fixed page size. By default, pages grow. */
  readonly pageEntries?: number
}

type Entries = readonly ScanEntry[]

/** Many iterators stop after a few entries, or seek, so the first page is small. */
const FIRST_PAGE_ENTRIES = 16
/** A caller that gives a limit up to this size most likely wants all of it, in one page. */
const SMALL_LIMIT_MAX = 128
/** A long scan reaches the full page size with its fourth request. */
const PAGE_GROWTH = 8
/** A page is read and decoded without a pause, and a larger one would save few round trips. */
const PAGE_ENTRIES_MAX = 4096
/** The size at which a node may end a client's page anyway. */
export const PAGE_BYTES = 1 << 20
/**
 * Each page reads a row in vain on every level of LevelDB. So pages of large values grow until they
 * have this many entries or bytes.
 */
const LARGE_VALUE_PAGE = { entries: 16, bytesMax: 4 << 20 }

export const NO_ENTRIES: Entries = []

/**
 * Reads a span page by page at one snapshot. Pages start small and grow, so that both short and
 * long scans are cheap. A long scan that has to wait prefetches one page.
 */
export class ScanPageReader {
  readonly #source: PageSource
  readonly #options: ScanPageReaderOptions
  /** The span that is left. */
  #start: Key
  #end: Key
  #pageEntries: number
  #pageBytes = PAGE_BYTES
  /** Entries read since the last seek. */
  #entriesRead = 0
  #prefetched: Entries | Promise<Entries> | undefined
  /** The end of the last prefetch. */
  #reading: Promise<void> | undefined
  /** Detects pages that were requested before a seek. */
  #seekCount = 0

  constructor(source: PageSource, options: ScanPageReaderOptions) {
    this.#source = source
    this.#options = options
    this.#start = options.span.start
    this.#end = options.span.end
    this.#pageEntries = options.pageEntries ?? firstPageEntries(options.limit)
  }

  /** Includes a page that is still being read. */
  get remaining(): KeySpan {
    return { start: this.#start, end: this.#end }
  }

  /** True if {@link next} is known to return an empty page. */
  get isAtEnd(): boolean {
    return this.#prefetched === undefined && (this.#entriesRead >= this.#options.limit || this.#start >= this.#end)
  }

  /** Returns an empty page at the end. `wanted` is a hint, not a limit. */
  next(wanted: number): Entries | Promise<Entries> {
    if (this.isAtEnd) return NO_ENTRIES
    const page = this.#prefetched ?? this.#readPage(wanted)
    this.#prefetched = undefined
    return isPromise(page) ? this.#prefetchAfter(page) : page
  }

  /**
   * Continues with `[start, end)`, and resets the limit. No call of `next` may be pending. The caller
   * has left `unused` entries of its page, and will probably use about as many as after its last seek.
   */
  seek(start: Key, end: Key, unused: number): void {
    const used = this.#entriesRead - unused
    this.#restart(start, end)
    this.#pageEntries = Math.min(firstPageEntries(this.#options.limit), used > 0 ? 2 * used : PAGE_ENTRIES_MAX)
    this.#pageBytes = PAGE_BYTES
    this.#entriesRead = 0
  }

  /** No call of `next` may be pending. Returns a promise only if a page was prefetched. */
  close(): Promise<void> | undefined {
    this.#restart('', '')
    return this.#reading
  }

  #restart(start: Key, end: Key): void {
    this.#start = start
    this.#end = end
    this.#seekCount++
    this.#prefetched = undefined
  }

  async #prefetchAfter(reading: Promise<Entries>): Promise<Entries> {
    const page = await reading
    if (this.isAtEnd || this.#pageEntries <= FIRST_PAGE_ENTRIES * PAGE_GROWTH) return page
    this.#prefetched = this.#readPage(1)
    // The page may never be awaited. Its failure must not be an unhandled rejection.
    if (isPromise(this.#prefetched)) this.#reading = this.#prefetched.then(ignore, ignore)
    return page
  }

  #readPage(wanted: number): Entries | Promise<Entries> {
    const limit = Math.min(this.#options.limit - this.#entriesRead, Math.max(wanted, this.#pageEntries))
    const page = this.#source.read(this.#start, this.#end, limit, this.#pageBytes)
    return isPromise(page) ? this.#acceptLater(page) : this.#accept(page)
  }

  async #acceptLater(reading: Promise<ScanPage>): Promise<Entries> {
    const seekCount = this.#seekCount
    const page = await reading
    return seekCount === this.#seekCount ? this.#accept(page) : NO_ENTRIES
  }

  #accept({ entries, more }: ScanPage): Entries {
    const { reverse, pageEntries } = this.#options
    const first = entries[0]?.key
    const last = entries.at(-1)?.key
    // Otherwise a `clear` would delete foreign keys, or an iterator would never end.
    const isInside = first === undefined ? !more : this.#contains(first) && this.#contains(last!)
    assert(isInside, 'a page stays within its span, and only the last is empty')
    if (pageEntries === undefined) this.#pageEntries = Math.min(this.#pageEntries * PAGE_GROWTH, PAGE_ENTRIES_MAX)
    const wantedBytes = LARGE_VALUE_PAGE.entries * (entries.at(-1)?.value.length ?? 0)
    this.#pageBytes = Math.min(Math.max(PAGE_BYTES, wantedBytes), LARGE_VALUE_PAGE.bytesMax)
    this.#entriesRead += entries.length
    if (!more) this.#start = this.#end = ''
    else if (reverse) this.#end = last!
    else this.#start = keyAfter(last!)
    return entries
  }

  #contains(key: Key): boolean {
    return this.#start <= key && key < this.#end
  }
}

function firstPageEntries(limit: number): number {
  return limit <= SMALL_LIMIT_MAX ? SMALL_LIMIT_MAX : FIRST_PAGE_ENTRIES
}

function ignore(): void {}
