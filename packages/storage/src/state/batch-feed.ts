import { Buffer } from 'node:buffer'
import type { Clock, Key, Version } from '@cordillera/base'
import {
  type Expiring,
  isExpired,
  type Span,
  STORED_VALUE_HEADER_BYTES_MAX,
  type VersionedValue,
  writeStoredValue,
} from '@cordillera/ranges'
import type { CheckedEngine } from './checked-engine.js'
import { dataKey } from './engine-keys.js'
import type { ExpiryIndex } from './expiry-index.js'
import { type HistoryRecord, putHistory } from './history.js'
import { ENTRY_OVERHEAD_BYTES, type PlaceList } from './memtable.js'
import type { EngineBatch } from './state-engine.js'
import { NOWHERE, type Place, type WriteTable } from './write-table.js'

/** Rows written per turn of the event loop while few writes are applied. */
const SLICE_ENTRIES = 256
const SLICE_BYTES = 256 << 10
/**
 * Bytes written per byte applied meanwhile. With this factor, a flush ends before the next one has
 * half as much to write.
 */
const PACE = 2

export interface Feed {
  /** Must not change before all is fed. */
  readonly writes: WriteTable
  /** Of the newest writes that are to be fed. */
  readonly places: readonly PlaceList[]
  readonly clock: Clock
  readonly safePoint: Version
  readonly expiries: ExpiryIndex
  /** Everything applied and not yet flushed, this feed included; see `Generation.bytes`. */
  unflushedBytes(): number
  /** The newest version that the engine holds; `unreadable` when it is damaged. */
  flushed(key: Key): VersionedValue | 'unreadable' | undefined
  /** An unreadable value was replaced at this version, and a snapshot may still need it. */
  onLost(key: Key, supersededAt: Version): void
}

/**
 * Puts a part of a generation into one batch, slice by slice, with a turn of the event loop in
 * between. Slices grow with the load. Otherwise a flush could be slower than the writes, the next
 * one would be larger, and so on until memory runs out.
 *
 * The newest version of each key replaces the engine's. A superseded version above the safe point
 * goes to the history; the engine's own version is looked up for that. Returns the number of
 * history records.
 */
export async function feedBatch(
  batch: EngineBatch,
  { writes, places, clock, safePoint, expiries, unflushedBytes, flushed, onLost }: Feed,
): Promise<number> {
  let scratch = Buffer.allocUnsafeSlow(4096)
  let entries = 0
  let bytes = 0
  let history = 0
  let unflushed = unflushedBytes()
  let bytesMin = 0
  for (const list of places) {
    for (const place of list) {
      const key = writes.keyOf(place)
      const { version, value, expiresAt } = writes.writeOf(place, key)
      if (version > safePoint) {
        for (const record of supersededBy(writes, place, key, safePoint, flushed, onLost)) {
          putHistory(batch, record)
          bytes += STORED_VALUE_HEADER_BYTES_MAX + record.value.length
          history++
        }
      }
      if (value === undefined) {
        batch.delete(dataKey(key))
      } else {
        const needed = STORED_VALUE_HEADER_BYTES_MAX + value.length
        if (needed > scratch.length) scratch = Buffer.allocUnsafeSlow(needed * 2)
        batch.put(dataKey(key), scratch.subarray(0, writeStoredValue(scratch, version, value, expiresAt)))
        if (expiresAt !== undefined) expiries.put(batch, key, expiresAt)
        bytes += needed
      }
      bytes += ENTRY_OVERHEAD_BYTES + key.length
      if ((++entries < SLICE_ENTRIES && bytes < SLICE_BYTES) || bytes < bytesMin) continue
      entries = 0
      bytes = 0
      await nextTurn(clock)
      const before = unflushed
      unflushed = unflushedBytes()
      bytesMin = PACE * (unflushed - before)
    }
  }
  return history
}

/** What snapshots at or above the safe point may see of a key, apart from its newest version. */
function* supersededBy(
  writes: WriteTable,
  newest: Place,
  key: Key,
  safePoint: Version,
  flushed: Feed['flushed'],
  onLost: Feed['onLost'],
): Generator<HistoryRecord> {
  let supersededAt = writes.versionOf(newest)
  for (let place = newest; supersededAt > safePoint; ) {
    place = writes.olderOf(place)
    const superseded: Superseded | 'unreadable' =
      place === NOWHERE ? (flushed(key) ?? NONE) : writes.writeOf(place, key)
    if (superseded === 'unreadable') {
      onLost(key, supersededAt)
      return
    }
    const { version, value, expiresAt } = superseded
    if (value !== undefined && !isExpired(superseded, safePoint)) yield { key, version, value, supersededAt, expiresAt }
    if (place === NOWHERE) return
    supersededAt = version
  }
}

interface Superseded extends Expiring {
  readonly version: Version
  readonly value: Uint8Array | undefined
}

const NONE: Superseded = { version: 0, value: undefined }

/**
 * Puts a deletion of every key that the engine holds in a span (of engine keys), or of so many at most, into the batch, in
 * small pieces. Returns how many, and where the first key behind them may be.
 */
export async function feedDeletes(
  batch: EngineBatch,
  engine: CheckedEngine,
  span: Span,
  max = Number.POSITIVE_INFINITY,
): Promise<{ readonly count: number; readonly end: Key }> {
  // Damaged rows are deleted too.
  const snapshot = engine.uncheckedSnapshot()
  const iterator = snapshot.iterate({ ...span, reverse: false })
  try {
    let end = span.start
    let count = 0
    while (count < max) {
      const chunk = await iterator.next(Math.min(SLICE_ENTRIES, max - count))
      if (chunk.length === 0) break
      for (const [key] of chunk) batch.delete(key)
      count += chunk.length
      end = `${chunk.at(-1)![0]}\x00`
    }
    return { count, end }
  } finally {
    await iterator.close()
    await snapshot.close()
  }
}

function nextTurn(clock: Clock): Promise<void> {
  return new Promise((resolve) => clock.defer(resolve))
}
