import { defaultReserveBytes } from '@cordillera/replicas'

const MIB = 2 ** 20
/** Smaller files and flushes would cost more in syncs than they save in space. */
const PIECE_BYTES_MIN = 256 << 10
/** LevelDB allows no smaller tables. */
const TABLE_BYTES_MIN = MIB

export interface DiskPlan {
  /** Puts are refused below this much free space. */
  readonly reserveBytes: number
  /** The size of one flush. A flush needs three times its size. */
  readonly flushBytes: number
  /** The size of one LevelDB table. A compaction needs room for sixteen tables. */
  readonly tableBytes: number
  readonly log: {
    /** The size of a busy log's segments. Such a log has about six files. */
    readonly grownSegmentBytes: number
    readonly logBytesMax: number
  }
}

/**
 * Upper limits for everything that takes space besides the data, as fractions of the volume. From
 * 16 GiB on, none of them binds. Stores that share a volume each pass their part of it. Fractions
 * of the free space would not work, because LevelDB's sizes are fixed while it is open.
 */
export function planDisk(volumeBytes: number, reserveBytes = defaultReserveBytes(volumeBytes)): DiskPlan {
  const fraction = (divisor: number, bytesMin: number): number =>
    Math.max(bytesMin, 2 ** Math.floor(Math.log2(volumeBytes / divisor)))
  return {
    reserveBytes,
    flushBytes: fraction(256, PIECE_BYTES_MIN),
    tableBytes: fraction(512, TABLE_BYTES_MIN),
    log: {
      grownSegmentBytes: fraction(128, PIECE_BYTES_MIN),
      logBytesMax: Math.min(fraction(8, 8 * PIECE_BYTES_MIN), 2048 * MIB),
    },
  }
}

/** For a store that writes no files. */
export const UNLIMITED_DISK = planDisk(Number.POSITIVE_INFINITY)
