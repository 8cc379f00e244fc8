import {
  type Clock,
  CordilleraError,
  Deferred,
  hasCode,
  ignoreCoded,
  type Logger,
  notFound,
  OPERATOR_ATTEMPT_MS,
  OPERATOR_PAUSE_MS,
  roughDuration,
  sleep,
  type Version,
  waitAtMost,
} from '@cordillera/base'
import { systemKey } from '@cordillera/ranges'
import type { IdAllocator, SystemTable } from '@cordillera/router'
import {
  type FinishedSplit,
  type OperatorRecord,
  type OperatorSubject,
  type OperatorTask,
  subjectsOf,
  tryReadOperator,
} from './operator.js'

export interface OperatorActions {
  /**
   * Makes one attempt. Coded errors are retried, except for {@link FINAL_CODES}. Their details show
   * progress by `isCopying`, or by fewer `rangesLeft` than ever before.
   */
  perform(task: OperatorTask, timeoutMs: number): Promise<object | undefined>
  /** Undoes partial work where possible. */
  abandon(task: OperatorTask): Promise<void>
}

export interface OperatorControllerDeps {
  readonly table: Pick<SystemTable, 'list' | 'get' | 'put' | 'delete'>
  readonly ids: Pick<IdAllocator, 'allocate'>
  readonly actions: OperatorActions
  readonly clock: Clock
  readonly logger: Logger
  onDone?(record: OperatorRecord): void
}

interface Stored {
  record: OperatorRecord
  version: Version
}

interface RunningOperator extends Stored {
  readonly ended: Deferred
  isCopying: boolean
}

/** The reason of an operator that a user has started. */
export const BY_COMMAND = 'by command'
const PREFIX = systemKey('operator')
/** Commands count separately, so that a wave of automatic operators cannot displace them. */
export const FINISHED_MAX = 200
const FINAL_CODES: readonly string[] = ['CONFLICT', 'BAD_REQUEST', 'NOT_FOUND']
const BUG = { code: 'INTERNAL', detail: 'internal error; look for operator-failed in the logs of the nodes' }

/**
 * Stores and runs operators. Each is durable before its first attempt, and is retried until it
 * succeeds, fails for good, stalls or is cancelled.
 *
 * A deposed driver may keep working briefly. That is safe, because its successor runs the same task
 * and every update of a row is a compare-and-set.
 *
 * PD's operator controller keeps its operators in memory, and sends their steps in heartbeat
 * replies. Ours survive a change of the driver, and call the range's leader directly.
 */
export class OperatorController {
  readonly #deps: OperatorControllerDeps
  readonly #running = new Map<number, RunningOperator>()
  /** A subject has several only if a deposed driver stored one late. */
  readonly #bySubject = new Map<OperatorSubject, RunningOperator[]>()
  /** In the order of their ends, because a decommission can outlast many later operators. */
  #finished: OperatorRecord[] = []
  /** The rules need all that ended lately, however many. {@link recent} drops the others. */
  readonly #recent = new Map<number, OperatorRecord>()
  /** Reserves the subjects of operators that are not durable yet. */
  readonly #starting = new Map<OperatorSubject, OperatorTask>()
  /** Ids whose first write is in flight. */
  readonly #writing = new Set<number>()
  #isClosed = false

  constructor(deps: OperatorControllerDeps) {
    this.#deps = deps
  }

  /** Resumes the stored operators. Must succeed before any new one starts. */
  async load(): Promise<void> {
    const rows = await this.#deps.table.list(PREFIX)
    for (const { value, version } of rows) {
      const record = tryReadOperator(value)
      if (record === undefined) continue
      if (record.state === 'running') this.#run(record, version)
      else this.#finished.push(record)
    }
    for (const record of this.#finished) this.#recent.set(record.operatorId, record)
    this.#finished.sort((a, b) => (a.endedAtMs ?? 0) - (b.endedAtMs ?? 0))
    await this.#pruneFinished()
  }

  /**
   * Adopts operators that a deposed driver wrote after {@link load}, or whose first write had an
   * unknown outcome. If a subject is busy, its operator waits for the next refresh.
   */
  async refresh(): Promise<void> {
    for (const { value, version } of await this.#deps.table.list(PREFIX)) {
      const record = tryReadOperator(value)
      if (record !== undefined) this.#adopt(record, version)
    }
  }

  #adopt(record: OperatorRecord, version: Version): void {
    // A deposed driver may also have stored a cancellation.
    const running = this.#running.get(record.operatorId)
    if (running !== undefined && record.isCancelled)
      running.record = { ...running.record, isCancelled: true, step: record.step }
    if (record.state !== 'running' || this.#isClosed || this.#knows(record.operatorId)) return
    if (subjectsOf(record.task).some((subject) => this.taskOf(subject) !== undefined)) return
    this.#deps.logger.info('operator-taken-over', { operatorId: record.operatorId })
    this.#run(record, version)
  }

  /** Another driver may have given the id out, so only the table can say that it does not exist. */
  async #lookUp(operatorId: number): Promise<Stored> {
    const row = await this.#deps.table.get(keyOf({ operatorId }))
    const record = tryReadOperator(row?.value)
    if (row === undefined || record === undefined) {
      throw notFound(`there is no operator ${operatorId}; the cluster remembers the last ${FINISHED_MAX} that ended`)
    }
    this.#adopt(record, row.version)
    return this.#running.get(operatorId) ?? { record, version: row.version }
  }

  #knows(id: number): boolean {
    if (this.#running.has(id) || this.#writing.has(id) || this.#recent.has(id)) return true
    return this.#finished.some(({ operatorId }) => operatorId === id)
  }

  /** Running and recently finished operators, newest first. */
  list(): OperatorRecord[] {
    const running = Array.from(this.#running.values(), ({ record }) => record)
    return [...running, ...this.#finished].sort((a, b) => b.operatorId - a.operatorId)
  }

  of(subject: OperatorSubject): OperatorRecord | undefined {
    return this.#bySubject.get(subject)?.[0]?.record
  }

  /** True if the subject's operator waits for data that is on its way. */
  isCopying(subject: OperatorSubject): boolean {
    return this.#bySubject.get(subject)?.[0]?.isCopying === true
  }

  /** Unlike {@link of}, includes a task that is not durable yet. */
  taskOf(subject: OperatorSubject): OperatorTask | undefined {
    return this.of(subject)?.task ?? this.#starting.get(subject)
  }

  /**
   * Operators that are running, succeeded within `doneMs`, or ended otherwise within `failedMs`.
   * `isLast` means that no later one among them shares a subject.
   */
  recent(doneMs: number, failedMs: number): (OperatorRecord & { readonly isLast: boolean })[] {
    const nowMs = this.#deps.clock.wallMs()
    const isRecent = ({ state, endedAtMs }: OperatorRecord): boolean =>
      // An earlier driver's clock may have been far ahead.
      Math.abs(nowMs - (endedAtMs ?? 0)) < (state === 'done' ? doneMs : failedMs)
    for (const [id, record] of this.#recent) if (!isRecent(record)) this.#recent.delete(id)
    const records = [...Array.from(this.#running.values(), ({ record }) => record), ...this.#recent.values()]
    const last = new Map<OperatorSubject, number>()
    for (const { operatorId, task } of records)
      for (const subject of subjectsOf(task)) last.set(subject, Math.max(operatorId, last.get(subject) ?? 0))
    return records.map((record) => {
      return { ...record, isLast: subjectsOf(record.task).every((subject) => last.get(subject) === record.operatorId) }
    })
  }

  /** Resolves once the operator is durable. Rejects with `CONFLICT` if a subject is busy. */
  async start(task: OperatorTask, reason: string, alreadyHolds?: string): Promise<OperatorRecord> {
    const subjects = subjectsOf(task)
    for (const subject of subjects) {
      const other = this.of(subject)
      if (other !== undefined || this.#starting.has(subject)) throw conflict(subject, other)
    }
    for (const subject of subjects) this.#starting.set(subject, task)
    try {
      return await this.#begin(task, reason, alreadyHolds)
    } finally {
      for (const subject of subjects) this.#starting.delete(subject)
    }
  }

  /** Lists splits that needed no operator among the finished ones. A repeated call adds nothing. */
  async recordSplits(splits: readonly FinishedSplit[], reason: string): Promise<undefined> {
    const { ids, table } = this.#deps
    const known = new Set(this.#finished.map(({ task }) => task.kind === 'split' && task.rightId))
    const unknown = splits.filter(({ rightId }) => !known.has(rightId))
    if (unknown.length === 0) return
    const firstId = await ids.allocate(unknown.length)
    const records = unknown.map(
      ({ startedAtMs, endedAtMs, ...split }, i): OperatorRecord => ({
        operatorId: firstId + i,
        state: 'done',
        task: { kind: 'split', ...split },
        reason,
        step: 'done',
        startedAtMs,
        deadlineMs: endedAtMs,
        endedAtMs,
        result: { left: split.rangeId, right: split.rightId },
      }),
    )
    this.#finished.push(...records)
    await Promise.all(records.map((record) => table.put(keyOf(record), record, 0)))
    await this.#pruneFinished()
  }

  /** Resolves when the operator ends, or with its current state within `timeoutMs`. */
  async await(operatorId: number, timeoutMs: number): Promise<OperatorRecord> {
    const finished = this.#finished.find((one) => one.operatorId === operatorId)
    if (finished !== undefined) return finished
    const { record } = this.#running.get(operatorId) ?? (await this.#lookUp(operatorId))
    const running = this.#running.get(operatorId)
    if (running === undefined) {
      // Nothing here wakes the caller while the operator waits for its subject, so it must poll.
      if (record.state === 'running') await sleep(this.#deps.clock, Math.min(timeoutMs, OPERATOR_PAUSE_MS))
      return record
    }
    await waitAtMost(this.#deps.clock, timeoutMs, running.ended.promise)
    if (this.#isClosed) throw new CordilleraError('UNAVAILABLE', { detail: 'the placement driver has moved' })
    return running.record
  }

  /**
   * Resolves once the cancellation is durable. The operator ends after its current attempt. Its last
   * step is "cancelled", followed by `because` if placement has decided this by itself.
   */
  async cancel(operatorId: number, because?: string): Promise<OperatorRecord> {
    const stored = this.#running.get(operatorId) ?? (await this.#lookUp(operatorId))
    const { state } = stored.record
    if (state === 'cancelled') return stored.record
    if (state !== 'running') {
      throw new CordilleraError('CONFLICT', { detail: `operator ${operatorId} has already ended: ${state}` })
    }
    const step = because === undefined ? 'cancelled' : `cancelled because ${because}`
    stored.record = { ...stored.record, isCancelled: true, step }
    try {
      stored.version = await this.#deps.table.put(keyOf(stored.record), stored.record, stored.version)
    } catch (error) {
      // The operator has just ended, or an earlier cancellation was written after all.
      if (!hasCode(error, 'VERSION_MISMATCH')) throw error
    }
    return stored.record
  }

  /** Stops work, and leaves the rows for the next driver. */
  close(): void {
    this.#isClosed = true
    for (const { ended } of this.#running.values()) ended.resolve()
  }

  async #begin(task: OperatorTask, reason: string, alreadyHolds: string | undefined): Promise<OperatorRecord> {
    const { ids, clock, table, logger } = this.#deps
    const startedAtMs = clock.wallMs()
    const operatorId = await ids.allocate(1)
    const record: OperatorRecord = {
      operatorId,
      state: 'running',
      task,
      reason,
      step: 'begun',
      startedAtMs,
      deadlineMs: startedAtMs + stallLimitMs(task),
      endedAtMs: null,
      ...(alreadyHolds !== undefined && { alreadyHolds }),
    }
    this.#writing.add(operatorId)
    try {
      const version = await table.put(keyOf(record), record, 0)
      logger.info('operator-started', { operatorId, ...task, reason })
      this.#run(record, version)
    } finally {
      this.#writing.delete(operatorId)
    }
    return record
  }

  #run(record: OperatorRecord, version: Version): void {
    const running: RunningOperator = { record, version, ended: new Deferred(), isCopying: false }
    this.#running.set(record.operatorId, running)
    for (const subject of subjectsOf(record.task))
      this.#bySubject.set(subject, [...(this.#bySubject.get(subject) ?? []), running])
    this.#perform(running).catch((error) => {
      this.#deps.logger.error('operator-failed', { operatorId: record.operatorId, error: String(error) })
    })
  }

  async #perform(running: RunningOperator): Promise<void> {
    const { clock, actions, logger } = this.#deps
    const { task, alreadyHolds } = running.record
    // Progress is not stored, so each driver counts from its own start.
    let stalledAtMs = clock.now() + stallLimitMs(task)
    let fewestLeft = Number.POSITIVE_INFINITY
    while (!this.#isClosed) {
      if (running.record.isCancelled || clock.now() >= stalledAtMs) return this.#giveUp(running)
      try {
        const result = await actions.perform(task, OPERATOR_ATTEMPT_MS)
        const step = alreadyHolds === undefined ? 'done' : `nothing to do: ${alreadyHolds}`
        return this.#end(running, { state: 'done', step, ...(result && { result }) })
      } catch (error) {
        if (!(error instanceof CordilleraError)) {
          // Even after a bug the operator must end, or nothing could change its subjects again.
          await this.#end(running, { state: 'failed', error: BUG })
          throw error
        }
        const failure = { code: error.code, detail: error.message }
        if (FINAL_CODES.includes(error.code)) return this.#end(running, { state: 'failed', error: failure })
        const rangesLeft = Number(error.details?.rangesLeft ?? fewestLeft)
        running.isCopying = error.details?.isCopying === true
        if (running.isCopying || rangesLeft < fewestLeft) stalledAtMs = clock.now() + stallLimitMs(task)
        fewestLeft = Math.min(fewestLeft, rangesLeft)
        const deadlineMs = clock.wallMs() + stalledAtMs - clock.now()
        if (!running.record.isCancelled) running.record = { ...running.record, step: error.message, deadlineMs }
        logger.debug('operator-retried', { operatorId: running.record.operatorId, ...failure })
      }
      await sleep(clock, OPERATOR_PAUSE_MS)
    }
  }

  async #giveUp(running: RunningOperator): Promise<void> {
    const { record } = running
    await this.#deps.actions.abandon(record.task).catch(ignoreCoded)
    if (record.isCancelled) return this.#end(running, { state: 'cancelled' })
    const detail = `no progress for ${roughDuration(stallLimitMs(record.task))}: ${record.step}`
    await this.#end(running, { state: 'failed', error: { code: 'UNAVAILABLE', detail } })
  }

  /** Retries until the final state is durable, and only then wakes the waiters. */
  async #end(running: RunningOperator, end: Partial<OperatorRecord>): Promise<void> {
    const { clock, table, logger } = this.#deps
    const ended = { ...running.record, ...end, endedAtMs: clock.wallMs() }
    while (!this.#isClosed) {
      try {
        await table.put(keyOf(ended), ended, running.version)
        break
      } catch (error) {
        ignoreCoded(error)
        logger.debug('operator-end-not-written', { operatorId: ended.operatorId, error: String(error) })
        const isMismatch = hasCode(error, 'VERSION_MISMATCH')
        if (isMismatch && !(await this.#isStoredAsRunning(running).catch(() => true))) break
        await sleep(clock, OPERATOR_PAUSE_MS)
      }
    }
    if (this.#isClosed) return
    const { operatorId, state } = ended
    logger.info('operator-ended', { operatorId, state, error: ended.error?.detail })
    running.record = ended
    this.#running.delete(operatorId)
    for (const subject of subjectsOf(ended.task)) {
      const others = this.#bySubject.get(subject)!.filter((one) => one !== running)
      if (others.length > 0) this.#bySubject.set(subject, others)
      else this.#bySubject.delete(subject)
    }
    this.#finished.push(ended)
    this.#recent.set(operatorId, ended)
    running.ended.resolve()
    if (state === 'done') this.#deps.onDone?.(ended)
    await this.#pruneFinished()
  }

  /**
   * After a version mismatch: true for a concurrent cancellation, false if the operator has ended.
   */
  async #isStoredAsRunning(running: RunningOperator): Promise<boolean> {
    const row = await this.#deps.table.get(keyOf(running.record))
    if (row === undefined || tryReadOperator(row.value)?.state !== 'running') return false
    running.version = row.version
    return true
  }

  async #pruneFinished(): Promise<void> {
    const commands = this.#finished.filter(({ reason }) => reason === BY_COMMAND)
    const automatic = this.#finished.filter(({ reason }) => reason !== BY_COMMAND)
    const old = [...commands.slice(0, -FINISHED_MAX), ...automatic.slice(0, -FINISHED_MAX)]
    this.#finished = this.#finished.filter((record) => !old.includes(record))
    await Promise.all(old.map((record) => this.#deps.table.delete(keyOf(record)).catch(ignoreCoded)))
  }
}

/** An operator fails after this long without progress. Its total time has no limit. */
function stallLimitMs(task: OperatorTask): number {
  if (task.kind === 'decommission') return 24 * 3_600_000
  // A transfer to a follower that cannot catch up must not keep its range from being repaired.
  if (task.kind === 'recover' || task.kind === 'transfer-leader') return 120_000
  return 'rangeId' in task ? 600_000 : 60_000
}

function keyOf({ operatorId }: Pick<OperatorRecord, 'operatorId'>): string {
  return systemKey('operator', operatorId)
}

function conflict(subject: OperatorSubject, other: OperatorRecord | undefined): CordilleraError {
  const by = other === undefined ? 'another operator' : `operator ${other.operatorId} (${other.task.kind})`
  return new CordilleraError('CONFLICT', { detail: `${subject} is being changed by ${by}` })
}
