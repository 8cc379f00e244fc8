import { getHeapStatistics, setFlagsFromString } from 'node:v8'
import { availableBytes } from '../config/memory-plan.js'

const TARGET_BYTES = 256 << 20
const MEMORY_SHARE = 1 / 8
/** Larger heaps, as with thousands of Raft groups, keep V8's default. */
const SMALL_BYTES = 80 << 20
const SAMPLE_MS = 10_000
/** Share of one core. A less busy node has time to collect garbage. */
const BUSY_SHARE = 0.2
/** Consecutive busy samples. By then, startup is over and the heap size has settled. */
const BUSY_SAMPLES = 3

/**
 * Lets a busy node's heap grow further between full garbage collections, which otherwise take a
 * quarter of its CPU time; see decision 0007. This affects the whole process.
 */
export function tuneHeapGrowth(processes = 1): void {
  const targetBytes = Math.min(TARGET_BYTES, (availableBytes() / processes) * MEMORY_SHARE)
  let before = process.cpuUsage()
  let sizes: number[] = []
  const sample = (): void => {
    const { user, system } = process.cpuUsage(before)
    before = process.cpuUsage()
    const isBusy = user + system >= BUSY_SHARE * SAMPLE_MS * 1_000
    sizes = isBusy ? [getHeapStatistics().used_heap_size, ...sizes].slice(0, BUSY_SAMPLES) : []
    // The smallest sample includes the least garbage.
    const percent = sizes.length < BUSY_SAMPLES ? 0 : growingPercent(Math.min(...sizes), targetBytes)
    setFlagsFromString(`--heap-growing-percent=${percent}`)
  }
  setInterval(sample, SAMPLE_MS).unref()
}

/** Returns 0, V8's default, if the heap is large or has no room to double. */
export function growingPercent(usedBytes: number, targetBytes: number): number {
  if (usedBytes > SMALL_BYTES) return 0
  const percent = Math.floor((targetBytes / usedBytes - 1) * 100)
  return percent >= 100 ? percent : 0
}
