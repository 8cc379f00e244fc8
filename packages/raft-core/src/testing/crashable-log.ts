import { assert, type LogIndex, type Term } from '@cordillera/base'
import type { Entry } from '../entry.js'
import type { LogReader } from '../log-reader.js'
import { MemoryLog } from '../memory-log.js'
import type { HardState, Ready } from '../ready.js'

/**
 * An in-memory log that can crash. Writes are visible at once, but survive `crash` only after
 * `syncNext`. Entries up to `evictedIndex` must be loaded before they can be read.
 */
export class CrashableLog implements LogReader {
  readonly #visible = new MemoryLog()
  readonly durable = new MemoryLog()
  evictedIndex: LogIndex = 0
  #writes: Pick<Ready, 'entries' | 'hardState'>[] = []
  #loaded: { from: LogIndex; to: LogIndex } = { from: 0, to: -1 }

  /** A log that is durable from the start. */
  static of(entries: readonly Entry[], hardState: HardState): CrashableLog {
    const log = new CrashableLog()
    log.write(entries, hardState)
    log.syncNext()
    return log
  }

  get hardState(): HardState {
    return this.#visible.hardState
  }

  get compactedIndex(): LogIndex {
    return this.#visible.compactedIndex
  }

  get lastIndex(): LogIndex {
    return this.#visible.lastIndex
  }

  get unsyncedCount(): number {
    return this.#writes.length
  }

  termAt(index: LogIndex): Term | undefined {
    return this.#visible.termAt(index)
  }

  entryAt(index: LogIndex): Entry | undefined {
    return this.#visible.entryAt(index)
  }

  entries(from: LogIndex, to: LogIndex, bytesMax: number): readonly Entry[] | undefined {
    assert(from <= to, 'at least one entry must be requested')
    const found = this.#visible.entries(from, to, bytesMax)
    const firstEvicted = found.findIndex(({ index }) => !this.#isInMemory(index))
    if (firstEvicted === 0) return undefined
    return firstEvicted < 0 ? found : found.slice(0, firstEvicted)
  }

  write(entries: readonly Entry[], hardState: HardState | undefined): void {
    this.#visible.append(entries, hardState)
    this.#writes.push({ entries, hardState })
  }

  /** Makes the oldest write durable. */
  syncNext(): void {
    const write = this.#writes.shift()
    assert(write !== undefined, 'a write must be pending')
    this.durable.append(write.entries, write.hardState)
  }

  crash(): void {
    const { durable, compactedIndex } = this
    this.#visible.reset(compactedIndex, durable.termAt(compactedIndex)!)
    this.#visible.append(durable.entries(compactedIndex + 1, durable.lastIndex, Infinity), durable.hardState)
    this.#writes = []
  }

  load(from: LogIndex, to: LogIndex): void {
    this.#loaded = { from, to }
  }

  compactTo(index: LogIndex): void {
    this.durable.compactTo(index)
    this.#visible.compactTo(index)
  }

  /** Durably discards all entries. The log continues after a snapshot at `index`. */
  restart(index: LogIndex, term: Term): void {
    this.durable.reset(index, term)
    this.#visible.reset(index, term)
    this.#writes = this.#writes.map(({ hardState }) => ({ entries: [], hardState }))
    this.#loaded = { from: 0, to: -1 }
  }

  #isInMemory(index: LogIndex): boolean {
    return index > this.evictedIndex || (index >= this.#loaded.from && index <= this.#loaded.to)
  }
}
