import { Buffer } from 'node:buffer'
import { CordilleraError, type Key } from '@cordillera/base'
import type { Span } from '@cordillera/ranges'
import { BATCHES, batchKey, numberOfBatch } from './engine-keys.js'
import { openRow, RowSealer } from './row-checksum.js'
import type { EngineBatch, EngineIterator, EngineSnapshot, LostKeys, StateEngine } from './state-engine.js'

/**
 * Wraps an engine that may lose or alter data, so that such reads throw `STATE_DAMAGED`.
 *
 * - Every row has a checksum.
 * - Every batch writes a numbered marker row. LevelDB silently drops damaged log records, and
 *   {@link open} detects the gap. Losing the last batches leaves no gap, but is like a crash: the
 *   Raft log knows whether the state is too old.
 * - Reading a lost key fails until the key is written again.
 *
 * A marker can be deleted once its batch is in a LevelDB table. That is the case after a restart,
 * or after `SETTLED_BYTES` of later writes.
 */
export class CheckedEngine implements StateEngine {
  readonly #engine: StateEngine
  readonly #sealer = new RowSealer()
  readonly #lost: readonly LostKeys[]
  /** The next batch's number. */
  #next: number
  /** The first batch whose marker must exist. */
  #first: number
  /** Markers from here up to `#first` are waiting to be deleted. */
  #garbage: number
  /** Bytes written since opening, and that count at each batch from `#first` on. */
  #bytes = 0
  #writtenAt: number[] = []

  /** Throws `STATE_DAMAGED` on a gap. With `acceptsLoss`, the next batch closes it instead. */
  static async open(engine: StateEngine, { acceptsLoss } = { acceptsLoss: false }): Promise<CheckedEngine> {
    const { oldest, first, found, last } = await readBatches(engine)
    const expected = last - first + 1
    if (found < expected && !acceptsLoss) {
      throw new CordilleraError('STATE_DAMAGED', {
        detail: `the state database has lost ${expected - found} of the ${expected} batches that were written last`,
      })
    }
    return new CheckedEngine(engine, oldest, last + 1)
  }

  private constructor(engine: StateEngine, garbage: number, next: number) {
    this.#engine = engine
    this.#lost = engine.lostKeys ?? []
    this.#garbage = garbage
    this.#first = next
    this.#next = next
  }

  get(key: Key): Uint8Array | undefined {
    const row = this.#engine.get(key)
    if (row !== undefined) {
      const value = openRow(key, row)
      return value.length === 0 && this.#isLost(key, key) ? undefined : value
    }
    if (this.#isLost(key, key)) throw lostKeys(key)
    return undefined
  }

  snapshot(): EngineSnapshot {
    const snapshot = this.#engine.snapshot()
    return {
      iterate: (span) => {
        const iterator = new CheckedIterator(snapshot.iterate(span))
        if (this.#lost.length === 0) return iterator
        return new WholeSpanIterator(iterator, span, (first, last) => this.#isLost(first, last))
      },
      close: () => snapshot.close(),
    }
  }

  /** Skips verification, so that damaged rows can be deleted. Use only the keys. */
  uncheckedSnapshot(): EngineSnapshot {
    return this.#engine.snapshot()
  }

  /** Write only one batch at a time. */
  batch(): EngineBatch {
    const batch = this.#engine.batch()
    let bytes = 0
    return {
      put: (key, value) => {
        bytes += key.length + value.length
        batch.put(key, this.#sealer.seal(key, value))
      },
      delete: (key) => {
        bytes += key.length
        // Among lost keys a missing row means "unknown", so an empty row is the tombstone.
        if (this.#isLost(key, key)) batch.put(key, this.#sealer.seal(key, NOTHING))
        else batch.delete(key)
      },
      write: () => {
        this.#number(batch, bytes)
        return batch.write()
      },
    }
  }

  approximateBytes(span: { readonly start: Key; readonly end: Key }): Promise<number> {
    return this.#engine.approximateBytes(span)
  }

  compact(span: { readonly start: Key; readonly end: Key }): Promise<void> {
    return this.#engine.compact(span)
  }

  compactionBytes(): number {
    return this.#engine.compactionBytes()
  }

  close(): Promise<void> {
    return this.#engine.close()
  }

  /** Whether any row from `first` to `last` may be lost. */
  #isLost(first: Key, last: Key | null): boolean {
    return this.#lost.some((keys) => first <= keys.last && (last === null || keys.first <= last))
  }

  #number(batch: EngineBatch, bytes: number): void {
    this.#bytes += bytes
    this.#writtenAt.push(this.#bytes)
    const settledAt = this.#bytes - SETTLED_BYTES
    let settled = 0
    while (this.#writtenAt[settled]! < settledAt) settled++
    if (settled >= SETTLED_BATCHES) {
      this.#writtenAt = this.#writtenAt.slice(settled)
      this.#first += settled
    }
    const end = Math.min(this.#first, this.#garbage + GARBAGE_MAX)
    while (this.#garbage < end) batch.delete(batchKey(this.#garbage++))
    const key = batchKey(this.#next++)
    batch.put(key, this.#sealer.seal(key, Buffer.from(String(this.#first))))
  }
}

/** Twice LevelDB's write buffer plus twice the largest batch. Older batches are in tables. */
const SETTLED_BYTES = 256 << 20
/** Markers are retired in groups of at least this size. */
const SETTLED_BATCHES = 64
/** The most markers that one batch deletes. */
const GARBAGE_MAX = 1024

interface WrittenBatches {
  readonly oldest: number
  readonly first: number
  readonly found: number
  readonly last: number
}

async function readBatches(engine: StateEngine): Promise<WrittenBatches> {
  const snapshot = engine.snapshot()
  try {
    const newest = snapshot.iterate({ ...BATCHES, reverse: true })
    const [row] = await newest.next(1)
    await newest.close()
    if (row === undefined) return { oldest: 1, first: 1, found: 0, last: 0 }
    const last = numberOfBatch(row[0])
    const first = Number(Buffer.from(openRow(...row)).toString())
    let oldest = last
    let found = 0
    const rows = snapshot.iterate({ ...BATCHES, reverse: false })
    for (;;) {
      const chunk = await rows.next(1000)
      if (chunk.length === 0) break
      oldest = Math.min(oldest, numberOfBatch(chunk[0]![0]))
      for (const [key, bytes] of chunk) {
        openRow(key, bytes)
        if (numberOfBatch(key) >= first) found++
      }
    }
    await rows.close()
    return { oldest, first, found, last }
  } finally {
    await snapshot.close()
  }
}

class CheckedIterator implements EngineIterator {
  readonly #iterator: EngineIterator

  constructor(iterator: EngineIterator) {
    this.#iterator = iterator
  }

  async next(count: number): Promise<readonly (readonly [Key, Uint8Array])[]> {
    // Update the rows in place, because a scan has thousands.
    const rows = (await this.#iterator.next(count)) as [Key, Uint8Array][]
    for (const row of rows) row[1] = openRow(row[0], row[1])
    return rows
  }

  close(): Promise<void> {
    return this.#iterator.close()
  }
}

/** An iterator that fails when it reaches keys that may be lost. */
class WholeSpanIterator implements EngineIterator {
  readonly #iterator: EngineIterator
  readonly #isLost: (first: Key, last: Key | null) => boolean
  readonly #reverse: boolean
  /** The rest of the span. */
  #start: Key
  #end: Key | null

  constructor(
    iterator: EngineIterator,
    { start, end, reverse }: Span & { readonly reverse: boolean },
    isLost: (first: Key, last: Key | null) => boolean,
  ) {
    this.#iterator = iterator
    this.#isLost = isLost
    this.#reverse = reverse
    this.#start = start
    this.#end = end
  }

  async next(count: number): Promise<readonly (readonly [Key, Uint8Array])[]> {
    const rows = await this.#iterator.next(count)
    const reached = rows.at(-1)?.[0]
    const [first, last] = this.#reverse ? [reached ?? this.#start, this.#end] : [this.#start, reached ?? this.#end]
    if (this.#isLost(first, last)) throw lostKeys(first)
    if (reached !== undefined && this.#reverse) this.#end = reached
    else if (reached !== undefined) this.#start = reached
    return rows
  }

  close(): Promise<void> {
    return this.#iterator.close()
  }
}

const NOTHING = new Uint8Array(0)

function lostKeys(engineKey: Key): CordilleraError {
  const detail = 'damage to the state database has taken away what was stored here'
  return new CordilleraError('STATE_DAMAGED', { detail, details: { engineKey } })
}
