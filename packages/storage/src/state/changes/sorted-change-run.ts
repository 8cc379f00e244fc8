import { ByteReader, ByteWriter, CordilleraError, countWhile, type Key, type Version } from '@cordillera/base'
import { byKey, type Change, changeBytes, readChanges, type SpanSince, spanAt, writeChanges } from '@cordillera/ranges'
import type { ChecksummedEngine } from '../engine/checksummed-engine.js'
import { changeRunKey } from '../engine/engine-keys.js'
import type { EngineBatch } from '../engine/state-engine.js'

/** A read of one key decodes a whole block. Smaller blocks would enlarge the run's index. */
const BLOCK_BYTES = 32 << 10

/**
 * Changes that were applied one after the other, in any ranges. A run is *open* while it grows,
 * then *sealed* and sorted by key, and finally *stored* in blocks.
 *
 * Row 0 of a stored run lists the first and last key of each block. The other rows are the blocks.
 */
export class SortedChangeRun {
  readonly id: number
  oldest: Version = Number.POSITIVE_INFINITY
  newest: Version = 0
  /** The size in memory, and the size of the rows once it is stored. */
  bytes = 0
  /** 0 until it is stored. */
  blocks = 0
  /** Undefined while it is open, and for a run that an earlier process has stored. */
  sealedAtMs: number | undefined
  /** Empty once it is stored. */
  #changes: Change[] = []
  /** While it is open, the value of `newest` after each change. Readers mostly want the last few. */
  #newestSoFar: Version[] = []

  constructor(id: number) {
    this.id = id
  }

  add(change: Change): void {
    this.#changes.push(change)
    this.bytes += changeBytes(change)
    if (change.version < this.oldest) this.oldest = change.version
    if (change.version > this.newest) this.newest = change.version
    this.#newestSoFar.push(this.newest)
  }

  seal(nowMs: number): void {
    this.#changes.sort(byKey)
    this.#newestSoFar = []
    this.sealedAtMs = nowMs
  }

  /** The changes in a span list, each after its span's `since`. Fails if a row is unreadable. */
  find(engine: ChecksummedEngine, spans: readonly SpanSince[]): Change[] | Promise<Change[]> {
    let since = Number.POSITIVE_INFINITY
    for (const span of spans) since = Math.min(since, span.since)
    const isWanted = ({ key, version }: Change): boolean =>
      version > since && version > (spanAt(spans, key)?.since ?? version)
    const changes = this.#changes
    if (changes.length === 0) return this.#readBlocks(engine, spans).then((stored) => stored.filter(isWanted))
    if (this.sealedAtMs === undefined) {
      return changes.slice(countWhile(this.#newestSoFar, (newest) => newest <= since)).filter(isWanted)
    }
    const indexOf = (bound: Key): number => countWhile(changes, ({ key }) => key < bound)
    return changes.slice(indexOf(spans[0]!.start), indexOf(spans.at(-1)!.end)).filter(isWanted)
  }

  /** Adds the rows of a sealed run to the batch. Reads use the memory until {@link onStored}. */
  put(batch: Pick<EngineBatch, 'put'>, protocol: number): void {
    const index = new ByteWriter(1_024, protocol).stamp()
    const block = new ByteWriter(BLOCK_BYTES, protocol)
    const changes = this.#changes
    this.bytes = 0
    for (let from = 0, to = 0; from < changes.length; from = to) {
      for (let bytes = 0; to < changes.length && bytes < BLOCK_BYTES; to++) bytes += changeBytes(changes[to]!)
      index.key(changes[from]!.key).key(changes[to - 1]!.key)
      batch.put(changeRunKey(this.id, ++this.blocks), writeChanges(block.stamp(), changes.slice(from, to)).view())
      this.bytes += block.length
      block.clear()
    }
    batch.put(changeRunKey(this.id, 0), index.view())
    this.bytes += index.length
  }

  onStored(): void {
    this.#changes = []
  }

  delete(batch: EngineBatch): void {
    for (let row = 0; row <= this.blocks; row++) batch.delete(changeRunKey(this.id, row))
  }

  async #readBlocks(engine: ChecksummedEngine, spans: readonly SpanSince[]): Promise<Change[]> {
    const index = await this.#readRow(engine, 0)
    const changes: Change[] = []
    for (let row = 1; row <= this.blocks; row++) {
      const [first, last] = [index.key(), index.key()]
      const span = spans[countWhile(spans, ({ end }) => end <= first)]
      if (span === undefined) break
      if (span.start <= last) changes.push(...readChanges(await this.#readRow(engine, row)))
    }
    return changes
  }

  async #readRow(engine: ChecksummedEngine, row: number): Promise<ByteReader> {
    const bytes = await engine.read(changeRunKey(this.id, row))
    if (bytes === undefined)
      throw new CordilleraError('STATE_DAMAGED', { detail: 'a row of the change log is missing' })
    return new ByteReader(bytes).stamp()
  }
}
