import { statSync } from 'node:fs'
import { totalmem } from 'node:os'
import { getHeapStatistics } from 'node:v8'
import type { MemoryUse } from '@cordillera/node'
import { type ControlGroups, controlGroupsOf, fieldOf, memoryLimitOf, readText } from './control-groups.js'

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
  readonly #groups: ControlGroups
  /** The innermost group that counts this process's memory. */
  readonly #own: string | undefined

  /** `root` holds `proc` and `sys`. */
  constructor(root = '/') {
    this.#root = root
    this.#groups = controlGroupsOf('memory', root)
    this.#own = this.#groups.paths.find((path) => readText(path, 'memory.stat') !== '')
  }

  /** Measures the group with the lowest limit, or else the own group, or else the process. */
  use(): MemoryUse {
    const { used_heap_size: heapUsedBytes, heap_size_limit: heapLimitBytes } = getHeapStatistics()
    const limit = memoryLimitOf(this.#groups)
    const limitBytes = Math.min(limit?.bytes ?? Number.POSITIVE_INFINITY, totalmem())
    const tightest = limitBytes === limit?.bytes ? limit.path : this.#own
    const usedBytes = (tightest !== undefined && unreclaimableBytes(tightest)) || process.memoryUsage.rss()
    return { usedBytes, limitBytes, heapUsedBytes, heapLimitBytes }
  }

  /** Undefined if the kernel does not count them. `path` defaults to the process's own group. */
  kills(path = this.#own): KillCounts | undefined {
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
