import { type Key, keyAfter } from '@cordillera/base'
import type { Addition, ScanBounds, ScanEntry, ScanPage, Span, VersionedValue } from '@cordillera/ranges'
import { SortedMap } from './sorted-map.js'
import { SpanSet } from './span-set.js'

/** A value as a transaction sees it. */
export interface ViewedValue extends VersionedValue {
  /** Only for the transaction's own write. It counts from the commit, so `expiresAt` is an estimate. */
  readonly ttlMs?: number
  /** Set while the write only adds to the stored counter. The `value` then stands for the sum. */
  readonly addition?: Addition
}

/** A transaction's writes at one moment. Only its `TransactionWriteBuffer` can read it. */
export interface WriteBufferSnapshot {
  /** How many keys had been written. */
  readonly size: number
  readonly puts: SortedMap<VersionedValue>
  /** Spans in which scans have found that these writes hide every stored key. */
  hidden: SpanSet
}

interface BufferedWrite {
  /** How many keys were written before this key was first written. */
  readonly rank: number
  /** Has version 0. Undefined marks a delete. */
  value: ViewedValue | undefined
}

/**
 * A scan that meets hidden entries asks for larger pages, up to this size. Larger ones would save
 * few round trips, and read more entries in vain.
 */
const READ_AHEAD_MAX = 4_096

/** All buffers share it. Without writes, nothing becomes hidden. */
const NO_WRITES: WriteBufferSnapshot = Object.freeze({
  size: 0,
  puts: new SortedMap<VersionedValue>(),
  hidden: SpanSet.EMPTY,
})

/**
 * The writes of a transaction. Apart from a logarithm, the cost of a write, a snapshot or a page
 * does not depend on how many there are. Keys are sorted only when a snapshot needs them.
 */
export class TransactionWriteBuffer {
  readonly #writes = new Map<Key, BufferedWrite>()
  #latest = NO_WRITES
  /** The keys written since `#latest`. Undefined until a snapshot has any, which saves memory. */
  #unsorted: Set<Key> | undefined

  /** In the order of each key's first write. */
  get writes(): ReadonlyMap<Key, { readonly value: ViewedValue | undefined }> {
    return this.#writes
  }

  set(key: Key, value: ViewedValue | undefined): void {
    const earlier = this.#writes.get(key)
    if (earlier === undefined) this.#writes.set(key, { rank: this.#writes.size, value })
    else earlier.value = value
    this.#unsorted?.add(key)
  }

  snapshot(): WriteBufferSnapshot {
    const keys = this.#unsorted ?? this.#writes
    if (keys.size === 0) return this.#latest
    let { puts, hidden } = this.#latest
    for (const key of keys.keys()) puts = puts.with(key, this.#writes.get(key)!.value)
    this.#unsorted = new Set()
    this.#latest = { size: this.#writes.size, puts, hidden }
    return this.#latest
  }

  /** Without `written`, this and {@link get} look at all writes so far. */
  has(key: Key, written?: WriteBufferSnapshot): boolean {
    const write = this.#writes.get(key)
    return write !== undefined && (written === undefined || write.rank < written.size)
  }

  get(key: Key, written?: WriteBufferSnapshot): ViewedValue | undefined {
    if (written === undefined) return this.#writes.get(key)?.value
    const put = written.puts.floor(key)
    return put?.key === key ? put.value : undefined
  }

  /**
   * Reads one page of the stored entries with `written` applied. The stored entries must never
   * change. After a full page, `more` may be true although only deleted keys remain.
   */
  async scan(
    plan: ScanBounds,
    written: WriteBufferSnapshot,
    read: (part: ScanBounds) => Promise<ScanPage>,
  ): Promise<ScanPage> {
    if (written.size === 0) return read(plan)
    const { reverse, limit, bytesMax, values } = plan
    const entries: ScanEntry[] = []
    let bytes = 0
    const tryAdd = (entry: ScanEntry): boolean => {
      bytes += entry.key.length + (values ? entry.value.length : 0)
      if (entries.length === limit || (bytes > bytesMax && entries.length > 0)) return false
      entries.push(values ? entry : { ...entry, value: entry.value.subarray(0, 0) })
      return true
    }
    const puts = written.puts.within(plan, { reverse })
    let put = puts.next().value
    const tryAddPutsThrough = (key: Key | undefined): boolean => {
      for (; put !== undefined; put = puts.next().value) {
        if (key !== undefined && (reverse ? put.key < key : put.key > key)) break
        if (!tryAdd({ key: put.key, ...put.value })) return false
      }
      return true
    }
    let skipped = 0
    for (let rest = written.hidden.trim(plan, reverse); rest !== undefined;) {
      const wanted = Math.max(limit - entries.length, Math.min(skipped >> 1, READ_AHEAD_MAX))
      const part = { ...plan, ...rest, limit: wanted, bytesMax: bytesMax - bytes }
      const page = await read(part)
      this.#noteHidden(part, page, written)
      for (const entry of page.entries) {
        if (!tryAddPutsThrough(entry.key)) return { entries, more: true }
        if (this.has(entry.key, written)) skipped++
        else if (!tryAdd(entry)) return { entries, more: true }
      }
      if (!page.more) break
      if (entries.length === limit || bytes >= bytesMax) return { entries, more: true }
      const last = page.entries.at(-1)!.key
      rest = written.hidden.trim(reverse ? { ...rest, end: last } : { ...rest, start: keyAfter(last) }, reverse)
    }
    return { entries, more: !tryAddPutsThrough(undefined) }
  }

  /** Without this, a loop that deletes the first key would read all earlier ones again. */
  #noteHidden(part: ScanBounds, page: ScanPage, written: WriteBufferSnapshot): void {
    const covered = coveredBy(part, page)
    let { start } = covered
    let hasHidden = false
    const endRun = (end: Key | null): void => {
      if (!hasHidden) return
      hasHidden = false
      written.hidden = written.hidden.with({ start, end })
      // A key stays written, so later snapshots hide the span too.
      if (written !== this.#latest) this.#latest.hidden = this.#latest.hidden.with({ start, end })
    }
    for (const { key } of part.reverse ? page.entries.toReversed() : page.entries) {
      if (this.has(key, written)) hasHidden = true
      else {
        endRun(key)
        start = keyAfter(key)
      }
    }
    endRun(covered.end)
  }
}

/** The span whose entries are all in the page. */
export function coveredBy({ start, end, reverse }: ScanBounds, { entries, more }: ScanPage): Span {
  if (!more) return { start, end }
  const last = entries[entries.length - 1]!.key
  return reverse ? { start: last, end } : { start, end: keyAfter(last) }
}
