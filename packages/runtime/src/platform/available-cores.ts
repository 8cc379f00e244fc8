import { readFileSync } from 'node:fs'
import { availableParallelism } from 'node:os'
import { dirname, join } from 'node:path'
import { performance } from 'node:perf_hooks'

/** The cores that this process may use. Node.js 20 ignores the CPU limit of a container. */
export function availableCores(): number {
  return Math.max(1, Math.floor(Math.min(availableParallelism(), containerCores())))
}

/**
 * The lowest CPU limit of the process's control groups, v1 or v2, or `Infinity`. `root` holds
 * `proc` and `sys`.
 */
export function containerCores(root = '/'): number {
  const memberships = readText(root, 'proc/self/cgroup')
  const v1 = /^\d+:(?:.*,)?cpu(?:,.*)?:(.*)$/m.exec(memberships)?.[1]
  const mount = join(root, 'sys/fs/cgroup', v1 === undefined ? '' : 'cpu')
  let cores = Number.POSITIVE_INFINITY
  // A container may have its own group mounted as the root. The groups below are missing then.
  for (let group = v1 ?? /^0::(.*)$/m.exec(memberships)?.[1] ?? '/'; ; group = dirname(group)) {
    const files = v1 === undefined ? ['cpu.max'] : ['cpu.cfs_quota_us', 'cpu.cfs_period_us']
    // Without a limit, the quota is "max" or -1.
    const [quota, period] = files.flatMap((file) => readText(mount, group, file).split(' ')).map(Number)
    if (quota! / period! > 0) cores = Math.min(cores, quota! / period!)
    if (group === dirname(group)) return cores
  }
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

/** Returns an empty string if the file is missing or hidden, as in `/proc` after a process ends. */
export function readText(...path: string[]): string {
  try {
    return readFileSync(join(...path), 'utf8')
  } catch {
    return ''
  }
}
