import { defaultReserveBytes } from '@cordillera/replicas'

const MIB = 2 ** 20
/** Smaller files and flushes would cost more in syncs than they save in space. */
const PIECE_BYTES_MIN = 256 << 10
/** LevelDB allows no smaller tables. */
const TABLE_BYTES_MIN = MIB

export type DiskPlan = ReturnType<typeof planDisk>

/**
 * Upper limits for everything that takes space besides the data, as shares of the volume. From
 * 16 GiB on, none of them binds. Stores that share a volume each pass their part of it.
 */
export function planDisk(volumeBytes: number, reserveBytes = defaultReserveBytes(volumeBytes)) {
  const share = (divisor: number, bytesMin: number): number =>
    Math.max(bytesMin, 2 ** Math.floor(Math.log2(volumeBytes / divisor)))
  return {
    reserveBytes,
    /** A flush needs three times its size. */
    flushBytes: share(256, PIECE_BYTES_MIN),
    /** A compaction needs room for sixteen tables. */
    tableBytes: share(512, TABLE_BYTES_MIN),
    log: {
      /** A busy log has about six files. */
      grownSegmentBytes: share(128, PIECE_BYTES_MIN),
      logBytesMax: Math.min(share(8, 8 * PIECE_BYTES_MIN), 2048 * MIB),
    },
  }
}

/** For a store that writes no files. */
export const UNLIMITED_DISK = planDisk(Number.POSITIVE_INFINITY)
