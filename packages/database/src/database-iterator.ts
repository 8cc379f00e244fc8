import type { Version } from '@cordillera/base'
import { type KeySpan, type ScanEntry, type VersionedValue, withExpiryMs } from '@cordillera/ranges'
import { AbstractIterator, type AbstractLevel, type AbstractSeekOptions } from 'abstract-level'
import type { DatabaseStore } from './database-store.js'
import { boundOf, type Format, type Formatted, formatKey, formatValue } from './formats.js'
import { keyAfter } from './key-span.js'
import { AbortError } from './level-error.js'
import { PageReader } from './page-reader.js'
import type { DatabaseEntry } from './read-options.js'

/** An internal option of reads, which gives `getEntry` and `entries` the version and the expiry. */
// Not a symbol, because `abstract-level` drops those from the options of an iterator.
export const ON_FOUND = 'onFound'

/** The options after `abstract-level` has normalized them. */
export interface IteratorOptions {
  /** Sees each stored entry as the iterator returns it. */
  readonly [ON_FOUND]?: (found: VersionedValue) => void
  readonly reverse: boolean
  /** -1 means no limit. */
  readonly limit: number
  readonly keys: boolean
  readonly values: boolean
  readonly keyEncoding: Format
  readonly valueEncoding: Format
  readonly signal?: AbortSignal | null
}

export interface IteratorDeps {
  readonly store: Pick<DatabaseStore, 'scan'>
  /** The keyspace prefix, which is stripped from returned keys. */
  readonly prefix: string
  readonly span: KeySpan
  readonly snapshot: IteratorSnapshot
}

export interface IteratorSnapshot {
  version(): Promise<Version>
  close(): Promise<void>
}

type Entry = [Formatted | undefined, Formatted | undefined]
type Database = AbstractLevel<Formatted, unknown, unknown>

/** Iterates over a span at one snapshot. An `AbortSignal` interrupts the wait for a page. */
export class DatabaseIterator extends AbstractIterator<Database, unknown, unknown> {
  readonly #deps: IteratorDeps
  readonly #options: IteratorOptions
  readonly #reader: PageReader
  #page: readonly ScanEntry[] = []
  #position = 0
  #signal: AbortSignal | undefined
  #abort: ((error: AbortError) => void) | undefined
  readonly #onAbort = (): void => this.#abort?.(new AbortError())

  constructor(db: Database, options: IteratorOptions, deps: IteratorDeps) {
    super(db, options as ConstructorParameters<typeof AbstractIterator<Database, unknown, unknown>>[1])
    this.#deps = deps
    this.#options = options
    const { store, span, snapshot } = deps
    const { reverse, values } = options
    const version = (): Promise<Version> => snapshot.version()
    this.#reader = new PageReader({ store, span, reverse, values, limit: this.limit, version })
    this.#signal = options.signal ?? undefined
    this.#signal?.addEventListener('abort', this.#onAbort, { once: true })
  }

  /** Avoids a promise if the entry is already buffered. */
  _next(): Entry | Promise<Entry | undefined> {
    const entry = this.#page[this.#position]
    if (entry === undefined) return this.#firstOfNextPage()
    this.#position++
    return this.#format(entry)
  }

  async _nextv(size: number): Promise<Entry[]> {
    const items: Entry[] = []
    while (items.length < size) {
      if (this.#position === this.#page.length && !(await this.#loadPage(size - items.length))) break
      const end = Math.min(this.#page.length, this.#position + size - items.length)
      while (this.#position < end) items.push(this.#format(this.#page[this.#position++]!))
    }
    return items
  }

  _seek(target: Formatted): void {
    const { prefix, span } = this.#deps
    const key = boundOf(prefix, target)
    this.#page = []
    this.#position = 0
    if (key < span.start || key >= span.end) this.#reader.seek({ start: span.end, end: span.end })
    else if (this.#options.reverse) this.#reader.seek({ start: span.start, end: keyAfter(key) })
    else this.#reader.seek({ start: key, end: span.end })
  }

  async _close(): Promise<void> {
    this.#page = []
    this.#position = 0
    this.#signal?.removeEventListener('abort', this.#onAbort)
    this.#signal = undefined
    await this.#reader.close()
    await this.#deps.snapshot.close()
  }

  async #firstOfNextPage(): Promise<Entry | undefined> {
    if (!(await this.#loadPage(1))) return undefined
    return this.#format(this.#page[this.#position++]!)
  }

  /** Returns false at the end of the span. */
  async #loadPage(wanted: number): Promise<boolean> {
    const page = this.#reader.next(wanted)
    this.#page = await (this.#signal === undefined ? page : this.#untilAborted(page))
    this.#position = 0
    return this.#page.length > 0
  }

  #untilAborted<Result>(result: Promise<Result>): Promise<Result> {
    const aborted = new Promise<never>((_, reject) => {
      this.#abort = reject
    })
    return Promise.race([result, aborted]).finally(() => {
      this.#abort = undefined
    })
  }

  #format(entry: ScanEntry): Entry {
    const { key, value } = entry
    this.#options[ON_FOUND]?.(entry)
    const { keys, values, keyEncoding, valueEncoding } = this.#options
    return [
      keys ? formatKey(key, this.#deps.prefix.length, keyEncoding) : undefined,
      values ? formatValue(value, valueEncoding) : undefined,
    ]
  }
}

/** An item of `entries()`: `{ key, value, version, expiresAt }`. */
export type KeyedEntry<K, V> = DatabaseEntry<V> & { readonly key: K }

/** The result of `entries()`. Its methods are those of an iterator of `abstract-level`. */
export class EntryIterator<K, V> {
  readonly #iterator: AbstractIterator<unknown, K, V>
  /** The stored entries that the current read has returned. */
  readonly #found: VersionedValue[] = []

  /** Internal. `open` must add `hook` to the options of its iterator. */
  constructor(open: (hook: object) => AbstractIterator<unknown, K, V>) {
    this.#iterator = open({ [ON_FOUND]: (found: VersionedValue) => this.#found.push(found) })
  }

  /** Returns undefined at the end. */
  async next(): Promise<KeyedEntry<K, V> | undefined> {
    const pair = await this.#iterator.next()
    return pair && this.#entriesOf([pair])[0]
  }

  /** Returns up to `size` entries, and an empty array at the end. */
  async nextv(size: number, options: object = {}): Promise<KeyedEntry<K, V>[]> {
    return this.#entriesOf(await this.#iterator.nextv(size, options))
  }

  /** Returns the remaining entries, and closes the iterator. */
  async all(options: object = {}): Promise<KeyedEntry<K, V>[]> {
    return this.#entriesOf(await this.#iterator.all(options))
  }

  /** Continues at `target`, or at the next key in the direction of the iteration. */
  seek<Target = K>(target: Target, options: AbstractSeekOptions<Target> = {}): void {
    this.#iterator.seek(target, options)
  }

  /** Releases the snapshot. A `for await` loop does this when it ends. */
  close(): Promise<void> {
    return this.#iterator.close()
  }

  async *[Symbol.asyncIterator](): AsyncGenerator<KeyedEntry<K, V>, void> {
    for await (const pair of this.#iterator) yield this.#entriesOf([pair])[0]!
  }

  #entriesOf(pairs: [K, V][]): KeyedEntry<K, V>[] {
    // A read that failed to decode has left its entries at the front.
    const found = this.#found.splice(0).slice(-pairs.length)
    return pairs.map(([key, value], i) => withExpiryMs({ key, value, version: found[i]!.version }, found[i]!.expiresAt))
  }
}
