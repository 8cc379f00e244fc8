import { execFileSync } from 'node:child_process'
import { randomUUID } from 'node:crypto'
import { existsSync, mkdirSync, readdirSync, rmdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import type { NodeProcess } from '../../../tools/local-cluster.ts'
import { ROOT } from '../../../tools/paths.ts'

/**
 * Time dilation (Gupta et al., NSDI 2006). A process with a fifth of a core, whose clocks run at a
 * fifth of their pace, seems to have a whole core. A quota alone would be unfair, because a node's
 * timers would take a third of it.
 */
const SOURCE = fileURLToPath(new URL('bench/scale-out/cpu/slow-clock.c', ROOT))
const IS_CGROUP_V1 = existsSync('/sys/fs/cgroup/cpu/cpu.cfs_quota_us')
const GROUPS_PATH = IS_CGROUP_V1 ? '/sys/fs/cgroup/cpu' : '/sys/fs/cgroup'
const GROUP_PREFIX = 'cordillera-bench-'
const RUN_ID = randomUUID()
/** The kernel renews a quota this often. Its default of 100 ms would stall a node for too long. */
const PERIOD_MICROS = 20_000

/** Returns a prefix for a command, which slows the clocks of its process and of all children. */
export function compileSlowClock(directory: string, speed: number) {
  const library = join(directory, 'slow-clock.so')
  const constants = [`-DSPEED=${speed}`, `-DSTART_SECONDS=${Math.floor(Date.now() / 1_000)}`]
  execFileSync('cc', ['-O2', '-shared', '-fPIC', ...constants, '-o', library, SOURCE, '-ldl'])
  return ['env', `LD_PRELOAD=${library}`]
}

/** Gives a running node a quota of its own, as the CPU limit of a container does. */
export function limitCpu({ name, pid }: NodeProcess, cores: number) {
  const path = join(GROUPS_PATH, `${GROUP_PREFIX}${RUN_ID}-${name}`)
  const quota = Math.round(cores * PERIOD_MICROS)
  const limit = IS_CGROUP_V1
    ? { 'cpu.cfs_period_us': PERIOD_MICROS, 'cpu.cfs_quota_us': quota }
    : { 'cpu.max': `${quota} ${PERIOD_MICROS}` }
  mkdirSync(path, { recursive: true })
  for (const [file, value] of Object.entries({ ...limit, 'cgroup.procs': pid })) {
    writeFileSync(join(path, file), `${value}`)
  }
}

/** Removes the quotas once their nodes have ended, also those of an interrupted run. */
export function removeCpuLimits() {
  for (const name of readdirSync(GROUPS_PATH).filter((each) => each.startsWith(GROUP_PREFIX))) {
    try {
      rmdirSync(join(GROUPS_PATH, name))
    } catch (error) {
      // A group that still has processes belongs to another run.
      if ((error as NodeJS.ErrnoException).code !== 'EBUSY') throw error
    }
  }
}
