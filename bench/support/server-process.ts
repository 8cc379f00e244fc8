import { execFileSync, type SpawnOptions, spawn } from 'node:child_process'
import { once } from 'node:events'
import { closeSync, openSync, readFileSync } from 'node:fs'
import { setTimeout as pause } from 'node:timers/promises'

const START_TIMEOUT_MS = 60_000

/** Returns the version that a program prints, or undefined if it is not installed. */
export function versionOf(program: string) {
  try {
    return /\d+(\.\d+)+/.exec(execFileSync(program, ['--version'], { stdio: 'pipe' }).toString())?.[0]
  } catch {
    return undefined
  }
}

/** A server of another database, which gets `signal` when the benchmark exits. */
export class ServerProcess {
  readonly logPath: string
  #child
  #exited
  #signal

  constructor(
    program: string,
    args: string[],
    { logPath, signal, ...options }: Omit<SpawnOptions, 'signal'> & { logPath: string; signal: NodeJS.Signals },
  ) {
    this.logPath = logPath
    const output = openSync(logPath, 'a')
    this.#child = spawn(program, args, { stdio: ['ignore', output, output], ...options })
    closeSync(output)
    this.#exited = once(this.#child, 'exit')
    this.#signal = signal
    // This must run before the handler that deletes the data.
    const kill = () => void this.kill()
    process.prependOnceListener('exit', kill)
    this.#child.once('exit', () => process.off('exit', kill))
  }

  /** Polls until `isReady` resolves to true. It may reject while the server starts. */
  async waitUntil(isReady: () => Promise<unknown>) {
    const deadlineMs = performance.now() + START_TIMEOUT_MS
    while (!(await isReady().catch(() => false))) {
      if (this.#child.exitCode !== null || performance.now() > deadlineMs) {
        throw new Error(`${this.#child.spawnfile} did not start\n${readFileSync(this.logPath, 'utf8').slice(-2_000)}`)
      }
      await pause(200)
    }
  }

  /** Includes the children, running or ended, because PostgreSQL has one for each connection. */
  cpuSeconds() {
    const { pid } = this.#child
    const children = readFileSync(`/proc/${pid}/task/${pid}/children`, 'utf8').match(/\d+/g) ?? []
    return [pid!, ...children].reduce<number>((sum, each) => sum + cpuSecondsWithEndedChildren(each), 0)
  }

  kill() {
    this.#child.kill(this.#signal)
    return this.#exited
  }
}

function cpuSecondsWithEndedChildren(pid: number | string) {
  try {
    const ticks = readFileSync(`/proc/${pid}/stat`, 'utf8').split(') ').at(-1)!.split(' ').slice(11, 15)
    return ticks.reduce((sum, each) => sum + Number(each), 0) / 100
  } catch {
    // The process has just ended.
    return 0
  }
}
