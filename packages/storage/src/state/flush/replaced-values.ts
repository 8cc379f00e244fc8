import type { Key } from '@cordillera/base'
import { decodeStoredValue, type VersionedValue } from '@cordillera/ranges'
import { dataKey } from '../engine/engine-keys.js'
import { isReadFailure, readFailure } from '../engine/read-failure.js'
import type { StateEngine } from '../engine/state-engine.js'

/** A value that a flush is about to overwrite. Damage must not fail the flush, which repairs it. */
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
    if (keys.length === 1) return [unreadable(error)]
    const half = keys.length >> 1
    return (await fetchReplaced(engine, keys.slice(0, half))).concat(await fetchReplaced(engine, keys.slice(half)))
  } finally {
    await snapshot.close()
  }
}

function unreadable(error: unknown): 'unreadable' {
  if (isReadFailure(readFailure(error))) return 'unreadable'
  throw error
}
