import { closeSync, openSync } from 'node:fs'
import { isMainThread } from 'node:worker_threads'
import { CordilleraError } from '@cordillera/base'
import type { Unlock } from './directory-lock.js'

/** One for the directory, and two pairs that `spawn` needs for a moment. */
const DESCRIPTORS_NEEDED = 5

/**
 * Takes `flock` on a directory under Linux, which also holds against other containers. Returns
 * undefined if that lock cannot be had here. See decision 0001.
 *
 * Throws `DIRECTORY_IN_USE`. Each call forks this process, so a caller that retries must back off.
 */
export async function tryFlock(path: string): Promise<Unlock | undefined> {
  // Bun does not close the files of a terminated thread, so the lock would stay.
  if (process.platform !== 'linux' || (process.versions.bun !== undefined && !isMainThread)) return undefined
  requireDescriptors(path)
  const fd = openSync(path, 'r')
  // `spawn` throws if it is forbidden, as under `--permission`.
  const outcome = await runFlock(fd).catch(() => 'unavailable')
  if (outcome === 'locked') return () => closeSync(fd)
  closeSync(fd)
  if (outcome === 'taken') throw new CordilleraError('DIRECTORY_IN_USE')
  return undefined
}

/** Throws `EMFILE` early, because `spawn` leaks a descriptor if it runs out of them halfway. */
function requireDescriptors(path: string): void {
  const fds: number[] = []
  try {
    while (fds.length < DESCRIPTORS_NEEDED) fds.push(openSync(path, 'r'))
  } finally {
    for (const fd of fds) closeSync(fd)
  }
}

/**
 * Node.js has no `flock`, so the system's program takes it. The lock belongs to the open directory,
 * which the program shares with us. Once the program has exited, closing `fd` therefore unlocks.
 */
function runFlock(fd: number): Promise<'locked' | 'taken' | 'unavailable'> {
  return new Promise((resolve) => {
    // Unlike an import, this costs nothing until a directory opens, and ignores a mocked module.
    const { ChildProcess, spawn } = process.getBuiltinModule('node:child_process')
    const child = spawn('flock', ['-n', '3'], {
      cwd: '/',
      // The system's program goes before a package's command of the same name.
      env: { PATH: `/usr/bin:/bin:${process.env.PATH ?? ''}` },
      stdio: ['ignore', 'ignore', 'pipe', fd],
    })
    child.on('error', () => {})
    // The program is missing, or an application's test has replaced `spawn`.
    if (!(child instanceof ChildProcess) || child.pid === undefined) return resolve('unavailable')
    let hasComplained = false
    child.stderr?.on('data', () => {
      hasComplained = true
    })
    // Success does not wait for `close`, because that needs `process.nextTick`, which may be faked.
    child.on('exit', (status) => status === 0 && resolve('locked'))
    // BusyBox exits with 1 after any failure, but is silent only if the lock is taken.
    child.on('close', (status) => resolve(status === 1 && !hasComplained ? 'taken' : 'unavailable'))
  })
}
