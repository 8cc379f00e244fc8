import { totalmem } from 'node:os'
import { getHeapStatistics } from 'node:v8'

const MIB = 2 ** 20
export const MEMORY_MIB_MIN = 16
export const MEMORY_MIB_MAX = 16_384
/** The default of a node inside an application. The caches of `classic-level` take the same. */
export const EMBEDDED_MEMORY_MIB = 16
const SERVER_MEMORY_MIB = 256
/** The rest is for the JavaScript heap, requests, and garbage that is not collected yet. */
const SERVER_SHARE = 1 / 8

/** Divides `memoryMiB` among the caches and buffers of a node. See `decisions/0016-memory.md`. */
export function planMemory(memoryMiB: number) {
  const bytes = memoryMiB * MIB
  // Larger flushes delay log syncs, and the disk reserve is sized for this write buffer.
  const flushBytes = Math.min(bytes / 8, 32 * MIB)
  // The floor fits the largest value.
  const portBytes = Math.max(bytes, 64 * MIB, Math.min(128 * MIB, availableBytes() * SERVER_SHARE))
  return {
    flushBytes,
    state: { memoryBytesMax: bytes / 2 },
    /** LevelDB holds up to two write buffers. */
    engine: { writeBufferSize: flushBytes, cacheSize: Math.min((bytes * 3) / 16, 1024 * MIB) },
    logCacheBytes: Math.min(bytes / 16, 16 * MIB),
    /** On top of the caches, and only while clients need it. */
    httpBytes: portBytes,
    clientBytes: portBytes,
    /** For each peer. It reads on behalf of its own clients, whom no budget of this node counts. */
    links: { replyBytesMax: portBytes / 8 },
    /** An open connection takes memory that no budget counts, mostly for TLS. */
    httpConnectionsMax: Math.floor(availableBytes() / (256 * 1024)),
    peerConnectionsMax: Math.floor(availableBytes() / (512 * 1024)),
  }
}

/** The memory of the container, or else of the machine. */
export function availableBytes(): number {
  return Math.min(process.constrainedMemory() || Number.POSITIVE_INFINITY, totalmem())
}

export function serverMemoryMiB(bytes = availableBytes()): number {
  return Math.max(MEMORY_MIB_MIN, Math.min(SERVER_MEMORY_MIB, Math.floor((bytes * SERVER_SHARE) / MIB)))
}

/**
 * Memory for the unfinished transactions of a process that may use `bytes`. Flushing and resolving
 * them takes as much again. A large heap can spare more than a quarter.
 */
export function intentBytesMax(bytes = availableBytes(), heapBytes = getHeapStatistics().heap_size_limit): number {
  return Math.floor(Math.min(Math.max(heapBytes / 4, (heapBytes - 256 * MIB) / 2), bytes / 6))
}

/** The largest value that a process with `bytes` accepts. From 1.5 GiB on, every legal value fits. */
export function valueBytesMax(bytes = availableBytes()): number {
  return Math.max(MIB, Math.floor(bytes / 128))
}
