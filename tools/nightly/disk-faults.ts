import { spawn, spawnSync } from 'node:child_process'
import { closeSync, existsSync, mkdirSync, openSync, readdirSync, rmSync, statfsSync, writeSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import type { NodeProcess } from '../local-cluster.ts'

/** Injects disk faults into unmodified processes, using `strace` and small file systems. */

/** The system calls that write and sync the log. */
const CALLS = 'pwrite64,pwritev,fdatasync,fsync'

/** Returns the reason why `strace` is unusable on this machine, or undefined if it works. */
export async function whyNoTracing() {
  if (process.platform !== 'linux') return 'strace requires Linux'
  if (spawnSync('strace', ['-V']).status !== 0) return 'strace is not installed (apt-get install strace)'
  const target = spawn('sleep', ['30'], { stdio: 'ignore' })
  try {
    const { refused, end } = attach(target.pid ?? 0, ['-e', 'trace=none'])
    const why = await Promise.race([refused, pause(500)])
    await end()
    return why === undefined ? undefined : `strace cannot attach to a process: ${why}`
  } finally {
    target.kill('SIGKILL')
  }
}

/**
 * Makes system calls on a node's log files fail or stall until `end()` is called.
 *
 * @param what in `strace` syntax, such as `error=EIO` or `delay_enter=MICROSECONDS`
 */
export async function injectIntoLog(node: NodeProcess, what: string) {
  const log = join(node.dataPath, 'log')
  const files = readdirSync(log).flatMap((name) => ['-P', join(log, name)])
  const { refused, end } = attach(node.pid, [...files, '-e', `trace=${CALLS}`, '-e', `inject=${CALLS}:${what}`])
  const why = await Promise.race([refused, pause(300)])
  if (why !== undefined) throw new Error(`strace: ${why}`)
  return { end }
}

function attach(pid: number, options: readonly string[]) {
  const child = spawn('strace', ['-f', '-qq', '-o', '/dev/null', '-p', String(pid), ...options], {
    stdio: ['ignore', 'ignore', 'pipe'],
  })
  let output = ''
  child.stderr.on('data', (bytes) => {
    output += bytes
  })
  const exited = new Promise((resolve) => child.once('exit', resolve))
  /** Resolves to the error output if `strace` fails. */
  const refused = exited.then((code) => (code === 0 ? undefined : output.trim().replaceAll('\n', '; ')))
  const end = async () => {
    // SIGINT makes strace detach and leave the process running.
    child.kill('SIGINT')
    // It hangs instead if it is delaying a thread that has been killed.
    if ((await Promise.race([exited.then(() => true), pause(2_000)])) !== true) child.kill('SIGKILL')
    await exited
  }
  return { refused, end }
}

/** A small tmpfs mounted at `path`. */
export class SmallDisk {
  readonly path: string

  constructor(path: string, mebibytes: number) {
    this.path = path
    mkdirSync(path, { recursive: true })
    const mounted = spawnSync('mount', ['-t', 'tmpfs', '-o', `size=${mebibytes}m,mode=0750`, 'tmpfs', path])
    if (mounted.status !== 0) throw new Error(String(mounted.stderr).trim() || 'mount is not installed')
  }

  /** Returns the reason why mounting fails, or undefined if it works. */
  static whyUnavailable(scratch: string) {
    if (process.platform !== 'linux') return 'mounting a tmpfs requires Linux'
    try {
      new SmallDisk(join(scratch, 'probe'), 1).unmount()
      return undefined
    } catch (error) {
      return `no file system can be mounted: ${error instanceof Error ? error.message : error} (needs CAP_SYS_ADMIN)`
    }
  }

  get freeBytes() {
    const { bavail, bsize } = statfsSync(this.path)
    return bavail * bsize
  }

  /** Fills the disk until only `leftBytes` are free. */
  fill(leftBytes: number) {
    const file = openSync(join(this.path, 'filler'), 'a')
    try {
      const chunk = Buffer.alloc(1 << 20)
      for (let left = this.freeBytes - leftBytes; left > 0; left = this.freeBytes - leftBytes) {
        writeSync(file, chunk, 0, Math.min(chunk.length, left))
      }
    } catch (error) {
      if (!(error instanceof Error && 'code' in error && error.code === 'ENOSPC')) throw error
    } finally {
      closeSync(file)
    }
  }

  /** Undoes {@link fill}. */
  empty() {
    rmSync(join(this.path, 'filler'), { force: true })
  }

  unmount() {
    if (existsSync(this.path)) spawnSync('umount', ['-l', this.path])
  }
}
