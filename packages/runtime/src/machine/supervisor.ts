import { setTimeout as pause } from 'node:timers/promises'
import { type Logger, type NodeId, SUPERVISOR_STOP_TIMEOUT_MS } from '@cordillera/base'
import type { StartConfig } from '../config/start-config.js'
import { directoryError } from '../directory/claim-directory.js'
import { type MachinePlan, siblingConfig } from './machine-plan.js'
import { type ProcessPlan, RETIRED_STATUS, type SiblingAnswers, type SiblingRequest } from './messages.js'
import {
  assertFirstStore,
  assertStoresMatch,
  deleteIfRetired,
  isRetiring,
  markRetired,
  markRetiring,
} from './stores.js'
import { SupervisedProcess } from './supervised-process.js'

/** Keeps a crashing process from spinning. Its ranges lack a replica meanwhile. */
const RESTART_DELAY_MS = 500

/** Starts, restarts and stops the processes of a machine. See decision 0030. */
export class Supervisor {
  readonly #plan: MachinePlan
  readonly #mainPath: string
  readonly #logger: Logger
  readonly #running: (SupervisedProcess | undefined)[] = []
  #siblings: Promise<unknown> | undefined
  #isStopping = false
  #status = 0
  #error: unknown

  /** Each process runs the script at `mainPath`, which finds its plan in `PLAN_VARIABLE`. */
  constructor(plan: MachinePlan, mainPath: string, logger: Logger) {
    this.#plan = plan
    this.#mainPath = mainPath
    this.#logger = logger
  }

  /** Resolves to the command's exit status. Settles only after all processes have exited. */
  async run(): Promise<number> {
    await assertStoresMatch(this.#plan.first.dataPath)
    await this.#supervise(0, this.#plan.first)
    await this.#siblings
    if (this.#error !== undefined) throw this.#error
    return this.#status
  }

  get isStopping(): boolean {
    return this.#isStopping
  }

  stop(cause: string): void {
    if (this.#isStopping) return
    this.#isStopping = true
    for (const child of this.#running) child?.stop(cause)
    setTimeout(
      () => this.kill('stop-timed-out'),
      (this.#plan.first.drainWaitMs ?? 0) + SUPERVISOR_STOP_TIMEOUT_MS,
    ).unref()
  }

  /** Cuts a stop short. */
  kill(event: string): void {
    this.#logger.warn(event)
    this.#status = 1
    for (const child of this.#running) child?.kill()
  }

  /** Until the first process has started, the directory may belong to somebody else. */
  #startSiblings(machine: NodeId): void {
    const { count, surplus } = this.#plan
    const indexes = [...Array(count).keys(), ...surplus].slice(1)
    this.#siblings ??= Promise.all(
      indexes.map((index) => this.#supervise(index, siblingConfig(this.#plan, index, machine))),
    )
  }

  #supervise(index: number, config: StartConfig): Promise<void> {
    return this.#keepRunning(index, config).catch(async (error) => {
      const isInStore = error.path?.startsWith(config.dataPath) === true
      this.#error ??= isInStore ? await directoryError(config.dataPath, error) : error
      this.stop('supervisor-failed')
    })
  }

  async #keepRunning(index: number, config: StartConfig): Promise<void> {
    const { count, first } = this.#plan
    if (index > 0 && (await this.#deleteIfRetired(index, config)) && index >= count) return
    if (index >= count) await markRetiring(config.dataPath)
    // The administrator has accepted only the damage that was there at the start.
    for (let { acceptsDamage } = config; ; acceptsDamage = false) {
      await assertFirstStore(first.dataPath)
      if (this.#isStopping) return
      const exit = await this.#runOnce({
        index,
        count,
        config: { ...config, acceptsDamage },
        role: this.#roleOf(config),
      })
      if (exit === RETIRED_STATUS) {
        await markRetired(config.dataPath)
        await this.#deleteIfRetired(index, config)
        if (index >= count) return
      }
      if (this.#isStopping) return
      await pause(RESTART_DELAY_MS)
    }
  }

  async #deleteIfRetired(index: number, { dataPath }: StartConfig): Promise<boolean> {
    const isDeleted = await deleteIfRetired(dataPath)
    if (isDeleted) this.#logger.info('process-retired', { process: index })
    return isDeleted
  }

  #roleOf({ dataPath, sibling }: StartConfig): ProcessPlan['role'] {
    if (sibling !== undefined && isRetiring(dataPath)) return 'retiring'
    return this.#siblings === undefined ? 'opening' : 'joining'
  }

  async #runOnce(plan: ProcessPlan): Promise<number | string> {
    const { index } = plan
    const child = new SupervisedProcess(this.#mainPath, plan, (request, timeoutMs) =>
      this.#broadcast(request, timeoutMs),
    )
    this.#running[index] = child
    this.#logger.info('process-started', { process: index, processPid: child.pid })
    if (index === 0) void child.started.promise.then((nodeId) => this.#startSiblings(nodeId))
    const exit = await child.exited.finally(() => {
      this.#running[index] = undefined
    })
    if (exit === RETIRED_STATUS || (this.#isStopping && (exit === 0 || child.phase !== 'started'))) return exit
    this.#logger.warn('process-exited', { process: index, processPid: child.pid, exit })
    // A process that cannot start has printed its reason, and would fail again.
    if (child.phase !== 'started' && typeof exit === 'number') this.stop('start-failed')
    if (this.#isStopping) this.#status = 1
    return exit
  }

  #broadcast(request: SiblingRequest, timeoutMs: number): Promise<SiblingAnswers> {
    return Promise.all(Array.from(this.#running, (child) => child?.call(request, timeoutMs)))
  }
}
