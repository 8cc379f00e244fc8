import type { NodeId } from '@cordillera/base'

export interface FlushLimits {
  readonly stateFlushBytes: number
  readonly stateFlushMs: number
}

export interface MemtableUsage {
  /** Counts only the newest version of each key. */
  readonly bytesToFlush: number
  readonly unflushedBytes: number
  /** Total of all flushes so far. */
  readonly flushedBytes: number
  /** Time since the last flush began. */
  readonly ageMs: number
}

/**
 * Lets hot keys be overwritten in memory, at the price of twice the memory and twice the replay.
 */
const UNFLUSHED_MAX = 2
/**
 * A flush stops waiting for the safe point once the memtables hold this many times
 * `stateFlushBytes`. Overwrites start a flush only at {@link UNFLUSHED_MAX} times that size, so
 * this must be larger. Otherwise such a flush could hardly wait.
 */
export const WAITING_FLUSHES_MAX = 3
/** The fractional parts of multiples of the golden ratio are evenly spread. */
const SPREAD = (Math.sqrt(5) - 1) / 2
/** A smaller fraction of `stateFlushBytes` is not worth a flush. */
const LEAST_FRACTION = 1 / 4

/**
 * Decides whether the memtable is large or old enough to flush.
 *
 * Overwritten values are not flushed, but they take memory and are replayed after a crash. So they
 * trigger a flush only at {@link UNFLUSHED_MAX} times the usual size.
 *
 * Replicas receive the same writes, so their stores would all flush, and slow their logs, at once.
 * Each node therefore has its own phase for both size and age.
 */
export function isFlushDue(
  node: NodeId,
  { stateFlushBytes, stateFlushMs }: FlushLimits,
  store: MemtableUsage,
): boolean {
  const { bytesToFlush, unflushedBytes, flushedBytes, ageMs } = store
  if (unflushedBytes === 0) return false
  const phase = (node * SPREAD) % 1
  const passed = (flushedBytes / stateFlushBytes + phase) % 1
  const fraction = 1 - passed < LEAST_FRACTION ? 2 - passed : 1 - passed
  return (
    bytesToFlush >= fraction * stateFlushBytes ||
    unflushedBytes >= UNFLUSHED_MAX * fraction * stateFlushBytes ||
    ageMs >= (1 - phase / 4) * stateFlushMs
  )
}
