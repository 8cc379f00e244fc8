import { totalmem } from 'node:os'
import { getHeapStatistics, setFlagsFromString } from 'node:v8'

/**
 * How much a busy node's process may gather before V8 looks for garbage everywhere.
 *
 * V8 does so when what has survived since the last time, the memory of buffers included, comes to a share of what the objects take. A
 * node has few objects, and lets much memory pass that lives for seconds: with 35 MiB of objects that was two to three times a second,
 * for a quarter of the processor time of a loaded node. `--initial-old-space-size` would be the flag for it, but V8 reads it
 * before any JavaScript runs; the share it reads every time. Buffers alone make V8 look as well, every two to three seconds under load: no
 * flag changes that.
 */
const ROOM_BYTES = 256 << 20
/** No more than this share of the machine's memory, or of what the process may have of it. */
const MEMORY_SHARE = 1 / 8
/** Thousands of groups have more objects than this: V8 decides on their heap as ever. */
const SMALL_BYTES = 80 << 20
const LOOK_MS = 10_000
/** Of a core. Whoever has less to do has time for garbage, and no reason to hold any. */
const BUSY_SHARE = 0.2
/** So often in a row: a start is over by then, and the heap has the size that it will have. */
const BUSY_LOOKS = 3

/** For a process that is a node and nothing else. Ends with it. */
export function keepHeapRoom(): void {
  const constrained = process.constrainedMemory() ?? 0
  const memory = constrained > 0 ? Math.min(constrained, totalmem()) : totalmem()
  const roomBytes = Math.min(ROOM_BYTES, memory * MEMORY_SHARE)
  let before = process.cpuUsage()
  /** What the heap had at the last looks while the node was busy, without a break. */
  let sizes: number[] = []
  const look = (): void => {
    const { user, system } = process.cpuUsage(before)
    before = process.cpuUsage()
    const isBusy = user + system >= BUSY_SHARE * LOOK_MS * 1_000
    sizes = isBusy ? [getHeapStatistics().used_heap_size, ...sizes].slice(0, BUSY_LOOKS) : []
    // Some of them had garbage in them.
    const percent = sizes.length < BUSY_LOOKS ? 0 : growingPercent(Math.min(...sizes), roomBytes)
    setFlagsFromString(`--heap-growing-percent=${percent}`)
  }
  setInterval(look, LOOK_MS).unref()
}

/** By how much a small heap may grow to have `roomBytes`; 0, as V8 sees fit, for others, and where that would not be twice as much. */
export function growingPercent(usedBytes: number, roomBytes: number): number {
  if (usedBytes > SMALL_BYTES) return 0
  const percent = Math.floor((roomBytes / usedBytes - 1) * 100)
  return percent >= 100 ? percent : 0
}
