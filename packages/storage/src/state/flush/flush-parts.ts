import { assert } from '@cordillera/base'
import type { Memtable, SlotList } from '../memtable/memtable.js'
import type { LiveReplica } from '../replica-catalog.js'
import type { FlushContents } from './dirty-replica-tracker.js'

/** One atomic batch of a flush: some replicas and all their writes. */
export interface FlushPart {
  readonly replicas: readonly LiveReplica[]
  readonly slots: readonly SlotList[]
}

/**
 * Divides a flush into parts of about `bytesMax`. No replica spans two parts, so each is consistent
 * after a crash. A flush that includes a split or merge is never divided.
 */
export function divideFlush(contents: FlushContents, memtable: Memtable, bytesMax: number): readonly FlushPart[] {
  const { dirty, hasMovedKeys, excluded } = contents
  const byRange = memtable.slotsByRange()
  let assigned = 0
  for (const rangeId of excluded) {
    for (const list of byRange.get(rangeId) ?? []) assigned += list.length
    byRange.delete(rangeId)
  }
  if (hasMovedKeys || dirty.length === 0 || memtable.distinctBytes <= bytesMax)
    return [{ replicas: dirty, slots: [...byRange.values()].flat() }]
  const keysMax = (memtable.writes.keyCount * bytesMax) / memtable.distinctBytes
  const parts: FlushPart[] = []
  let replicas: LiveReplica[] = []
  let slots: SlotList[] = []
  let keys = 0
  for (const replica of dirty) {
    replicas.push(replica)
    for (const list of byRange.get(replica.descriptor.rangeId) ?? []) {
      slots.push(list)
      keys += list.length
    }
    if (keys < keysMax && replica !== dirty[dirty.length - 1]) continue
    parts.push({ replicas, slots })
    assigned += keys
    replicas = []
    slots = []
    keys = 0
  }
  assert(assigned === memtable.writes.keyCount, 'every written key belongs to a dirty replica')
  return parts
}
