import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'

/**
 * Creates a Linux control group with a memory limit and no swap. Needs root. Returns its path, for
 * `rmdir` once its processes have ended, and a prefix for commands that should start inside it.
 *
 * Groups of version 1 nest in our own. Those of version 2 cannot, as ours has processes.
 */
export function createMemoryGroup(name, limitBytes) {
  const own = /:memory:(.*)/.exec(readFileSync('/proc/self/cgroup', 'utf8'))?.[1]
  const parent = own === undefined ? '/sys/fs/cgroup' : join('/sys/fs/cgroup/memory', own)
  const path = join(existsSync(parent) ? parent : '/sys/fs/cgroup/memory', name)
  mkdirSync(path)
  writeFileSync(join(path, own === undefined ? 'memory.max' : 'memory.limit_in_bytes'), `${limitBytes}`)
  const swap = join(path, own === undefined ? 'memory.swap.max' : 'memory.swappiness')
  if (existsSync(swap)) writeFileSync(swap, '0')
  return { path, launcher: ['sh', '-c', 'echo $$ > "$0/cgroup.procs" && exec "$@"', path] }
}
