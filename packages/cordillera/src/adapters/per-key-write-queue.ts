import { finishBeforeClose } from '@cordillera/database'
import type { AnyLevel } from './adapter-level.js'

type Write = (key: string) => Promise<void>

interface Pending {
  /** Ends with the latest call that runs alone. Undefined once that call is known to have ended. */
  barrier: Promise<void> | undefined
  /** Ends when all writes of the key have ended. */
  readonly ended: Promise<void>
  /** The latest call, if it is a write that has not started and that the next one may replace. */
  waiting?: { call: Write; readonly result: Promise<void> } | undefined
}

/**
 * Runs the writes of each key one at a time, because the database may reorder calls that overlap.
 * Reads wait only for the calls of `alone` and `clear`. Closing the database waits for the queue.
 */
export class PerKeyWriteQueue {
  readonly #pending = new Map<string, Pending>()
  readonly #db: AnyLevel
  #clearing: Promise<void> | undefined

  constructor(db: AnyLevel) {
    this.#db = db
  }

  read<T>(key: string, call: (key: string) => Promise<T>): Promise<T> {
    const pending = this.#pending.get(key)
    // This read may start after the waiting write, so that write must not get a later value.
    if (pending?.barrier !== undefined) pending.waiting = undefined
    const barrier = this.#barrierOf(key)
    return barrier === undefined ? call(key) : finishBeforeClose(this.#db, () => barrier.then(() => call(key)))
  }

  /**
   * For a call that overwrites or deletes the entry without reading it. It replaces such a call that
   * is still waiting, so that a busy key or an outage does not build up a queue.
   */
  write(key: string, call: Write): Promise<void> {
    return finishBeforeClose(this.#db, () => {
      const earlier = this.#pending.get(key)
      if (earlier?.waiting !== undefined) {
        earlier.waiting.call = call
        return earlier.waiting.result
      }
      const turn = earlier?.ended ?? this.#clearing
      if (turn === undefined) {
        const result = call(key)
        this.#track(key, { barrier: undefined, ended: endOf([result]) })
        return result
      }
      const result: Promise<void> = turn.then(() => {
        pending.waiting = undefined
        return waiting.call(key)
      })
      const waiting = { call, result }
      const pending: Pending = { barrier: this.#barrierOf(key), ended: endOf([result]), waiting }
      this.#track(key, pending)
      return result
    })
  }

  /** For a call that reads and then writes. */
  alone<T>(key: string, call: (key: string) => Promise<T>): Promise<T> {
    return finishBeforeClose(this.#db, () => {
      const result = after(this.#pending.get(key)?.ended ?? this.#clearing, () => call(key))
      const ended = endOf([result])
      this.#track(key, { barrier: ended, ended })
      return result
    })
  }

  /** Runs alone on all keys. */
  clear(call: () => Promise<void>): Promise<void> {
    return finishBeforeClose(this.#db, () => {
      const result = endOf([this.#clearing, ...[...this.#pending.values()].map(({ ended }) => ended)]).then(call)
      this.#pending.clear()
      const ended = endOf([result])
      this.#clearing = ended
      void ended.then(() => {
        if (this.#clearing === ended) this.#clearing = undefined
      })
      return result
    })
  }

  #barrierOf(key: string): Promise<void> | undefined {
    return this.#pending.get(key)?.barrier ?? this.#clearing
  }

  #track(key: string, pending: Pending): void {
    this.#pending.set(key, pending)
    void pending.barrier?.then(() => {
      pending.barrier = undefined
    })
    void pending.ended.then(() => this.#pending.get(key) === pending && this.#pending.delete(key))
  }
}

function after<T>(barrier: Promise<void> | undefined, call: () => Promise<T>): Promise<T> {
  return barrier === undefined ? call() : barrier.then(call)
}

async function endOf(calls: readonly unknown[]): Promise<void> {
  await Promise.allSettled(calls)
}
