import { existsSync, mkdirSync, readFileSync, rmdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'

/** A new Linux control group whose limit covers the page cache too. */
export class MemoryGroup {
  #path

  /** By default it is nested in the group of this process, whose limits thus still apply. */
  constructor(limitBytes, parent = ownGroup()) {
    this.#path = join(parent, `cordillera-bench-${process.pid}`)
    mkdirSync(this.#path)
    try {
      const file = ['memory.max', 'memory.limit_in_bytes'].map((name) => join(this.#path, name)).find(existsSync)
      if (file === undefined) throw new Error(`${parent} does not pass the memory controller on`)
      writeFileSync(file, `${limitBytes}`)
    } catch (error) {
      this.remove()
      throw error
    }
  }

  add(pid) {
    writeFileSync(join(this.#path, 'cgroup.procs'), `${pid}`)
  }

  /** Its processes must have ended. */
  remove() {
    rmdirSync(this.#path)
  }
}

function ownGroup() {
  const groups = readFileSync('/proc/self/cgroup', 'utf8')
  const version1 = /^\d+:memory:(.*)$/m.exec(groups)
  return version1 ? join('/sys/fs/cgroup/memory', version1[1]) : join('/sys/fs/cgroup', /^0::(.*)$/m.exec(groups)[1])
}
