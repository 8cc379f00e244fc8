import { type StatsFs, statfsSync } from 'node:fs'
import { statfs } from 'node:fs/promises'
import { dirname } from 'node:path'

export interface Volume {
  readonly sizeBytes: number
  /** Excludes the blocks that are reserved for root. */
  readonly freeBytes: number
}

const UNKNOWN: Volume = { sizeBytes: Number.POSITIVE_INFINITY, freeBytes: Number.POSITIVE_INFINITY }

export async function measureVolume(path: string): Promise<Volume> {
  return volumeOf(await statfs(path))
}

/** Blocks, and never throws. A volume that cannot be measured counts as unlimited. */
export function freeBytesAt(path: string): number {
  try {
    return volumeOf(statfsSync(path)).freeBytes
  } catch {
    return UNKNOWN.freeBytes
  }
}

/** ramfs and some FUSE and network file systems report a size of 0. They count as unlimited. */
function volumeOf({ blocks, bavail, bsize, frsize = bsize }: StatsFs): Volume {
  if (blocks === 0) return UNKNOWN
  // `bsize` is the best size of a transfer, which on virtiofs is 256 blocks. It stands in only
  // because Bun 1.4 lacks `frsize`.
  return { sizeBytes: blocks * frsize, freeBytes: bavail * frsize }
}

/** The size of the volume on which a directory is, or would be created. Never rejects. */
export async function volumeBytesAt(path: string): Promise<number> {
  try {
    return (await measureVolume(path)).sizeBytes
  } catch (error) {
    const hasParent = (error as NodeJS.ErrnoException).code === 'ENOENT' && dirname(path) !== path
    return hasParent ? volumeBytesAt(dirname(path)) : UNKNOWN.sizeBytes
  }
}
