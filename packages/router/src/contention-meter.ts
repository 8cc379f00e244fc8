import type { Clock, Key, RangeId } from '@cordillera/base'
import { SYSTEM_SPAN } from '@cordillera/ranges'

/** What callers have lost because they wrote the same keys. */
export interface Contention {
  /** Attempts of transactions that lost to another write, and writes whose version was outdated. */
  conflicts: number
  /** The attempts that followed a conflict of a transaction. */
  reruns: number
  /** How often a write had to wait for a key: in a queue, or for an intent or a reservation. */
  waits: number
  waitedMs: number
}

/** `key` stands for its range, even after a split. It need not be the busy key. */
export interface KeyContention extends Contention {
  readonly key: Key
}

/** The recent counts are those of this many periods, including the present one. */
const PERIODS = 3
const PERIOD_MS = 10_000

/** Counts the contention that the callers of one router meet. Other calls never get here. */
export class ContentionMeter {
  readonly totals = noContention()
  /** Called after each change. */
  onNote: (() => void) | undefined
  readonly #clock: Pick<Clock, 'now'>
  readonly #rangeOf: (key: Key) => RangeId
  readonly #periods = new Map<number, Map<RangeId, KeyContention>>()

  constructor(clock: Pick<Clock, 'now'>, rangeOf: (key: Key) => RangeId) {
    this.#clock = clock
    this.#rangeOf = rangeOf
  }

  note(key: Key, counts: Partial<Contention>): void {
    if (key < SYSTEM_SPAN.end) return
    const ranges = this.#periods.getOrInsertComputed(this.#expire(), () => new Map())
    const range = ranges.getOrInsertComputed(this.#rangeOf(key), () => ({ key, ...noContention() }))
    addContention(range, counts)
    addContention(this.totals, counts)
    this.onNote?.()
  }

  /**
   * Call this whenever a wait begins, goes on or ends. `notedAtMs` is the result of the previous
   * call for the same wait, or undefined at its beginning.
   */
  noteWait(key: Key, notedAtMs: number | undefined, writes = 1): number {
    const nowMs = this.#clock.now()
    this.note(key, notedAtMs === undefined ? { waits: writes } : { waitedMs: writes * (nowMs - notedAtMs) })
    return nowMs
  }

  /** The counts of the last 20 to 30 seconds. */
  recent(): Map<RangeId, Contention> {
    const ranges = new Map<RangeId, Contention>()
    for (const one of this.#entries())
      addContention(ranges.getOrInsertComputed(this.#rangeOf(one.key), noContention), one)
    return ranges
  }

  /** Drains the recent counts. A client hands them to a node. */
  take(): KeyContention[] {
    const entries = this.#entries()
    this.#periods.clear()
    return entries
  }

  #entries(): KeyContention[] {
    this.#expire()
    return [...this.#periods.values()].flatMap((ranges) => [...ranges.values()])
  }

  /** Returns the present period. */
  #expire(): number {
    const present = Math.floor(this.#clock.now() / PERIOD_MS)
    for (const period of this.#periods.keys()) if (period <= present - PERIODS) this.#periods.delete(period)
    return present
  }
}

export function noContention(): Contention {
  return { conflicts: 0, reruns: 0, waits: 0, waitedMs: 0 }
}

export function addContention(sum: Contention, more: Partial<Contention>): void {
  sum.conflicts += more.conflicts ?? 0
  sum.reruns += more.reruns ?? 0
  sum.waits += more.waits ?? 0
  sum.waitedMs += more.waitedMs ?? 0
}
