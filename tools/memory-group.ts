import { existsSync, mkdirSync, readFileSync, rmdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'

/**
 * Creates a Linux control group with a memory limit and no swap. Needs root. Returns its path, for
 * {@link removeMemoryGroup}, and a prefix for commands that should start inside it.
 *
 * Groups of version 1 nest in our own. Those of version 2 cannot, as ours has processes.
 */
export function createMemoryGroup(name: string, limitBytes: number) {
  const own = /:memory:(.*)/.exec(readFileSync('/proc/self/cgroup', 'utf8'))?.[1]
  const parent = own === undefined ? '/sys/fs/cgroup' : join('/sys/fs/cgroup/memory', own)
  const path = join(existsSync(parent) ? parent : '/sys/fs/cgroup/memory', name)
  mkdirSync(path)
  writeFileSync(join(path, own === undefined ? 'memory.max' : 'memory.limit_in_bytes'), `${limitBytes}`)
  const swap = join(path, own === undefined ? 'memory.swap.max' : 'memory.swappiness')
  if (existsSync(swap)) writeFileSync(swap, '0')
  return { path, launcher: ['sh', '-c', 'echo $$ > "$0/cgroup.procs" && exec "$@"', path] }
}

/** The memory of all processes in the group, without the file cache. */
export function anonymousBytes(path: string) {
  return Number(/^(?:total_rss|anon) (\d+)$/m.exec(readFileSync(join(path, 'memory.stat'), 'utf8'))?.[1])
}

/** Waits for the group's processes to end. A node may be a child, which ends after its parent. */
export async function removeMemoryGroup(path: string) {
  while (readFileSync(join(path, 'cgroup.procs'), 'utf8') !== '') await pause(50)
  rmdirSync(path)
}
