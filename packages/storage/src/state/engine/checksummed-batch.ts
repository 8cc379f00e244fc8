import { type Key, NO_BYTES, type Version } from '@cordillera/base'
import type { PointCache } from '../row-cache/point-cache.js'
import { type RowCache, WrittenKeys } from '../row-cache/row-cache.js'
import { type CompactionPlanner, KeySampler } from './compaction-planner.js'
import { DATA_TAG, GARBAGE_KEY, isData, keyOfData } from './engine-keys.js'
import { CHECKSUM_BYTES, type RowChecksumWriter } from './row-checksum.js'
import type { EngineBatch } from './state-engine.js'

/**
 * A batch reports its keys in groups of this size, which is cheaper than one by one. Reporting them
 * only at the end would block the event loop, because a batch may delete a whole range.
 */
const REPORTED_KEYS = 256

/** The parts of a `ChecksummedEngine` that its batches use. */
export interface BatchOwner {
  readonly checksums: RowChecksumWriter
  readonly compactions: CompactionPlanner | undefined
  readonly rowCache: RowCache | undefined
  readonly pointCache: PointCache | undefined
  isLost(key: Key): boolean
  /** `bytes` is the size of the batch's keys and values. */
  putMarker(batch: EngineBatch, bytes: number): void
  onWritten(): void
}

/** The writes of a memtable, by their slots. */
export interface ValueTable {
  taggedKeyOf(slot: number, tag: Key): Key
  versionOf(slot: number): Version
  valueAt(slot: number): Uint8Array | undefined
  expiryOf(slot: number): Version | undefined
}

/** Adds a checksum to each row, and reports its keys to the caches and the compaction planner. */
export class ChecksummedBatch implements EngineBatch {
  readonly #batch: EngineBatch
  readonly #owner: BatchOwner
  readonly #written = new WrittenKeys()
  /** The hashes of the keys that the point cache must drop. */
  readonly #hashes: number[] = []
  /** The keys of {@link put} and {@link delete} that have not been reported yet. */
  readonly #putKeys: Key[] = []
  readonly #deletedKeys: Key[] = []
  readonly #deletes = new KeySampler(1, 256)
  readonly #puts = new KeySampler(64, 4_096)
  #bytes = 0

  constructor(batch: EngineBatch, owner: BatchOwner) {
    this.#batch = batch
    this.#owner = owner
  }

  put(key: Key, value: Uint8Array): void {
    if (isData(key) && this.#putKeys.push(key) === REPORTED_KEYS) this.#report()
    this.#bytes += key.length + value.length
    this.#batch.put(key, this.#owner.checksums.withChecksum(key, value))
  }

  delete(key: Key): void {
    if (this.#deletedKeys.push(key) === REPORTED_KEYS) this.#report()
    this.#delete(key)
  }

  /**
   * Puts the data rows of a flush, which updates the point cache itself. Each step is a loop of its
   * own, so that a rare case in one of them does not make V8 compile all of them again.
   */
  putFlushed(table: ValueTable, slots: readonly number[]): void {
    const keys = dataKeysOf(table, slots)
    this.#puts.add(keys)
    this.#owner.rowCache?.onWriting(this.#written, keys)
    this.#bytes += putRows(this.#batch, this.#owner.checksums, table, slots, keys)
  }

  /** Like {@link putFlushed}, for tombstones. */
  deleteFlushed(table: ValueTable, slots: readonly number[]): void {
    const keys = dataKeysOf(table, slots)
    this.#deletes.add(keys)
    this.#owner.rowCache?.onWriting(this.#written, keys)
    for (const key of keys) this.#delete(key)
  }

  write(): Promise<void> {
    this.#report()
    return this.#owner.compactions?.measure(this.#deletes, this.#puts).then(() => this.#write()) ?? this.#write()
  }

  #report(): void {
    const { rowCache, pointCache } = this.#owner
    const [puts, deletes] = [this.#putKeys.splice(0), this.#deletedKeys.splice(0)]
    this.#puts.add(puts)
    this.#deletes.add(deletes)
    const dataKeys = puts.concat(deletes.filter(isData))
    rowCache?.onWriting(this.#written, dataKeys)
    if (pointCache !== undefined) for (const key of dataKeys) this.#hashes.push(pointCache.hashOf(keyOfData(key)))
  }

  #write(): Promise<void> {
    const owner = this.#owner
    const batch = this.#batch
    const row = owner.compactions?.takeRow()
    if (row !== undefined) batch.put(GARBAGE_KEY, owner.checksums.withChecksum(GARBAGE_KEY, row))
    owner.putMarker(batch, this.#bytes)
    return batch.write().finally(() => {
      owner.onWritten()
      owner.rowCache?.onWritten(this.#written)
      owner.pointCache?.onWritten(this.#hashes)
    })
  }

  #delete(key: Key): void {
    this.#bytes += key.length
    // Among lost keys a missing row means "unknown", so an empty row is the tombstone.
    if (this.#owner.isLost(key)) this.#batch.put(key, this.#owner.checksums.withChecksum(key, NO_BYTES))
    else this.#batch.delete(key)
  }
}

function dataKeysOf(table: ValueTable, slots: readonly number[]): Key[] {
  const keys = new Array<Key>(slots.length)
  for (let i = 0; i < slots.length; i++) keys[i] = table.taggedKeyOf(slots[i]!, DATA_TAG)
  return keys
}

/** Returns the size of the keys and values. */
function putRows(
  batch: EngineBatch,
  checksums: RowChecksumWriter,
  table: ValueTable,
  slots: readonly number[],
  keys: readonly Key[],
): number {
  let bytes = 0
  for (let i = 0; i < slots.length; i++) {
    const slot = slots[i]!
    const key = keys[i]!
    const row = checksums.dataRow(key, table.versionOf(slot), table.valueAt(slot)!, table.expiryOf(slot))
    batch.put(key, row)
    bytes += key.length + row.length - CHECKSUM_BYTES
  }
  return bytes
}
