import { assert, type Clock, type CordilleraError, Deferred, type Timer } from '@cordillera/base'
import type { LogBatchWriter } from './log-batch-writer.js'
import { logFailure } from './log-failure.js'
import type { PendingRecord, RecordOwner } from './pending-record.js'

export interface GroupCommitOptions {
  readonly clock: Clock
  readonly writer: LogBatchWriter
  readonly sealAfterMs: number
  readonly hasPeers: boolean
  readonly onDurable: (groups: readonly RecordOwner[]) => void
  readonly onFailure: (error: CordilleraError) => void
}

const DONE = Promise.resolve()

/**
 * Gives acknowledgements time to leave and new writes time to arrive. Otherwise the batches on a
 * fast disk shrink until their fixed cost takes all CPU time. More turns gained nothing.
 */
const TURNS_BETWEEN_BATCHES = 4
/**
 * A busy log syncs once its oldest unsynced batch has this age, and an idle one with its seal. Both
 * delays together leave the disk over half of the second that users are promised (decision 0022).
 */
const UNSYNCED_MS_MAX = 200

/**
 * Group commit: collects the records of all Raft groups, and makes them durable with one sync per
 * batch (DeWitt et al., "Implementation Techniques for Main Memory Database Systems", 1984).
 *
 * Records enqueued during a write share the next batch and its promise. An idle log starts after
 * the queued microtasks, so groups that append in the same turn also share a batch.
 *
 * A failure is final: a failed fsync may drop pages that a retry would then report as written. A
 * broken invariant is such a failure too, so it never reaches a timer or the event loop.
 */
export class GroupCommit {
  readonly #options: GroupCommitOptions
  #pending: PendingRecord[] = []
  #current: Deferred | undefined
  #next: Deferred | undefined
  /** Whether the commits that `#current` and `#next` wait for end with a sync. */
  #syncsCurrent = false
  #syncsNext = false
  #running: Promise<void> | undefined
  #failure: CordilleraError | undefined
  #sealTimer: Timer | undefined
  #isSealDue = false
  /** Forces a seal even if the log is already sealed. */
  #isProbeDue = false
  #commits = 0
  #enqueuedRecords = 0

  constructor(options: GroupCommitOptions) {
    this.#options = options
  }

  get failure(): CordilleraError | undefined {
    return this.#failure
  }

  enqueue(record: PendingRecord): void {
    this.#pending.push(record)
    this.#enqueuedRecords++
    record.group.pendingRecords++
  }

  flush(wantsSync = true): Promise<void> {
    if (this.#failure) return Promise.reject(this.#failure)
    const willBeSynced = this.#current ? this.#syncsCurrent : this.#options.writer.unsyncedSinceMs === undefined
    const isCovered = this.#pending.length === 0 && !this.#next && (willBeSynced || !wantsSync)
    if (isCovered) return this.#current?.promise ?? DONE
    this.#next ??= new Deferred()
    this.#syncsNext ||= wantsSync
    this.#running ??= this.#run()
    return this.#next.promise
  }

  /** Makes everything durable and ends the log with an empty batch. */
  async seal(): Promise<void> {
    await this.flush()
    this.#isSealDue = true
    this.#running ??= this.#run()
    await this.#running
    if (this.#failure) throw this.#failure
  }

  /** Writes an empty batch if the log is idle, to measure the disk. */
  probe(): void {
    if (this.#running || this.#failure) return
    this.#isSealDue = true
    this.#isProbeDue = true
    this.#running = this.#run()
  }

  async close(): Promise<void> {
    await this.seal()
    this.#sealTimer?.cancel()
  }

  fail(cause: unknown): void {
    if (this.#failure) return
    const error = logFailure('a write to the Raft log failed', cause)
    this.#failure = error
    this.#sealTimer?.cancel()
    this.#current?.reject(error)
    this.#next?.reject(error)
    this.#current = undefined
    this.#next = undefined
    this.#pending = []
    this.#options.onFailure(error)
  }

  async #run(): Promise<void> {
    try {
      await undefined
      while (!this.#failure) {
        if (this.#next) await this.#commit(this.#next)
        else if (this.#isSealDue && this.#pending.length > 0) await this.#commit(new Deferred())
        else if (this.#isSealDue) await this.#seal()
        else break
        if (this.#options.hasPeers || this.#next) await this.#pause()
      }
    } catch (error) {
      this.fail(error)
    }
    this.#running = undefined
    this.#armSeal()
  }

  async #commit(waiters: Deferred): Promise<void> {
    const { writer, clock } = this.#options
    const isOverdue = writer.unsyncedSinceMs !== undefined && clock.now() - writer.unsyncedSinceMs >= UNSYNCED_MS_MAX
    this.#syncsCurrent = this.#syncsNext || this.#isSealDue || isOverdue
    this.#syncsNext = false
    this.#current = waiters
    this.#next = undefined
    const records = this.#pending
    this.#pending = []
    this.#commits++
    let done = 0
    while (done < records.length) {
      const { taken, groups } = await writer.write(records, done, this.#syncsCurrent)
      if (this.#failure) return
      done += taken
      this.#options.onDurable(groups)
    }
    if (records.length === 0 && this.#syncsCurrent) await writer.sync()
    const coveredRecords = this.#enqueuedRecords - this.#pending.length
    assert(writer.writtenRecords === coveredRecords, 'a flush covers every earlier record')
    this.#current = undefined
    waiters.resolve()
  }

  #pause(): Promise<void> {
    const { clock } = this.#options
    return new Promise((resolve) => {
      let turns = TURNS_BETWEEN_BATCHES
      const onTurn = (): void => {
        if (--turns > 0) clock.defer(onTurn)
        else resolve()
      }
      clock.defer(onTurn)
    })
  }

  async #seal(): Promise<void> {
    this.#isSealDue = false
    const isWanted = this.#isProbeDue || !this.#options.writer.isSealed
    this.#isProbeDue = false
    if (isWanted) await this.#options.writer.seal()
  }

  /** Writes any unflushed records and a seal once the log has been idle for a while. */
  #armSeal(): void {
    if (this.#sealTimer || this.#failure || this.#options.writer.isSealed) return
    const commits = this.#commits
    this.#sealTimer = this.#options.clock.after(this.#options.sealAfterMs, () => {
      this.#sealTimer = undefined
      if (this.#failure || this.#running) return
      if (commits !== this.#commits) {
        this.#armSeal()
        return
      }
      this.#isSealDue = true
      this.#running = this.#run()
    })
  }
}
