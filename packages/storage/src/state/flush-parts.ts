import { assert } from '@cordillera/base'
import type { Generation, PlaceList } from './memtable.js'
import type { TakenCut } from './pending-flush.js'
import type { LiveReplica } from './replica-catalog.js'

/** One atomic batch of a flush: some replicas and all their writes. */
export interface FlushPart {
  readonly replicas: readonly LiveReplica[]
  readonly places: readonly PlaceList[]
}

/**
 * Divides a flush into parts of about `bytesMax`. No replica spans two parts, so each is consistent
 * after a crash. A flush that includes a split or merge is never divided.
 */
export function divideCut(
  { advanced, hasMovedKeys, forsaken }: TakenCut,
  generation: Generation,
  bytesMax: number,
): readonly FlushPart[] {
  const byRange = generation.placesByRange()
  let fed = 0
  for (const rangeId of forsaken) {
    for (const list of byRange.get(rangeId) ?? []) fed += list.length
    byRange.delete(rangeId)
  }
  if (hasMovedKeys || generation.distinctBytes <= bytesMax)
    return [{ replicas: advanced, places: [...byRange.values()].flat() }]
  const keysMax = (generation.writes.keyCount * bytesMax) / generation.distinctBytes
  const parts: FlushPart[] = []
  let replicas: LiveReplica[] = []
  let places: PlaceList[] = []
  let keys = 0
  for (const replica of advanced) {
    replicas.push(replica)
    for (const list of byRange.get(replica.descriptor.rangeId) ?? []) {
      places.push(list)
      keys += list.length
    }
    if (keys < keysMax && replica !== advanced[advanced.length - 1]) continue
    parts.push({ replicas, places })
    fed += keys
    replicas = []
    places = []
    keys = 0
  }
  assert(fed === generation.writes.keyCount, 'whoever was written to has advanced')
  return parts
}
