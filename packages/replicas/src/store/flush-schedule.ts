import type { NodeId } from '@cordillera/base'

/**
 * Decides when a store flushes its memtable: at a certain size, or at a certain age.
 *
 * A flush writes only the newest version of every key, so overwritten values do not hurry it. But
 * all unflushed writes take memory and are replayed after a crash. So a flush begins at the latest
 * when they reach {@link UNFLUSHED_MAX} times its size.
 *
 * The replicas of a range take in the same writes, so their stores would be due together, and the
 * logs of a majority would wait for their disks at once. A store therefore flushes where the bytes
 * that it ever wrote pass a multiple of the flush's size, moved by a share of it that is the node's
 * own: it comes back there after a flush that somebody else wanted. And each node has an age of its
 * own. See decisions/0007.
 */
export interface FlushLimits {
  readonly stateFlushBytes: number
  readonly stateFlushMs: number
}

export interface Unflushed {
  /** Of the newest version of every key. */
  readonly bytesToFlush: number
  readonly unflushedBytes: number
  /** What all flushes so far had to write. */
  readonly flushedBytes: number
  /** Since the last flush began. */
  readonly ageMs: number
}

export const UNFLUSHED_MAX = 2
/** Multiples of the golden ratio, less the whole ones, lie apart. */
const SPREAD = (Math.sqrt(5) - 1) / 2
/** Of a flush's size; less is not worth one. */
const LEAST_SHARE = 1 / 4

/** Whether a flush is due of the store of this node. */
export function isFlushDue(node: NodeId, { stateFlushBytes, stateFlushMs }: FlushLimits, store: Unflushed): boolean {
  const { bytesToFlush, unflushedBytes, flushedBytes, ageMs } = store
  if (unflushedBytes === 0) return false
  const phase = (node * SPREAD) % 1
  const passed = (flushedBytes / stateFlushBytes + phase) % 1
  const share = 1 - passed < LEAST_SHARE ? 2 - passed : 1 - passed
  return (
    bytesToFlush >= share * stateFlushBytes ||
    unflushedBytes >= UNFLUSHED_MAX * share * stateFlushBytes ||
    ageMs >= (1 - phase / 4) * stateFlushMs
  )
}
