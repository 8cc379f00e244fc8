import { type ChildProcess, spawn } from 'node:child_process'
import { closeSync, openSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import type { NodeInfo } from '@cordillera/api'
import {
  CordilleraError,
  DEMO_STOP_TIMEOUT_MS,
  type Diagnosis,
  type ErrorCode,
  errorKinds,
  ignoreCoded,
  unavailable,
} from '@cordillera/base'
import { serverCacheSizes } from '@cordillera/runtime'
import { sendRequest } from '../http/send-request.js'
import { allocatorVariables } from '../start/relaunch.js'

export interface DemoNodeOptions {
  readonly number: number
  /** The script of the command. */
  readonly bin: string
  readonly root: string
  readonly http: string
  /** Flags for `start`, besides `--data` and `--http`. */
  readonly args: readonly string[]
  readonly environment: Readonly<Record<string, string | undefined>>
  print(text: string): void
  /** The node could not start, and stays down. */
  onFailure(error: CordilleraError): void
}

/** Keeps a crashing node from spinning. */
const RESTART_DELAY_MS = 1_000
/** A node that exits sooner has failed to start, and is not restarted. */
const STARTED_AFTER_MS = 5_000
/** Each poll is a request to a node that is busy starting. A viewer does not notice this delay. */
const READY_POLL_MS = 100
/** The demo starts in several steps, and each one can add this much to the wait. */
const START_POLL_MS = 50
/** Generous, because all nodes start at once on a machine that may be slow. */
const START_TIMEOUT_MS = 60_000
/** From the reason that `/readyz` gives. A node that has not joined reports nothing else. */
const BOOTSTRAP_NODE_HAS_ANSWERED = 'cannot admit this node yet'

/**
 * A child process that runs `cordillera start`, and restarts if killed. It has its own process
 * group, because Ctrl-C would otherwise stop it twice, which skips its drain.
 */
export class DemoNode {
  readonly number: number
  readonly http: string
  readonly dataPath: string
  readonly logPath: string
  /** Known once it has been ready. It is `number`, unless range 1 was recovered before the join. */
  nodeId: number | undefined
  /** The current process has been ready. */
  isReady = false
  startedMs = 0
  /** Set if the node could not start. */
  failure: CordilleraError | undefined
  readonly #options: DemoNodeOptions
  #child: ChildProcess | undefined
  #exited: Promise<void> = Promise.resolve()
  /** `stopped` is final. */
  #wanted: 'up' | 'down' | 'stopped' = 'down'
  #wasReady = false

  constructor(options: DemoNodeOptions) {
    this.number = options.number
    this.http = options.http
    this.dataPath = join(options.root, `node-${options.number}`)
    this.logPath = join(options.root, `node-${options.number}.log`)
    this.#options = options
  }

  get pid(): number | undefined {
    return this.#child?.pid
  }

  get isRunning(): boolean {
    return this.#child !== undefined
  }

  /** Does nothing if the node runs, or was stopped for good. */
  start(): void {
    if (this.#wanted === 'stopped') return
    this.#wanted = 'up'
    if (this.#child !== undefined) return
    const { bin, args, environment } = this.#options
    const log = openSync(this.logPath, 'a')
    this.startedMs = performance.now()
    this.failure = undefined
    // The demo's own settings must not leak into its nodes.
    const inherited = Object.entries(environment).filter(([name]) => !name.startsWith('CORDILLERA_'))
    // The nodes share a machine, so none of them takes memory for rows on top of this.
    const memory = ['--memory-mib', String(serverCacheSizes().memoryMiB)]
    const child = spawn(
      process.execPath,
      [bin, 'start', '--data', this.dataPath, '--http', this.http, ...memory, ...args],
      {
        detached: true,
        windowsHide: true,
        stdio: ['ignore', log, log, 'ipc'],
        env: { ...Object.fromEntries(inherited), ...allocatorVariables() },
      },
    )
    closeSync(log)
    this.#child = child
    this.#exited = new Promise<string>((resolve) => {
      child.on('error', (error) => resolve(error.message))
      child.on('exit', (code, signal) => resolve(signal ?? `exit status ${code}`))
    }).then((reason) => this.#onExit(reason, child.killed))
    void this.#awaitReadiness(child)
  }

  async stop(): Promise<void> {
    this.#wanted = 'stopped'
    const timer = setTimeout(() => this.halt(), DEMO_STOP_TIMEOUT_MS)
    // On Windows, a signal would kill the node.
    if (this.#child?.connected) this.#child.disconnect()
    await this.#exited
    clearTimeout(timer)
  }

  /** Kills the process. It stays down until the next {@link start}. */
  halt(): void {
    if (this.#wanted === 'up') this.#wanted = 'down'
    this.#child?.kill('SIGKILL')
  }

  /**
   * True once the bootstrap node of a new cluster has answered this node, which fixes the node's
   * id.
   */
  async hasReachedBootstrapNode(): Promise<boolean> {
    return this.isReady || String((await this.#get('/readyz'))?.body).includes(BOOTSTRAP_NODE_HAS_ANSWERED)
  }

  /** Rejects if the node fails, or if `holds` stays false for a minute. An abort ends the wait. */
  async until(state: string, holds: () => boolean | Promise<boolean>, signal: AbortSignal): Promise<void> {
    const deadlineMs = performance.now() + START_TIMEOUT_MS
    while (performance.now() < deadlineMs) {
      if (this.failure !== undefined) throw this.failure
      if (signal.aborted || (await holds())) return
      await delay(START_POLL_MS)
    }
    throw unavailable(`node ${this.number} is not ${state} after ${START_TIMEOUT_MS / 1_000} s; see ${this.logPath}`)
  }

  async #awaitReadiness(child: ChildProcess): Promise<void> {
    while (this.#child === child && this.#wanted === 'up') {
      if ((await this.#isServing()) && this.#child === child) {
        this.isReady = true
        this.#wasReady = true
        return
      }
      await delay(READY_POLL_MS)
    }
  }

  async #isServing(): Promise<boolean> {
    const check = await this.#get('/readyz')
    if (check === undefined) return false
    if (check.status === 200) {
      this.nodeId ??= (await this.#json<Diagnosis>('/v1/admin/doctor'))?.checkedBy?.nodeId
      return this.nodeId !== undefined
    }
    // A node that was drained or decommissioned serves requests, but never passes that check.
    const list = await this.#json<{ nodes: NodeInfo[] }>('/v1/admin/nodes')
    const self = list?.nodes.findLast(({ httpAddress }) => httpAddress === this.http)
    if (self === undefined || !isSetAside(self)) return false
    this.nodeId = self.nodeId
    return true
  }

  #get(path: string) {
    return sendRequest(`http://${this.http}${path}`, {}).catch(ignoreCoded)
  }

  async #json<T>(path: string): Promise<T | undefined> {
    const answer = await this.#get(path)
    return answer?.status === 200 ? JSON.parse(String(answer.body)) : undefined
  }

  #onExit(reason: string, wasKilledByUs: boolean): void {
    this.#child = undefined
    this.isReady = false
    if (this.#wanted !== 'up') return
    if (wasKilledByUs) {
      this.start()
    } else if (this.#wasReady && performance.now() - this.startedMs > STARTED_AFTER_MS) {
      this.#options.print(`node ${this.nodeId} ended (${reason}); starting it again`)
      setTimeout(() => this.#wanted === 'up' && this.start(), RESTART_DELAY_MS)
    } else {
      this.failure = failureOf(this.nodeId ?? this.number, this.logPath, reason)
      this.#options.onFailure(this.failure)
    }
  }
}

/** True if an administrator has told placement to take work off the node. */
export function isSetAside({ state }: Pick<NodeInfo, 'state'>): boolean {
  return state !== 'live' && state !== 'down'
}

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

/** The error comes last, or nearly so. An older one could belong to an earlier run. */
const LAST_LINES = 5
