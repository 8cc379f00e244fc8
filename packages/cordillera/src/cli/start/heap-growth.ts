import { getHeapStatistics, setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { availableBytes, busyMeter } from '@cordillera/runtime'

/** A node allocates up to 50 MB of buffers a second, so this takes seconds to fill. */
const TARGET_BYTES = 256 << 20
/** In a small container, garbage must leave room for the caches and for requests. */
const MEMORY_FRACTION = 1 / 8
/** Larger heaps, as with thousands of Raft groups, keep V8's default. */
const SMALL_BYTES = 80 << 20
/** With `SAMPLES`, this spans 12 s, so a brief lull does not change the setting. */
const SAMPLE_MS = 3_000
/** A less busy node has time to collect garbage. */
const BUSY_FRACTION = 0.2
/** The heap's size is judged by this many samples, and one busy sample among them is enough. */
const SAMPLES = 5
/** V8 starts a slow, incremental collection only after buffers have grown by this much. */
const V8_BUFFER_BYTES = 64 << 20
/** This is 21 MiB in a container of 512 MiB. From 1.5 GiB on, V8's own threshold is lower. */
const BUFFER_FRACTION = 1 / 24
/** A single large value leaves a dozen dead copies, so buffers pile up quickly. */
const BUFFER_SAMPLE_MS = 20
/** Forced collections take at most this fraction of the time. */
const COLLECTING_FRACTION = 0.1
/**
 * Once heap and buffers take this fraction of the memory, collections may take half of the time.
 */
const URGENT_MEMORY_FRACTION = 0.4
const URGENT_COLLECTING_FRACTION = 0.5
/**
 * V8 keeps the pages of a heap that has shrunk, and no statistic counts them. This slower kind of
 * collection returns them to the kernel.
 */
const RELEASE_PAGES = { type: 'major', execution: 'sync', flavor: 'last-resort' }

/**
 * Lets a busy node's heap grow further between full garbage collections, which otherwise take a
 * quarter of its CPU time. This affects the whole process. The library therefore never calls it.
 */
export function tuneHeapGrowth(processes = 1): void {
  const targetBytes = Math.min(TARGET_BYTES, (availableBytes() / processes) * MEMORY_FRACTION)
  const busyMs = busyMeter()
  let samples: { busyMs: number; bytes: number }[] = []
  const sample = (): void => {
    samples = [{ busyMs: busyMs(), bytes: getHeapStatistics().used_heap_size }, ...samples].slice(0, SAMPLES)
    const isBusy = samples.slice(1).some((older, i) => samples[i]!.busyMs - older.busyMs >= BUSY_FRACTION * SAMPLE_MS)
    // The smallest sample includes the least garbage.
    const leastBytes = Math.min(...samples.map(({ bytes }) => bytes))
    const percent = isBusy && samples.length === SAMPLES ? growingPercent(leastBytes, targetBytes) : 0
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

/** True if each process has less than 1.5 GiB. V8 would then leave too many dead buffers around. */
export function isMemoryTight(processes: number): boolean {
  return (availableBytes() / processes) * BUFFER_FRACTION < V8_BUFFER_BYTES
}

/**
 * In a small container, collects garbage as soon as buffers or unused pages of the heap pile up. A
 * large value leaves a dozen dead copies behind. This affects the whole process.
 */
export function releaseBuffersEarly(processes = 1): void {
  if (!isMemoryTight(processes)) return
  const bytesMax = availableBytes() / processes
  setFlagsFromString('--expose-gc')
  const collect: (options?: typeof RELEASE_PAGES) => void = runInNewContext('gc')
  let leastBytes = Number.POSITIVE_INFINITY
  const unusedBytesMax = bytesMax * BUFFER_FRACTION
  let mostHeapBytes = 0
  let last = { startMs: 0, tookMs: 0 }
  const sample = (): void => {
    const { external_memory: bytes, total_heap_size: heapBytes } = getHeapStatistics()
    const fraction =
      bytes + heapBytes > bytesMax * URGENT_MEMORY_FRACTION ? URGENT_COLLECTING_FRACTION : COLLECTING_FRACTION
    leastBytes = Math.min(leastBytes, bytes)
    mostHeapBytes = Math.max(mostHeapBytes, heapBytes)
    const hasHeapShrunk = mostHeapBytes - heapBytes >= unusedBytesMax
    if (bytes - leastBytes < unusedBytesMax && !hasHeapShrunk) return
    const startMs = performance.now()
    if (startMs < last.startMs + last.tookMs / fraction || process.memoryUsage.rss() < bytesMax / 3) return
    collect()
    if (hasHeapShrunk) {
      collect(RELEASE_PAGES)
      mostHeapBytes = 0
    }
    leastBytes = Number.POSITIVE_INFINITY
    last = { startMs, tookMs: performance.now() - startMs }
  }
  setInterval(sample, BUFFER_SAMPLE_MS).unref()
}
