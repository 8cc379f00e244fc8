import { type ChildProcess, spawn } from 'node:child_process'
import { closeSync, openSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { CordilleraError, type ErrorCode, errorKinds } from '@cordillera/base'

export interface DemoNodeOptions {
  readonly number: number
  readonly root: string
  readonly http: string
  /** Flags for `start`, besides `--data` and `--http`. */
  readonly args: readonly string[]
  readonly environment: Readonly<Record<string, string | undefined>>
  print(text: string): void
}

const RESTART_DELAY_MS = 1_000
/** A node that exits sooner has failed to start, and is not restarted. */
const STARTED_AFTER_MS = 5_000
const STOP_TIMEOUT_MS = 20_000

/** A child process that runs `cordillera start`, and restarts if killed; see decision 0002. */
export class DemoNode {
  readonly number: number
  readonly http: string
  readonly logPath: string
  /** Resolves when the node is down for good. */
  readonly ended: Promise<void>
  readonly #options: DemoNodeOptions
  #child: ChildProcess | undefined
  /** Set if the node could not start. */
  failure: CordilleraError | undefined
  #stopping = false
  #wasReady = false
  #startedMs = 0
  #onEnded: () => void = () => {}

  constructor(options: DemoNodeOptions) {
    this.number = options.number
    this.http = options.http
    this.logPath = join(options.root, `node-${options.number}.log`)
    this.#options = options
    this.ended = new Promise((resolve) => {
      this.#onEnded = resolve
    })
  }

  get pid(): number | undefined {
    return this.#child?.pid
  }

  get isRunning(): boolean {
    return this.#child !== undefined
  }

  start(): void {
    const { root, args, environment } = this.#options
    const log = openSync(this.logPath, 'a')
    const data = join(root, `node-${this.number}`)
    this.#startedMs = performance.now()
    this.#child = spawn(process.execPath, [BIN, 'start', '--data', data, '--http', this.http, ...args], {
      detached: true,
      stdio: ['ignore', log, log, 'ipc'],
      // The demo's own settings must not leak into its nodes.
      env: Object.fromEntries(Object.entries(environment).filter(([name]) => !name.startsWith('CORDILLERA_'))),
    })
    closeSync(log)
    this.#child.on('error', (error) => this.#onExit(error.message))
    this.#child.on('exit', (code, signal) => this.#onExit(signal ?? `exit status ${code}`))
  }

  onReady(): void {
    this.#wasReady = true
  }

  async stop(): Promise<void> {
    this.#stopping = true
    const child = this.#child
    if (child === undefined) return this.#onEnded()
    const timer = setTimeout(() => this.kill(), STOP_TIMEOUT_MS)
    // After SIGTERM, the node would wait for balancers.
    child.kill('SIGINT')
    await this.ended
    clearTimeout(timer)
  }

  kill(): void {
    this.#child?.kill('SIGKILL')
  }

  #onExit(reason: string): void {
    this.#child = undefined
    if (this.#stopping) {
      this.#onEnded()
      return
    }
    if (this.#wasReady && performance.now() - this.#startedMs > STARTED_AFTER_MS) {
      this.#options.print(`node ${this.number} ended (${reason}); starting it again`)
      setTimeout(() => {
        if (!this.#stopping) this.start()
      }, RESTART_DELAY_MS)
      return
    }
    this.failure = failureOf(this.number, this.logPath, reason)
    if (this.#wasReady) this.#options.print(`${this.failure.message}; it stays down`)
    this.#onEnded()
  }
}

const BIN = fileURLToPath(new URL('../bin.js', import.meta.url))

/** Recovers the error that the node printed before it exited. */
function failureOf(number: number, logPath: string, reason: string): CordilleraError {
  const lines = readFileSync(logPath, 'utf8').trimEnd().split('\n').slice(-LAST_LINES)
  const errorLine = lines.reverse().find((line) => line.startsWith('cordillera: '))
  const match = /^cordillera: ([A-Z_]+): (.*)$/.exec(errorLine ?? '')
  const code = match?.[1]
  if (code === undefined || !Object.hasOwn(errorKinds, code)) {
    return new CordilleraError('UNAVAILABLE', { detail: `node ${number} ended (${reason}); see ${logPath}` })
  }
  return new CordilleraError(code as ErrorCode, { detail: `node ${number}: ${match![2]}` })
}

const LAST_LINES = 5
