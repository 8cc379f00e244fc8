import { existsSync, readdirSync } from 'node:fs'
import { delay, readText } from '@cordillera/runtime'

/** Only children report their exit. The lock stays held for up to this long after the rest. */
const POLL_MS = 50
const HAS_PROC = process.platform === 'linux' && existsSync('/proc/self/stat')

/** Tells the processes of a job from all others. It is plain data, which a pipe can carry. */
export interface JobIdentity {
  /** The process id of the command. */
  readonly pid?: number | undefined
  /** Only processes in this session belong to the job. It equals `pid` if the command leads it. */
  readonly session?: number | undefined
  /** A `NAME=value` in the job's environment. It counts unless the command leads the session. */
  readonly marker: string
}

/**
 * A command and the processes that it starts, apart from daemons that begin a session of their own.
 * Without Linux's `/proc`, they are the command's process group if it leads one, or else only the
 * command.
 */
export class JobProcesses {
  readonly #identity: JobIdentity
  /** The process group of a command that leads its session. */
  readonly #group: number | undefined
  /** Undefined once the command has ended, because another process may then get its id. */
  #command: number | undefined

  constructor(identity: JobIdentity) {
    this.#identity = identity
    this.#group = identity.session === identity.pid ? identity.pid : undefined
    this.#command = identity.pid
  }

  /** Signals each process once. */
  kill(signal: NodeJS.Signals): void {
    const target = this.#group === undefined ? this.#command : -this.#group
    const others = this.#scan().filter(({ pid, group }) => pid !== target && group !== this.#group)
    if (target !== undefined) trySignal(target, signal)
    for (const { pid } of others) trySignal(pid, signal)
  }

  async ended(): Promise<void> {
    while (this.#command !== undefined && isAlive(this.#command)) await delay(POLL_MS)
    this.#command = undefined
    if (!HAS_PROC) while (this.#group !== undefined && trySignal(-this.#group, 0)) await delay(POLL_MS)
    // A scan misses the child of a process that forks and exits meanwhile, so two must be empty.
    for (let emptyScans = 0; emptyScans < 2;) {
      const [left] = this.#scan()
      emptyScans = left === undefined ? emptyScans + 1 : 0
      while (left !== undefined && liveProcess(left.pid)?.session === left.session) await delay(POLL_MS)
    }
  }

  #scan(): LiveProcess[] {
    if (!HAS_PROC) return []
    const { session, marker } = this.#identity
    const isMarked = (pid: number): boolean => readText(`/proc/${pid}/environ`).split('\0').includes(marker)
    return readdirSync('/proc')
      .flatMap((name) => (/^\d+$/.test(name) && liveProcess(Number(name))) || [])
      .filter((found) => session === undefined || found.session === session)
      .filter((found) => this.#group !== undefined || isMarked(found.pid))
  }
}

/** The session of this process. Undefined without `/proc`. */
export function ownSession(): number | undefined {
  return liveProcess(process.pid)?.session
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

function isAlive(pid: number): boolean {
  return HAS_PROC ? liveProcess(pid) !== undefined : trySignal(pid, 0)
}

/** Returns false if no such process exists. */
function trySignal(pid: number, signal: NodeJS.Signals | 0): boolean {
  try {
    return process.kill(pid, signal)
  } catch (error) {
    return (error as NodeJS.ErrnoException).code !== 'ESRCH'
  }
}
