const MIB = 1 << 20

/** The default of `classic-level`. */
export const WRITE_BUFFER_BYTES = 4 * MIB
/** Larger tables mean fewer files, but each compaction takes longer and needs more space. */
export const TABLE_BYTES = { min: 4 * MIB, max: 8 * MIB }

/**
 * Each compaction of level 0 rewrites up to two old tables, so a small write buffer needs small
 * tables.
 */
export function tableBytes(writeBufferBytes = WRITE_BUFFER_BYTES): number {
  return Math.min(Math.max(2 * writeBufferBytes, TABLE_BYTES.min), TABLE_BYTES.max)
}
