import type { Key } from '@cordillera/base'
import { type KeySpan, PREFIXED_KEY_BYTES_MAX } from '@cordillera/ranges'

/**
 * The size on disk of one step of a requested compaction. A step cannot be interrupted, but it
 * rewrites whole tables, so far smaller ones would rewrite the same tables again and again.
 */
export const COMPACTION_STEP_BYTES = 64 << 20
/** A step may miss its size by this much. More precision would cost more estimates. */
const TOLERANCE_BYTES = COMPACTION_STEP_BYTES / 4

/**
 * Returns the end of the span's first step, which is always after its start. It finds that key byte
 * by byte, by bisection. It reads no rows, because the span may hold only deleted ones.
 */
export async function endOfCompactionStep(span: KeySpan, bytesOf: (span: KeySpan) => Promise<number>): Promise<Key> {
  const { start } = span
  let { end } = span
  if ((await bytesOf(span)) <= COMPACTION_STEP_BYTES + TOLERANCE_BYTES) return end
  for (let prefix = ''; prefix.length < PREFIXED_KEY_BYTES_MAX;) {
    let [low, high] = [-1, 256]
    while (high - low > 1) {
      const byte = (low + high) >> 1
      const probe = prefix + String.fromCharCode(byte)
      const bytes = probe >= end ? Infinity : probe <= start ? 0 : await bytesOf({ start, end: probe })
      if (Math.abs(bytes - COMPACTION_STEP_BYTES) <= TOLERANCE_BYTES) return probe
      if (bytes < COMPACTION_STEP_BYTES) low = byte
      else high = byte
      if (high === byte && probe < end) end = probe
    }
    if (low === -1) break
    prefix += String.fromCharCode(low)
  }
  // One key is so large that the step is too small without it, and too large with it.
  return end
}
