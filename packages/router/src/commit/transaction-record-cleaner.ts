import type { Clock, Key, RangeId, Timer } from '@cordillera/base'
import { FORGOTTEN_RECORDS_MAX, type Intent, type TransactionStep } from '@cordillera/ranges'

/** Far below the time after which a leader removes a record itself. */
const WAIT_MS_MAX = 50

type ResolvedRecord = Pick<Intent, 'transaction' | 'primaryKey'>

/**
 * Removes the records of this router's transactions once their intents are all resolved. No caller
 * waits for their removal, so one `forget` for all records of a range rides on its next lock step.
 * It avoids commits, because a block can use spare timestamps only if it has nothing else.
 *
 * A record that is missed, after a crash or a split, is removed by its range's leader.
 */
export class TransactionRecordCleaner {
  readonly #clock: Clock
  readonly #rangeOf: (key: Key) => RangeId
  readonly #send: (key: Key, step: TransactionStep) => void
  readonly #waiting = new Map<RangeId, ResolvedRecord[]>()
  #timer: Timer | undefined
  #mayWait = true

  constructor(clock: Clock, rangeOf: (key: Key) => RangeId, send: (key: Key, step: TransactionStep) => void) {
    this.#clock = clock
    this.#rangeOf = rangeOf
    this.#send = send
  }

  add(record: ResolvedRecord): void {
    const rangeId = this.#rangeOf(record.primaryKey)
    const records = this.#waiting.get(rangeId) ?? []
    this.#waiting.set(rangeId, records)
    records.push(record)
    if (!this.#mayWait || rangeId === 0 || records.length === FORGOTTEN_RECORDS_MAX) this.#forget(rangeId)
    else this.#timer ??= this.#clock.after(WAIT_MS_MAX, () => this.#forgetAll())
  }

  /** Call this in the turn in which a lock step leaves for the range of `key`. */
  sendWith(key: Key): void {
    if (this.#waiting.size > 0) this.#forget(this.#rangeOf(key))
  }

  /** For a router that is about to close. */
  stopWaiting(): void {
    this.#mayWait = false
    this.#forgetAll()
  }

  #forgetAll(): void {
    this.#timer?.cancel()
    this.#timer = undefined
    for (const rangeId of this.#waiting.keys()) this.#forget(rangeId)
  }

  #forget(rangeId: RangeId): void {
    const records = this.#waiting.get(rangeId)
    if (records === undefined) return
    this.#waiting.delete(rangeId)
    const { transaction, primaryKey } = records.pop()!
    this.#send(primaryKey, { step: 'forget', transaction, others: records.map((other) => other.transaction.sequence) })
  }
}
