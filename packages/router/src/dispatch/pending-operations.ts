import { assert, type CordilleraError, type Done, type Logger, logInternalError } from '@cordillera/base'

/** Takes over an unanswered operation. */
export type OperationConsumer<Item, Result> = (item: Item, deadlineMs: number, done: Done<Result>, row: number) => void

/**
 * The operations that travel in one request.
 *
 * An operation is a row in parallel arrays, so it needs no object. Its callback is cleared when it
 * is answered, which makes sure that it is answered once and never sent again.
 */
export class PendingOperations<Item, Result> {
  /** Size of all keys and values ever added. */
  bytes = 0
  /** Number of unanswered operations: the defined `dones`. Invariant: `0 <= live <= count`. */
  live = 0
  /** A lower bound on the deadlines of the unanswered operations. */
  deadlineMinMs = Number.POSITIVE_INFINITY
  items: Item[] = []
  #dones: (Done<Result> | undefined)[] = []
  #deadlinesMs: number[] = []

  constructor(protected readonly logger: Logger) {}

  /** Number of rows, answered or not. */
  get count(): number {
    return this.#dones.length
  }

  add(item: Item, bytes: number, deadlineMs: number, done: Done<Result>): void {
    this.items.push(item)
    this.#dones.push(done)
    this.#deadlinesMs.push(deadlineMs)
    if (deadlineMs < this.deadlineMinMs) this.deadlineMinMs = deadlineMs
    this.bytes += bytes
    this.live++
  }

  /** Answers the first `results.length` rows. Returns how many of them were still unanswered. */
  answer(results: readonly Result[]): number {
    const before = this.live
    for (let row = 0; row < results.length; row++) this.callBack(this.settle(row), undefined, results[row]!)
    return before - this.live
  }

  has(done: Done<Result>): boolean {
    return this.#dones.includes(done)
  }

  /** Makes the operations with these callbacks overdue, so that they are not sent again. */
  abandon(dones: WeakSet<object>): void {
    for (const [row, done] of this.#dones.entries()) {
      if (done === undefined || !dones.has(done)) continue
      this.#deadlinesMs[row] = Number.NEGATIVE_INFINITY
      this.deadlineMinMs = Number.NEGATIVE_INFINITY
    }
  }

  /** Hands over the unanswered operations in order. This request will not answer them. */
  takeOperations(take: OperationConsumer<Item, Result>): void {
    this.live = 0
    for (const [row, done] of this.#dones.splice(0).entries()) {
      if (done !== undefined) take(this.items[row]!, this.#deadlinesMs[row]!, done, row)
    }
  }

  /** Like {@link takeOperations}, but only the rows that `isTaken` selects. Returns their number. */
  takeWhere(isTaken: (row: number, deadlineMs: number) => boolean, take: OperationConsumer<Item, Result>): number {
    let taken = 0
    this.deadlineMinMs = Number.POSITIVE_INFINITY
    for (let row = 0; row < this.count; row++) {
      if (this.#dones[row] === undefined) continue
      const deadlineMs = this.#deadlinesMs[row]!
      if (isTaken(row, deadlineMs)) {
        taken++
        take(this.items[row]!, deadlineMs, this.settle(row)!, row)
      } else if (deadlineMs < this.deadlineMinMs) this.deadlineMinMs = deadlineMs
    }
    return taken
  }

  /** Like {@link takeOperations}, but only the rows for which `results` holds `marker`. */
  takeMarked(results: readonly Result[], marker: Result, take: OperationConsumer<Item, Result>): void {
    for (let row = results.indexOf(marker); row >= 0; row = results.indexOf(marker, row + 1)) {
      const done = this.settle(row)
      if (done !== undefined) take(this.items[row]!, this.#deadlinesMs[row]!, done, row)
    }
  }

  /** Renumbers the rows, so it must not run while a reply is expected. */
  dropAnswered(): void {
    this.items = this.unanswered(this.items)
    this.#deadlinesMs = this.unanswered(this.#deadlinesMs)
    this.#dones = this.unanswered(this.#dones)
    assert(this.#dones.length === this.live, 'live counts the unanswered rows')
  }

  protected unanswered<T>(column: readonly T[]): T[] {
    return column.filter((_, row) => this.#dones[row] !== undefined)
  }

  /** A callback that throws must not keep the other rows from their answers. */
  protected callBack(done: Done<Result> | undefined, error: CordilleraError | undefined, result: Result): void {
    try {
      done?.(error, result)
    } catch (bug) {
      logInternalError(this.logger, bug, { task: 'callback' })
    }
  }

  /** Marks the row as answered. Returns its callback, unless it was answered before. */
  protected settle(row: number): Done<Result> | undefined {
    const done = this.#dones[row]
    if (done === undefined) return undefined
    this.#dones[row] = undefined
    this.live--
    return done
  }
}
