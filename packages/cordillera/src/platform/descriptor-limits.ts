import { readFileSync } from 'node:fs'

/**
 * How many connections each port takes, from the number of files that the process may open.
 *
 * Every connection takes a descriptor. Without these limits, idle connections could use them all
 * up, and the log could not create its next segment.
 */
export interface DescriptorLimits {
  readonly openFilesMax: number
  readonly httpConnectionsMax: number
  readonly peerConnectionsMax: number
}

/**
 * Descriptors that no connection takes: Node.js itself (about 25), two for each of the log's 33
 * segments, the state database, and some spare ones. LevelDB maps its table files into memory, so
 * those hold no descriptors.
 */
const RESERVED = 160
/**
 * Assumed if the platform does not say. Node.js raises its soft limit to the hard one at start.
 */
const OPEN_FILES_MAX = 4_096
const HTTP_CONNECTIONS_MAX = 20_000
const PEER_CONNECTIONS_MAX = 4_096
/** A node with fewer connections would be useless. */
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

/** `RLIMIT_NOFILE`, which Node.js has no function for. */
function readOpenFilesMax(): number {
  try {
    const soft = /^Max open files +(\S+)/m.exec(readFileSync('/proc/self/limits', 'utf8'))?.[1]
    return soft === 'unlimited' ? Number.POSITIVE_INFINITY : Number(soft ?? OPEN_FILES_MAX)
  } catch {
    return OPEN_FILES_MAX
  }
}
