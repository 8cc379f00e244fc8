/** The sizes of a node's caches if its user gives none. See decision 0016. */
import { isMainThread } from 'node:worker_threads'
import { type ProcessMemory, processMemory } from '../platform/process-memory.js'

const MIB = 2 ** 20
/** Gives LevelDB two write buffers of 2 MiB. Each flush is that small, and costs a sync. */
export const MEMORY_MIB_MIN = 16
/** Long before this, all caches but the memtables have reached their own limits. */
export const MEMORY_MIB_MAX = 16_384
/** The default of a node inside an application. The caches of `classic-level` take the same. */
export const EMBEDDED_MEMORY_MIB = 16
/** With this much, the write buffers and the log cache reach their limits. */
const SERVER_MEMORY_MIB = 256
/** The rest is for the JavaScript heap, requests, and garbage that is not collected yet. */
const SERVER_FRACTION = 1 / 8
/** The part of `memoryMiB` that cached rows may take if they have no memory of their own. */
const ROWS_FRACTION = 1 / 4
/** Their own memory is at most these parts of the process's. The heap holds their keys. */
const OWN_ROWS_FRACTIONS = { bytes: 1 / 32, heapBytes: 1 / 16 }
/** A process gives rows their own memory if it has `fromMiB`, and gives them at most `maxMiB`. */
const OWN_ROWS = {
  /** With less, the other limits of a server leave no room. */
  server: { fromMiB: 2_560, maxMiB: 256 },
  /** This includes a machine of 2 GiB, whose kernel reports somewhat less. */
  embedded: { fromMiB: 1_536, maxMiB: 64 },
}

export interface CacheSizes {
  readonly memoryMiB: number
  /**
   * Memory for the row cache on top of `memoryMiB`, which all nodes of the process share. If this
   * is unset, cached rows count in `memoryMiB`.
   */
  readonly rowCacheMiB?: number | undefined
}

export function serverCacheSizes(available = processMemory()): CacheSizes {
  const memoryMiB = clamp((available.bytes * SERVER_FRACTION) / MIB, MEMORY_MIB_MIN, SERVER_MEMORY_MIB)
  return withRowCache(memoryMiB, available, 'server')
}

/** A worker thread gets only `memoryMiB`, because threads cannot share a row cache. */
export function embeddedCacheSizes(memoryMiB: number, available = processMemory()): CacheSizes {
  return isMainThread ? withRowCache(memoryMiB, available, 'embedded') : { memoryMiB }
}

function withRowCache(memoryMiB: number, { bytes, heapBytes }: ProcessMemory, kind: keyof typeof OWN_ROWS): CacheSizes {
  const { fromMiB, maxMiB } = OWN_ROWS[kind]
  const spareBytes = Math.min(bytes * OWN_ROWS_FRACTIONS.bytes, heapBytes * OWN_ROWS_FRACTIONS.heapBytes)
  const ownMiB = bytes < fromMiB * MIB ? 0 : clamp(spareBytes / MIB, 0, maxMiB)
  return { memoryMiB, rowCacheMiB: ownMiB > memoryMiB * ROWS_FRACTION ? ownMiB : undefined }
}

export function clamp(value: number, min: number, max: number): number {
  return Math.max(min, Math.min(max, Math.floor(value)))
}
