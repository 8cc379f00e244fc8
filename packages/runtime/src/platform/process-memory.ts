import { totalmem } from 'node:os'
import { getHeapStatistics } from 'node:v8'

/** The memory that one process may use. */
export interface ProcessMemory {
  readonly bytes: number
  readonly heapBytes: number
}

/** `processes` divide the container among them. */
export function processMemory(processes = 1): ProcessMemory {
  return { bytes: availableBytes() / processes, heapBytes: getHeapStatistics().heap_size_limit }
}

/** The memory of the container, or else of the machine. */
export function availableBytes(): number {
  return Math.min(process.constrainedMemory() || Number.POSITIVE_INFINITY, totalmem())
}
