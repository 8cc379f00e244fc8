import { type ChildProcess, spawn } from 'node:child_process'
import { constants } from 'node:os'
import { invalidConfig, messageOf } from '@cordillera/runtime'
import { JobProcesses, ownSession } from './job-processes.js'
import type { Watchdog } from './watchdog.js'

export interface ProcessTreeOptions {
  readonly environment: Readonly<Record<string, string | undefined>>
  /** A variable of `environment` whose value only this job has. */
  readonly marker: string
  readonly isTerminal: boolean
  readonly watchdog: Watchdog
}

/**
 * Starts the command of a job in a new session. On a terminal it stays in this one, or it would
 * lose the terminal, and the marker tells its processes from the others.
 */
export class ProcessTree {
  /** Resolves to the status of the command, which other processes of the job may outlive. */
  readonly exited: Promise<number>
  readonly #child: ChildProcess
  readonly #hasSession: boolean
  readonly #processes: JobProcesses

  constructor([command, ...args]: readonly string[], options: ProcessTreeOptions) {
    const { environment, isTerminal, watchdog } = options
    const marker = `${options.marker}=${environment[options.marker]}`
    this.#hasSession = !isTerminal && process.platform !== 'win32'
    // This process may be killed after the command has started, but before `spawn` returns its id.
    watchdog.send({ job: { marker } })
    this.#child = spawn(command!, args, { stdio: 'inherit', env: environment, detached: this.#hasSession })
    const { pid } = this.#child
    const job = { pid, session: this.#hasSession ? pid : ownSession(), marker }
    watchdog.send({ job })
    this.#processes = new JobProcesses(job)
    this.exited = new Promise((resolve, reject) => {
      this.#child.on('exit', (status, signal) => resolve(status ?? statusOf(signal!)))
      this.#child.on('error', (cause) => reject(invalidConfig(`cannot run ${command}: ${messageOf(cause)}`, cause)))
    })
  }

  kill(signal: NodeJS.Signals): void {
    // A terminal sends these to all processes, and many take a second one as an order to exit at
    // once.
    const isFromKeyboard = !this.#hasSession && (signal === 'SIGINT' || signal === 'SIGQUIT')
    if (isFromKeyboard) this.#child.kill(signal)
    else this.#processes.kill(signal)
  }

  /** Resolves to the status of the command once the whole job has ended. */
  async ended(): Promise<number> {
    const status = await this.exited
    await this.#processes.ended()
    return status
  }
}

/** The status with which a shell reports this signal. */
export function statusOf(signal: NodeJS.Signals): number {
  return 128 + constants.signals[signal]
}
