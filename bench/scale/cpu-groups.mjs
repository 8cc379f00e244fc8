import { existsSync, mkdirSync, rmdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'

const IS_VERSION_2 = existsSync('/sys/fs/cgroup/cgroup.controllers')
const ROOT = IS_VERSION_2 ? '/sys/fs/cgroup' : '/sys/fs/cgroup/cpu'
/** A process that has used its quota waits for the rest of the period, so it must be short. */
const PERIOD_MICROS = 20_000

/**
 * Linux control groups that turn processes into small machines. Needs root. Each group has a high
 * weight, so that it gets its quota whatever else runs.
 */
export class CpuGroups {
  #paths = new Map()

  constructor() {
    process.on('exit', () => this.#remove())
  }

  /** Limits the process to `cores`, which may be a fraction or `Infinity`. */
  limit(pid, cores) {
    const path = this.#paths.get(pid) ?? this.#create(pid)
    const quota = Math.round(cores * PERIOD_MICROS)
    if (IS_VERSION_2) write(path, 'cpu.max', `${Number.isFinite(quota) ? quota : 'max'} ${PERIOD_MICROS}`)
    else write(path, 'cpu.cfs_quota_us', Number.isFinite(quota) ? quota : -1)
  }

  #create(pid) {
    const path = join(ROOT, `cordillera-bench-${pid}`)
    try {
      mkdirSync(path)
    } catch (cause) {
      throw new Error(`Cannot create a control group in ${ROOT}. Run as root, or use --endpoints.`, { cause })
    }
    this.#paths.set(pid, path)
    if (IS_VERSION_2) write(path, 'cpu.weight', 10_000)
    else {
      write(path, 'cpu.shares', 100_000)
      write(path, 'cpu.cfs_period_us', PERIOD_MICROS)
    }
    write(path, 'cgroup.procs', pid)
    return path
  }

  /** Only an empty group can be removed, so a process that is still exiting moves out first. */
  #remove() {
    for (const [pid, path] of this.#paths) {
      for (const step of [() => write(ROOT, 'cgroup.procs', pid), () => rmdirSync(path)]) {
        try {
          step()
        } catch {}
      }
    }
  }
}

function write(path, file, value) {
  writeFileSync(join(path, file), `${value}`)
}
