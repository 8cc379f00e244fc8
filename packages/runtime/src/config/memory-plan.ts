import { SESSIONS_FRACTION } from '@cordillera/replicas'
import { type RouterLimits, routerLimitsWithin } from '@cordillera/router'
import { RowCacheBudget } from '@cordillera/storage'
import { tableBytes } from '../leveldb/table-bytes.js'
import { type ProcessMemory, processMemory } from '../platform/process-memory.js'
import { type CacheSizes, clamp } from './cache-sizes.js'
import { UNLIMITED_DISK } from './disk-plan.js'

const MIB = 2 ** 20
/** The size of a table's index and Bloom filter in memory: 360 KiB for 8 MiB of JSON documents. */
const TABLE_INDEX_FRACTION = 360 / 8_192
/** The default of `classic-level`. Without a limit, memory would grow with the data. */
const OPEN_TABLES_MAX = 1_000
/** On a small volume, the memtables hold this many flushes, as they do by default. */
const MEMTABLE_FLUSHES = 4

/**
 * Every limit on the memory of a node, in bytes. With a server's defaults and at least 512 MiB,
 * they leave a sixth for Node.js, connections and garbage. See decision 0016.
 */
export function memoryLimits({ memoryMiB, rowCacheMiB = 0 }: CacheSizes, { bytes, heapBytes }: ProcessMemory) {
  const caches = memoryMiB * MIB
  // Flushing and resolving intents takes as much again. A large heap can spare more than a quarter.
  const intents = Math.floor(Math.min(Math.max(heapBytes / 4, (heapBytes - 256 * MIB) / 2), bytes / 6))
  return {
    memtables: caches / 2,
    /** LevelDB has two. Larger flushes delay log syncs, and the disk reserve is sized for these. */
    writeBuffers: Math.min(caches / 4, 64 * MIB),
    blockCache: Math.min((caches * 3) / 16, 1024 * MIB),
    logCache: Math.min(caches / 16, 16 * MIB),
    /** Without this, cached rows take a part of `memtables`. */
    rowCache: rowCacheMiB * MIB,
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
  /** For the memtables and the row cache. */
  readonly state: { readonly memoryBytesMax: number; readonly rowCacheBudget?: RowCacheBudget }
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
export function planMemory(sizes: CacheSizes, available = processMemory(), disk = UNLIMITED_DISK): MemoryPlan {
  const limits = memoryLimits(sizes, available)
  const flushBytes = Math.min(limits.writeBuffers / 2, disk.flushBytes)
  // Everything in the memtables is also in the log, and needs room for its flush.
  const memoryBytesMax = flushBytes < limits.writeBuffers / 2 ? MEMTABLE_FLUSHES * flushBytes : limits.memtables
  const indexBytes = Math.min(tableBytes(flushBytes), disk.tableBytes) * TABLE_INDEX_FRACTION
  const maxOpenFiles = Math.min(Math.floor(limits.tableIndexes / indexBytes), OPEN_TABLES_MAX)
  return {
    replicas: { stateFlushBytes: flushBytes, intentBytesMax: limits.intents },
    state: { memoryBytesMax, ...(limits.rowCache > 0 && { rowCacheBudget: sharedRowCacheBudget(limits.rowCache) }) },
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

let rowCacheBudget: RowCacheBudget | undefined

/** All nodes of the process share one budget. The first of them sets its size. */
function sharedRowCacheBudget(bytesMax: number): RowCacheBudget {
  rowCacheBudget ??= new RowCacheBudget(bytesMax)
  return rowCacheBudget
}
