import { type ChildProcess, spawn } from 'node:child_process'
import { WATCHDOG_SCRIPT } from '../package-files.js'
import type { JobIdentity } from './job-processes.js'

/** Each field replaces what an earlier message said. */
export interface WatchdogMessage {
  readonly job?: JobIdentity
  /** When the lock stops being safe, by `upMs`, which all processes of a machine share. */
  readonly deadlineMs?: number
}

/**
 * A second process, which ends the job if this one is killed or suspended. It runs
 * `watchdog-main.ts`, in its own session, so that signals for a process group do not reach it.
 */
export class Watchdog {
  readonly #child: ChildProcess

  constructor(onFailure: (reason: string) => void) {
    const child = spawn(process.execPath, [WATCHDOG_SCRIPT], {
      stdio: ['pipe', 'ignore', 'ignore'],
      detached: true,
      windowsHide: true,
    })
    child.on('error', ({ message }) => onFailure(message))
    child.on('exit', (status, signal) => status === 0 || child.killed || onFailure(signal ?? `exit status ${status}`))
    // A write fails only if the process has ended, which the events above report.
    child.stdin?.on('error', () => {})
    this.#child = child
  }

  send(message: WatchdogMessage): void {
    this.#child.stdin?.write(`${JSON.stringify(message)}\n`)
  }

  close(): void {
    this.#child.kill('SIGKILL')
  }
}
