import { statSync } from 'node:fs'
import { totalmem } from 'node:os'
import { dirname, join } from 'node:path'
import { getHeapStatistics } from 'node:v8'
import type { MemoryUse } from '@cordillera/node'
import { readText } from './available-cores.js'

/** How many processes the kernel has killed for lack of memory. */
export interface KillCounts {
  /** The counts start again when the machine boots. */
  readonly boot: string
  readonly machine: number
  /** A restarted container gets a new control group, which may have the same path. */
  readonly group?: { readonly path: string; readonly inode: number; readonly kills: number } | undefined
}

/** Reads what Linux knows about the memory of this process, with control groups v1 or v2. */
export class MemoryMeter {
  readonly #root: string
  /** The process's own control group, followed by the visible groups that contain it. */
  readonly #groups: string[] = []

  /** `root` holds `proc` and `sys`. */
  constructor(root = '/') {
    this.#root = root
    const memberships = readText(root, 'proc/self/cgroup')
    const v1 = /^\d+:(?:.*,)?memory(?:,.*)?:(.*)$/m.exec(memberships)?.[1]
    const own = v1 ?? /^0::(.*)$/m.exec(memberships)?.[1]
    if (!own?.startsWith('/')) return
    const mount = join(root, 'sys/fs/cgroup', v1 === undefined ? '' : 'memory')
    // A container may have its own group mounted as the root. The groups below are missing then.
    for (let group = own; ; group = dirname(group)) {
      if (readText(mount, group, 'memory.stat') !== '') this.#groups.push(join(mount, group))
      if (group === '/') break
    }
  }

  /** Measures the group with the lowest limit, or else the own group, or else the process. */
  use(): MemoryUse {
    const { used_heap_size: heapUsedBytes, heap_size_limit: heapLimitBytes } = getHeapStatistics()
    let limitBytes = totalmem()
    let tightest = this.#groups[0]
    for (const group of this.#groups) {
      const limit = Number.parseInt(readText(group, 'memory.max') || readText(group, 'memory.limit_in_bytes'), 10)
      if (limit <= limitBytes) [limitBytes, tightest] = [limit, group]
    }
    const usedBytes = (tightest !== undefined && unreclaimableBytes(tightest)) || process.memoryUsage.rss()
    return { usedBytes, limitBytes, heapUsedBytes, heapLimitBytes }
  }

  /** Undefined if the kernel does not count them. `path` defaults to the process's own group. */
  kills(path = this.#groups[0]): KillCounts | undefined {
    const machine = fieldOf(readText(this.#root, 'proc/vmstat'), 'oom_kill')
    if (machine === undefined) return undefined
    const boot = readText(this.#root, 'proc/sys/kernel/random/boot_id').trim()
    return { boot, machine, group: path === undefined ? undefined : killsInGroup(path) }
  }
}

/** Leaves out the file cache. It fills any limit, and the kernel drops it before it kills. */
function unreclaimableBytes(group: string): number {
  const stat = readText(group, 'memory.stat')
  const names = stat.includes('total_rss') ? ['total_rss', 'total_shmem'] : ['anon', 'shmem', 'sock']
  return names.reduce((sum, name) => sum + (fieldOf(stat, name) ?? 0), 0)
}

function killsInGroup(path: string): KillCounts['group'] {
  const kills = fieldOf(readText(path, 'memory.events') || readText(path, 'memory.oom_control'), 'oom_kill')
  const inode = kills === undefined ? undefined : statSync(path, { throwIfNoEntry: false })?.ino
  return kills === undefined || inode === undefined ? undefined : { path, inode, kills }
}

function fieldOf(text: string, name: string): number | undefined {
  const value = new RegExp(`^${name} (\\d+)$`, 'm').exec(text)?.[1]
  return value === undefined ? undefined : Number(value)
}
