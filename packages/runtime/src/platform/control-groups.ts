import { readFileSync } from 'node:fs'
import { dirname, join } from 'node:path'

/** The control groups in which Linux limits one resource of this process. */
export interface ControlGroups {
  readonly version: 1 | 2
  /**
   * The directories of the process's own group and of those that contain it. A container may have
   * its own group mounted as the root, and all but the last are missing then.
   */
  readonly paths: readonly string[]
}

export interface MemoryLimit {
  /** `Infinity`, or more than any machine has, if there is no limit. */
  readonly bytes: number
  /** The outermost visible group that has this limit. */
  readonly path: string
}

/** `root` holds `proc` and `sys`. */
export function controlGroupsOf(controller: 'cpu' | 'memory', root = '/'): ControlGroups {
  const memberships = readText(root, 'proc/self/cgroup')
  const v1 = new RegExp(`^\\d+:(?:[^:\\n]*,)?${controller}(?:,[^:\\n]*)?:(/.*)$`, 'm').exec(memberships)?.[1]
  const own = v1 ?? /^0::(\/.*)$/m.exec(memberships)?.[1]
  if (own === undefined) return { version: 2, paths: [] }
  const mount = join(root, 'sys/fs/cgroup', v1 === undefined ? '' : controller)
  const paths = [join(mount, own)]
  for (let group = own; group !== '/'; group = dirname(group)) paths.push(join(mount, dirname(group)))
  return { version: v1 === undefined ? 2 : 1, paths }
}

/** The lowest CPU limit of the process's control groups, or `Infinity`. */
export function containerCores(root = '/'): number {
  const { version, paths } = controlGroupsOf('cpu', root)
  const files = version === 2 ? ['cpu.max'] : ['cpu.cfs_quota_us', 'cpu.cfs_period_us']
  return lowestLimit(
    paths.map((path) => {
      const [quota, period] = files.flatMap((file) => readText(path, file).split(' ')).map(Number)
      return quota! / period!
    }),
  )
}

/**
 * The lowest limit at which the kernel kills or throttles. A reservation is no limit, because a
 * group may exceed it. Undefined if no group is visible.
 */
export function memoryLimitOf({ version, paths }: ControlGroups): MemoryLimit | undefined {
  const files = version === 2 ? ['memory.max', 'memory.high'] : ['memory.limit_in_bytes']
  const visible = paths.filter((path) => readText(path, files[0]!) !== '')
  const [own] = visible
  if (own === undefined) return undefined
  // Version 1 also tells the limit of the groups that a container cannot see.
  const inherited = version === 1 ? fieldOf(readText(own, 'memory.stat'), 'hierarchical_memory_limit') : undefined
  let lowest: MemoryLimit = { bytes: inherited ?? Number.POSITIVE_INFINITY, path: own }
  for (const path of visible) {
    const bytes = lowestLimit(files.map((file) => Number(readText(path, file))))
    if (bytes <= lowest.bytes) lowest = { bytes, path }
  }
  return lowest
}

/** Without a limit, a file holds "max" or -1, or is missing. */
function lowestLimit(limits: readonly number[]): number {
  return Math.min(...limits.filter((limit) => limit > 0))
}

/** Returns an empty string if the file is missing or hidden, as in `/proc` after a process ends. */
export function readText(...path: string[]): string {
  try {
    return readFileSync(join(...path), 'utf8')
  } catch {
    return ''
  }
}

/** Reads one of the kernel's lists, which have a name and a number on each line. */
export function fieldOf(text: string, name: string): number | undefined {
  const value = new RegExp(`^${name} (\\d+)$`, 'm').exec(text)?.[1]
  return value === undefined ? undefined : Number(value)
}
