import { readFileSync } from 'node:fs'

/** Connection limits that leave the log enough file descriptors; see decision 0008. */
export interface DescriptorLimits {
  readonly openFilesMax: number
  readonly httpConnectionsMax: number
  readonly peerConnectionsMax: number
}

/**
 * Covers Node.js (about 25), two for each of the log's 33 segments, LevelDB and some spare ones.
 * LevelDB's tables need none, because it maps them into memory.
 */
const RESERVED = 160
/** Assumed if the limit is unknown. Node.js raises its soft limit to the hard one at startup. */
const OPEN_FILES_MAX = 4_096
const HTTP_CONNECTIONS_MAX = 20_000
const PEER_CONNECTIONS_MAX = 4_096
const CONNECTIONS_MIN = 16

export function descriptorLimits(openFilesMax = readOpenFilesMax()): DescriptorLimits {
  const free = openFilesMax - RESERVED
  const share = (part: number, max: number): number => Math.max(CONNECTIONS_MIN, Math.min(max, Math.floor(free * part)))
  return {
    openFilesMax,
    httpConnectionsMax: share(0.75, HTTP_CONNECTIONS_MAX),
    peerConnectionsMax: share(0.25, PEER_CONNECTIONS_MAX),
  }
}

/** Node.js has no API for `RLIMIT_NOFILE`. */
export function readOpenFilesMax(): number {
  try {
    const soft = /^Max open files +(\S+)/m.exec(readFileSync('/proc/self/limits', 'utf8'))?.[1]
    return soft === 'unlimited' ? Number.POSITIVE_INFINITY : Number(soft ?? OPEN_FILES_MAX)
  } catch {
    return OPEN_FILES_MAX
  }
}
