import { closeSync, openSync } from 'node:fs'
import { open } from 'node:fs/promises'
import { isMainThread } from 'node:worker_threads'
import { CordilleraError } from '@cordillera/base'
import { causeChain } from '../errors.js'
import { PauseAwareClock } from '../platform/pause-aware-clock.js'
import type { AsyncUnlock } from './owner-lock.js'

type Outcome = 'locked' | 'taken' | 'unavailable'

/** Two pairs that `spawn` needs for a moment. */
const DESCRIPTORS_NEEDED = 4
/** How long the program may run. It needs a few milliseconds, but the machine may be starved. */
const RUN_MS_MAX = 20_000

class FlockTakenError extends CordilleraError {}

/**
 * Takes `flock` on a directory under Linux, because release 0.1.0 relies on it between containers.
 * Returns undefined if that lock cannot be had here. See decision 0001.
 *
 * Throws `DIRECTORY_IN_USE`. Each call forks this process, so a caller that retries must back off.
 */
export async function tryFlock(path: string): Promise<AsyncUnlock | undefined> {
  // Bun does not close the files of a terminated thread, so the lock would stay.
  if (process.platform !== 'linux' || (process.versions.bun !== undefined && !isMainThread)) return undefined
  // A thread that ends always closes a `FileHandle`, but not always a bare descriptor.
  const directory = await open(path, 'r')
  let outcome: Outcome | undefined
  try {
    requireDescriptors(path)
    outcome = await runFlock(directory.fd).catch(() => undefined)
    if (outcome === 'taken') throw new FlockTakenError('DIRECTORY_IN_USE')
    return outcome === 'locked' ? () => directory.close() : undefined
  } finally {
    if (outcome !== 'locked') await directory.close()
  }
}

/** A sentence to append to the message for `error`. Empty unless `flock` caused the refusal. */
export function flockHint(error: unknown): string {
  if (!causeChain(error).some((cause) => cause instanceof FlockTakenError)) return ''
  return '. Another container, or a command such as "flock DIRECTORY node app.js", holds flock on it'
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
 *
 * Rejects if `spawn` throws, as it does under `--permission`.
 */
function runFlock(fd: number): Promise<Outcome> {
  return new Promise((resolve) => {
    // Unlike an import, this costs nothing until a directory opens, and ignores a mocked module.
    const { ChildProcess, spawn } = process.getBuiltinModule('node:child_process')
    const child = spawn('flock', ['-n', '0'], {
      cwd: '/',
      // The system's program goes before a package's command of the same name.
      env: { PATH: `/usr/bin:/bin:${process.env.PATH ?? ''}` },
      // Bun 1.3.13 would close a descriptor that comes after the standard three.
      stdio: [fd, 'ignore', 'pipe'],
    })
    child?.on('error', () => {})
    // The program has not started, or an application's test has replaced `spawn`.
    if (!(child instanceof ChildProcess && child.spawnfile && child.pid)) return resolve('unavailable')
    let hasComplained = false
    child.stderr?.on('data', () => {
      hasComplained = true
    })
    const finish = (): void => {
      timer.cancel()
      if (child.exitCode === 0) resolve('locked')
      // BusyBox exits with 1 after any failure, but is silent only if the lock is taken.
      else resolve(child.exitCode === 1 && !hasComplained ? 'taken' : 'unavailable')
    }
    // A blocked event loop has yet to hear of the exit, so that time must not count.
    const timer = new PauseAwareClock().after(RUN_MS_MAX, () => {
      finish()
      child.kill('SIGKILL')
      child.stderr?.destroy()
    })
    // Success does not wait for `close`, because that needs `process.nextTick`, which may be faked.
    child.on('exit', (status) => status === 0 && finish())
    child.on('close', finish)
  })
}
