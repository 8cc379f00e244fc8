import { SLOW_READS_AT_ONCE } from './state-engine.js'

/**
 * Concurrent reads take memory before it can be counted. This allows all {@link SLOW_READS_AT_ONCE}
 * for values of up to 64 KiB, and only one for the largest.
 */
const WINDOW_BYTES = 4 << 20

/**
 * Decides how many slow reads to start together. A value's size is unknown until it is in memory,
 * so the window starts small, shrinks after a large value, and doubles after small ones.
 */
export class ReadBatchSizer {
  keys = 8

  constructor(readonly keysMax = SLOW_READS_AT_ONCE) {}

  onRead(largestBytes: number): void {
    const fitting = Math.max(1, Math.floor(WINDOW_BYTES / largestBytes))
    this.keys = Math.min(fitting, 2 * this.keys, this.keysMax)
  }
}
