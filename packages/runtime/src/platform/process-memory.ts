import { totalmem } from 'node:os'
import { getHeapStatistics } from 'node:v8'
import { controlGroupsOf, memoryLimitOf } from './control-groups.js'

/** The memory that one process may use. */
export interface ProcessMemory {
  readonly bytes: number
  readonly heapBytes: number
}

/** `processes` divide the container among them. */
export function processMemory(processes = 1): ProcessMemory {
  return { bytes: availableBytes() / processes, heapBytes: getHeapStatistics().heap_size_limit }
}

/** The memory of the container, or else of the machine. `root` holds `proc` and `sys`. */
export function availableBytes(root = '/'): number {
  // Node.js misses the limits of parent groups, and takes a reservation for a limit. But only it can
  // read the groups under `--permission`.
  const limitBytes = memoryLimitOf(controlGroupsOf('memory', root))?.bytes ?? process.constrainedMemory()
  return Math.min(limitBytes || Number.POSITIVE_INFINITY, totalmem())
}
