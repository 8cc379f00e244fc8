import { type Key, keyAfter } from '@cordillera/base'
import { CLIENT_PAGE_BYTES_MAX, type ScanBounds, type ScanPage, type Span, spanContains } from '@cordillera/ranges'
import { SortedMap } from './sorted-map.js'
import { coveredBy, type TransactionWriteBuffer, type WriteBufferSnapshot } from './transaction-write-buffer.js'

/** One page covers many written keys that lie close together, and wastes little on distant ones. */
const PAGE = { reverse: false, limit: 1_024, bytesMax: CLIENT_PAGE_BYTES_MAX, values: false }

/**
 * Finds out how a transaction's buffered writes change the number of keys in a span. That depends
 * on which of the written keys are stored already. Scans tell this without fetching any value.
 */
export class BufferedKeyCounter {
  readonly #buffer: TransactionWriteBuffer
  /** The buffer's own index lacks the deleted keys. */
  #sorted = new SortedMap<true>()
  #sortedCount = 0
  /** The buffer never forgets a key, so this iterator reaches later writes too. */
  readonly #unsorted: Iterator<Key>

  constructor(buffer: TransactionWriteBuffer) {
    this.#buffer = buffer
    this.#unsorted = buffer.writes.keys()
  }

  /** The keys that `written` creates in the span, minus those that it deletes. */
  async netChange(
    span: Span,
    written: WriteBufferSnapshot,
    scanStored: (page: ScanBounds) => Promise<ScanPage>,
  ): Promise<number> {
    const buffer = this.#buffer
    const keys = this.#keysWithin(span, written)
    let change = keys.filter((key) => buffer.get(key, written) !== undefined).length
    for (let next = 0; next < keys.length;) {
      const plan = { start: keys[next]!, end: keyAfter(keys.at(-1)!), ...PAGE }
      const page = await scanStored(plan)
      change -= page.entries.filter(({ key }) => buffer.has(key, written)).length
      const covered = coveredBy(plan, page)
      while (next < keys.length && spanContains(covered, keys[next]!)) next++
    }
    return change
  }

  #keysWithin(span: Span, written: WriteBufferSnapshot): Key[] {
    for (; this.#sortedCount < written.size; this.#sortedCount++)
      this.#sorted = this.#sorted.with(this.#unsorted.next().value, true)
    return Array.from(this.#sorted.within(span), ({ key }) => key).filter((key) => this.#buffer.has(key, written))
  }
}
