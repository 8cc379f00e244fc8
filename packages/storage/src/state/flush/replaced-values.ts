import { hasCode, type Key, keyAfter } from '@cordillera/base'
import { decodeStoredValue, type VersionedValue } from '@cordillera/ranges'
import { dataKey, dataSpan, keyOfData } from '../engine/engine-keys.js'
import { isReadFailure, readFailure } from '../engine/read-failure.js'
import { edgeKey } from '../engine/read-rows.js'
import type { BoundedSpan, StateEngine } from '../engine/state-engine.js'

/**
 * A value that a flush is about to overwrite. Damage must not fail the flush, which repairs it.
 * A read that may succeed later throws `UNAVAILABLE` instead, because that value is still intact.
 */
export type ReplacedValue = VersionedValue | 'unreadable' | undefined

export function getReplaced(engine: StateEngine, key: Key): ReplacedValue {
  try {
    const stored = engine.get(dataKey(key))
    return stored && decodeStoredValue(stored)
  } catch (error) {
    return unreadable(error)
  }
}

/** Never blocks the event loop. */
export async function fetchReplaced(engine: StateEngine, keys: readonly Key[]): Promise<ReplacedValue[]> {
  const snapshot = engine.snapshot()
  try {
    return (await snapshot.getMany(keys.map(dataKey))).map((stored) => stored && decodeStoredValue(stored))
  } catch (error) {
    const damaged = unreadable(error)
    if (keys.length === 1) return [damaged]
    const half = keys.length >> 1
    return (await fetchReplaced(engine, keys.slice(0, half))).concat(await fetchReplaced(engine, keys.slice(half)))
  } finally {
    await snapshot.close()
  }
}

/**
 * These reads block the event loop and their values stay in memory, so large ones end a batch
 * early.
 */
const READ_BYTES_MAX = 2 << 20

export const NO_GAP: BoundedSpan = { start: '', end: '' }

/**
 * Returns the keys at the end of `[first, last]` that have no value to replace. For a load in key
 * order, this one seek saves a read per key, and the compactions that such reads trigger.
 */
export async function findGap(engine: StateEngine, first: Key, last: Key): Promise<BoundedSpan> {
  if (first > last) return NO_GAP
  const end = keyAfter(last)
  try {
    const stored = await edgeKey(engine, { reverse: true, ...dataSpan({ start: first, end }) })
    return { start: stored === undefined ? first : keyAfter(keyOfData(stored)), end }
  } catch (error) {
    // Without a gap, the flush reads each value.
    if (isReadFailure(readFailure(error))) return NO_GAP
    throw error
  }
}

function unreadable(error: unknown): 'unreadable' {
  const failure = readFailure(error)
  if (hasCode(failure, 'STATE_DAMAGED')) return 'unreadable'
  throw failure
}

/** Reads at least one key, and stops once the values are large or the engine has become slow. */
export function getFirstReplaced(engine: StateEngine, keys: readonly Key[]): ReplacedValue[] {
  const values: ReplacedValue[] = []
  let bytes = 0
  for (const key of keys) {
    const older = getReplaced(engine, key)
    values.push(older)
    if (typeof older === 'object') bytes += older.value.length
    if (bytes >= READ_BYTES_MAX || engine.isSlow) break
  }
  return values
}
