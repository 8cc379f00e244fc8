import { type ChildProcess, spawn } from 'node:child_process'
import { existsSync, readdirSync } from 'node:fs'
import { constants } from 'node:os'
import { delay, invalidConfig, messageOf, readText } from '@cordillera/runtime'

/** Only children report their exit. The lock stays held for up to this long after the rest. */
const POLL_MS = 50

export interface ProcessTreeOptions {
  readonly environment: Readonly<Record<string, string | undefined>>
  /** A variable of `environment` whose value only this job has. */
  readonly marker: string
  readonly isTerminal: boolean
}

/**
 * A command and the processes that it starts, apart from daemons that begin a session of their own.
 *
 * The command gets a new session. On a terminal it stays in this one, or it would lose the terminal,
 * and the marker tells its processes from the others. Without Linux's `/proc`, the job is the
 * command's process group, or on a terminal and on Windows only the command.
 */
export class ProcessTree {
  /** Resolves to the status of the command, which other processes of the job may outlive. */
  readonly exited: Promise<number>
  readonly #child: ChildProcess
  readonly #hasSession: boolean
  readonly #marker: string
  readonly #hasProc = process.platform === 'linux' && existsSync('/proc/self/stat')

  constructor([command, ...args]: readonly string[], { environment, marker, isTerminal }: ProcessTreeOptions) {
    this.#hasSession = !isTerminal && process.platform !== 'win32'
    this.#marker = `${marker}=${environment[marker]}`
    this.#child = spawn(command!, args, { stdio: 'inherit', env: environment, detached: this.#hasSession })
    this.exited = new Promise((resolve, reject) => {
      this.#child.on('exit', (status, signal) => resolve(status ?? statusOf(signal!)))
      this.#child.on('error', (cause) => reject(invalidConfig(`cannot run ${command}: ${messageOf(cause)}`, cause)))
    })
  }

  kill(signal: NodeJS.Signals): void {
    const { pid } = this.#child
    if (pid === undefined) return
    // A terminal sends these to all processes, and many take a second one as an order to exit at
    // once.
    const isFromKeyboard = !this.#hasSession && (signal === 'SIGINT' || signal === 'SIGQUIT')
    const others = isFromKeyboard
      ? []
      : this.#scan().filter((found) => (this.#hasSession ? found.group : found.pid) !== pid)
    if (this.#hasSession) trySignal(-pid, signal)
    else this.#child.kill(signal)
    for (const other of others) trySignal(other.pid, signal)
  }

  /** Resolves to the status of the command once the whole job has ended. */
  async ended(): Promise<number> {
    const status = await this.exited
    if (!this.#hasProc) while (this.#hasSession && trySignal(-this.#child.pid!, 0)) await delay(POLL_MS)
    // A scan misses the child of a process that forks and exits meanwhile, so two must be empty.
    for (let emptyScans = 0; emptyScans < 2; ) {
      const [left] = this.#scan()
      emptyScans = left === undefined ? emptyScans + 1 : 0
      while (left !== undefined && liveProcess(left.pid)?.session === left.session) await delay(POLL_MS)
    }
    return status
  }

  #scan(): LiveProcess[] {
    if (!this.#hasProc) return []
    const session = this.#hasSession ? this.#child.pid : liveProcess(process.pid)?.session
    const isMarked = (pid: number): boolean => readText(`/proc/${pid}/environ`).split('\0').includes(this.#marker)
    return readdirSync('/proc')
      .flatMap((name) => (/^\d+$/.test(name) && liveProcess(Number(name))) || [])
      .filter((found) => found.session === session && (this.#hasSession || isMarked(found.pid)))
  }
}

/** The status with which a shell reports this signal. */
export function statusOf(signal: NodeJS.Signals): number {
  return 128 + constants.signals[signal]
}

interface LiveProcess {
  readonly pid: number
  readonly group: number
  readonly session: number
}

/** A zombie does not count, because in a container nothing may ever reap it. See proc(5). */
function liveProcess(pid: number): LiveProcess | undefined {
  const stat = readText(`/proc/${pid}/stat`)
  const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ')
  const [state, , group, session] = fields
  const threads = Number(fields[17])
  if (stat === '' || (state === 'Z' && threads <= 1)) return undefined
  return { pid, group: Number(group), session: Number(session) }
}

/** Returns false if no such process exists. */
function trySignal(pid: number, signal: NodeJS.Signals | 0): boolean {
  try {
    return process.kill(pid, signal)
  } catch (error) {
    return (error as NodeJS.ErrnoException).code !== 'ESRCH'
  }
}
