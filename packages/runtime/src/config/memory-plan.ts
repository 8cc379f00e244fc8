import { totalmem } from 'node:os'
import { getHeapStatistics } from 'node:v8'
import { SESSIONS_FRACTION } from '@cordillera/replicas'
import { type RouterLimits, routerLimitsWithin } from '@cordillera/router'
import { tableBytes } from '../leveldb/table-bytes.js'
import { UNLIMITED_DISK } from './disk-plan.js'

const MIB = 2 ** 20
/** Gives LevelDB two write buffers of 2 MiB. Each flush is that small, and costs a sync. */
export const MEMORY_MIB_MIN = 16
/** Long before this, all caches but the memtables have reached their own limits. */
export const MEMORY_MIB_MAX = 16_384
/** The default of a node inside an application. The caches of `classic-level` take the same. */
export const EMBEDDED_MEMORY_MIB = 16
/** With this much, the write buffers and the log cache reach their limits; see decision 0016. */
const SERVER_MEMORY_MIB = 256
/** The rest is for the JavaScript heap, requests, and garbage that is not collected yet. */
const SERVER_FRACTION = 1 / 8
/** The size of a table's index and Bloom filter in memory: 360 KiB for 8 MiB of JSON documents. */
const TABLE_INDEX_FRACTION = 360 / 8_192
/** The default of `classic-level`. Without a limit, memory would grow with the data. */
const OPEN_TABLES_MAX = 1_000
/** On a small volume, the memtables hold this many flushes, as they do by default. */
const MEMTABLE_FLUSHES = 4

/** The memory that one process may use. */
interface ProcessMemory {
  readonly bytes: number
  readonly heapBytes: number
}

/** `processes` divide the container among them. */
export function processMemory(processes = 1): ProcessMemory {
  return { bytes: availableBytes() / processes, heapBytes: getHeapStatistics().heap_size_limit }
}

/**
 * Every limit on the memory of a node, in bytes. With a server's defaults and at least 512 MiB,
 * they leave a sixth for Node.js, connections and garbage. See decision 0016.
 */
export function memoryLimits(memoryMiB: number, { bytes, heapBytes }: ProcessMemory) {
  const caches = memoryMiB * MIB
  // Flushing and resolving intents takes as much again. A large heap can spare more than a quarter.
  const intents = Math.floor(Math.min(Math.max(heapBytes / 4, (heapBytes - 256 * MIB) / 2), bytes / 6))
  return {
    memtables: caches / 2,
    /** LevelDB has two. Larger flushes delay log syncs, and the disk reserve is sized for these. */
    writeBuffers: Math.min(caches / 4, 64 * MIB),
    blockCache: Math.min((caches * 3) / 16, 1024 * MIB),
    logCache: Math.min(caches / 16, 16 * MIB),
    /** An open table keeps its index and its filter in memory, outside the block cache. */
    tableIndexes: Math.floor((bytes * 5) / 64),
    intents,
    dedupTables: intents * SESSIONS_FRACTION,
    /**
     * The `MemoryBudget` of all ports, and of scans. The floor fits a call with the largest value.
     */
    clients: Math.max(2 * caches, clamp(bytes / 4, 128 * MIB, 256 * MIB)),
    /** Operations that wait for their range. */
    router: clamp(bytes / 16, 64 * MIB, 160 * MIB),
    /** Messages that wait for other nodes. */
    links: clamp(bytes / 16, 32 * MIB, 512 * MIB),
  }
}

/** The options of a node's parts that depend on its memory. */
export interface MemoryPlan {
  readonly replicas: { readonly stateFlushBytes: number; readonly intentBytesMax: number }
  /** For the memtables. */
  readonly state: { readonly memoryBytesMax: number }
  /** For LevelDB, under the names of its own options. */
  readonly engine: { readonly writeBufferSize: number; readonly cacheSize: number; readonly maxOpenFiles: number }
  readonly logCacheBytes: number
  readonly router: RouterLimits
  /** The size of the `MemoryBudget` for clients. */
  readonly budgetBytes: number
  /** Messages that wait for other nodes. */
  readonly backlogBytesMax: number
  /** From 1.5 GiB on, every legal value fits. */
  readonly valueBytesMax: number
  /** An open connection takes memory that no budget counts, mostly for TLS. */
  readonly httpConnectionsMax: number
  readonly peerConnectionsMax: number
}

/** Turns {@link memoryLimits} into the options of a node's parts. A small volume lowers some. */
export function planMemory(memoryMiB: number, available = processMemory(), disk = UNLIMITED_DISK): MemoryPlan {
  const limits = memoryLimits(memoryMiB, available)
  const flushBytes = Math.min(limits.writeBuffers / 2, disk.flushBytes)
  // Everything in the memtables is also in the log, and needs room for its flush.
  const memoryBytesMax = flushBytes < limits.writeBuffers / 2 ? MEMTABLE_FLUSHES * flushBytes : limits.memtables
  const indexBytes = Math.min(tableBytes(flushBytes), disk.tableBytes) * TABLE_INDEX_FRACTION
  const maxOpenFiles = Math.min(Math.floor(limits.tableIndexes / indexBytes), OPEN_TABLES_MAX)
  return {
    replicas: { stateFlushBytes: flushBytes, intentBytesMax: limits.intents },
    state: { memoryBytesMax },
    engine: { writeBufferSize: flushBytes, cacheSize: limits.blockCache, maxOpenFiles },
    logCacheBytes: limits.logCache,
    router: routerLimitsWithin(limits.router),
    budgetBytes: limits.clients,
    backlogBytesMax: limits.links,
    valueBytesMax: Math.max(MIB, Math.floor(available.bytes / 128)),
    httpConnectionsMax: Math.floor(available.bytes / (256 * 1024)),
    peerConnectionsMax: Math.floor(available.bytes / (512 * 1024)),
  }
}

/** The memory of the container, or else of the machine. */
export function availableBytes(): number {
  return Math.min(process.constrainedMemory() || Number.POSITIVE_INFINITY, totalmem())
}

export function serverMemoryMiB(bytes = availableBytes()): number {
  return clamp((bytes * SERVER_FRACTION) / MIB, MEMORY_MIB_MIN, SERVER_MEMORY_MIB)
}

function clamp(value: number, min: number, max: number): number {
  return Math.max(min, Math.min(max, Math.floor(value)))
}
