import { type StatsFs, statSync } from 'node:fs'
import { getOrAdd } from '@cordillera/base'

/** The usual size of a block. virtiofs counts in it too. */
const SMALL_BLOCK_BYTES = 4_096
/** The types of FUSE, which includes virtiofs, and of the layer that Docker Desktop puts on it. */
const VIRTIOFS_TYPES = [0x65_73_55_46, 0x6a_65_6a_63]
/** The program makes a single system call. The event loop waits for it, once per device. */
const STAT_TIMEOUT_MS = 2_000

const blockBytesByDevice = new Map<number, number>()

/**
 * The unit in which `statfs` counts blocks. On Linux that is `frsize`, whereas `bsize` is the best
 * size of a transfer, which on virtiofs is 256 times as large.
 *
 * Node.js 20 lacks `frsize`, so the program `stat` reads it there. A large `bsize` cannot simply
 * be capped, because ZFS and NFS really count in such blocks.
 */
export function blockBytesOf(path: string, { type, bsize, frsize }: StatsFs & { frsize?: number }): number {
  if (frsize) return frsize
  if (process.platform !== 'linux' || bsize <= SMALL_BLOCK_BYTES) return bsize
  const ask = (): number => tryRunStat(path) ?? (VIRTIOFS_TYPES.includes(type) ? SMALL_BLOCK_BYTES : bsize)
  return getOrAdd(blockBytesByDevice, statSync(path).dev, ask)
}

/** Undefined if the program is missing, as in a distroless image, or if it may not be started. */
function tryRunStat(path: string): number | undefined {
  const { execFileSync } = process.getBuiltinModule('node:child_process')
  try {
    const args = ['-f', '-c', '%S', '--', path]
    return (
      Number(execFileSync('stat', args, { encoding: 'utf8', stdio: 'pipe', timeout: STAT_TIMEOUT_MS })) || undefined
    )
  } catch {
    return undefined
  }
}
