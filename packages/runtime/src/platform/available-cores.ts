import { availableParallelism } from 'node:os'
import { performance } from 'node:perf_hooks'
import { containerCores } from './control-groups.js'

/** The cores that this process may use. Node.js misses CPU limits under version 1 of cgroups. */
export function availableCores(): number {
  return Math.max(1, Math.floor(Math.min(availableParallelism(), containerCores())))
}

/** A limit can change while the process runs. */
const LIMIT_READ_MS = 10_000

/**
 * Returns a function that tells how long the process has been busy in all. Busy means that the
 * event loop works, or that all threads together use the CPU limit. Under a small limit, garbage
 * collection and LevelDB can use it up while the event loop seems to wait.
 */
export function busyMeter(readCores = containerCores, readTimes = processTimes): () => number {
  let before = readTimes()
  let readAtMs = Number.NEGATIVE_INFINITY
  let cores = Number.POSITIVE_INFINITY
  let busyMs = 0
  return () => {
    const now = readTimes()
    if (now.upMs - readAtMs >= LIMIT_READ_MS) [cores, readAtMs] = [readCores(), now.upMs]
    busyMs += Math.max(now.loopMs - before.loopMs, (now.cpuMs - before.cpuMs) / cores)
    before = now
    return busyMs
  }
}

function processTimes(): { upMs: number; loopMs: number; cpuMs: number } {
  const { idle, active } = performance.eventLoopUtilization()
  const { user, system } = process.cpuUsage()
  return { upMs: idle + active, loopMs: active, cpuMs: (user + system) / 1_000 }
}
