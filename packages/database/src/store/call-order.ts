import type { Key } from '@cordillera/base'
import type { KeySpan } from '@cordillera/ranges'
import { SortedMap } from '@cordillera/router'

/**
 * Ensures that a read never sees a write that was called after it on the same database.
 *
 * The router does not order concurrent operations. A `put` can overtake a `get` that is retried, or
 * a snapshot that waits for its timestamp. So a write waits for earlier holds on its keys:
 *
 * - A read holds its key until it completes.
 * - A snapshot holds its span until it has a version.
 * - A `clear` holds its span until it completes.
 * - An `update` waits like a write, and holds its key until it completes.
 *
 * Later holds do not delay a write, so reads cannot starve it. Nothing waits for a plain write.
 *
 * A `clear` or a queue of updates may outlast any deadline. So each hold passes the time of its
 * latest progress on to the calls that wait for it, and those pass it on to their own waiters.
 */
export class CallOrder {
  readonly #reads = new KeyHolds()
  readonly #updates = new KeyHolds()
  readonly #spans = new Set<SpanHold>()
  /**
   * The latest `clear` of each key, as disjoint pieces by their start. It ends after the earlier
   * ones, so waiting for it is enough, and the cost of a call does not grow with their number.
   */
  #clears = new SortedMap<ClearPiece>()
  #clearsBegun = 0

  /** The number of calls of `clear` so far. */
  get clearsBegun(): number {
    return this.#clearsBegun
  }

  beginRead(key: Key): KeyHold {
    return this.#reads.begin(key)
  }

  endRead(hold: KeyHold): void {
    this.#reads.end(hold)
  }

  /**
   * Calls `start` like {@link whenFree}. If `mayShare`, it does not wait for the latest updates of
   * the key unless a write does, so the caller must keep those in order.
   */
  beginUpdate(key: Key, mayShare: boolean, start: Waiter): KeyHold {
    const joins = mayShare && this.#updates.get(key)?.waiters === undefined
    const wait = this.#waitFor([key], { skipsUpdates: joins }, (movedAtMs) => start(noteProgress(hold, movedAtMs)))
    const hold = this.#updates.begin(key)
    wait.begin()
    return hold
  }

  endUpdate(hold: KeyHold): void {
    this.#updates.end(hold)
  }

  isUpdating(key: Key): boolean {
    return this.#updates.has(key)
  }

  beginSpan(start: Key, end: Key): SpanHold {
    const hold: SpanHold = { start, end, waiters: [] }
    this.#spans.add(hold)
    return hold
  }

  endSpan(hold: SpanHold): void {
    if (!this.#spans.delete(hold)) return
    for (const waiter of hold.waiters) waiter(NEVER)
  }

  isFree(key: Key): boolean {
    if (this.#reads.has(key) || this.#updates.has(key) || this.#clearOf(key) !== undefined) return false
    for (const { start, end } of this.#spans) if (key >= start && key < end) return false
    return true
  }

  /** Calls `start` once the current holds on `keys` have ended, possibly synchronously. */
  whenFree(keys: Iterable<Key>, start: Waiter, skipped: Skipped = {}): void {
    this.#waitFor(keys, skipped, start).begin()
  }

  #waitFor(keys: Iterable<Key>, skipped: Skipped, start: Waiter): Wait {
    const { skipsUpdates, lastClear = this.#clearsBegun, onClear } = skipped
    const wait = newWait(start)
    const spans = new Set<SpanHold | ClearHold>()
    for (const key of keys) {
      const clear = this.#clearOf(key)
      if (clear !== undefined && clear.hold.number <= lastClear) {
        spans.add(clear.hold)
        onClear?.()
      }
      const hold = this.#reads.get(key)
      if (hold !== undefined) wait.for(waitersOf(hold))
      const update = skipsUpdates ? undefined : this.#updates.get(key)
      if (update !== undefined) wait.for(waitersOf(update))
      for (const span of this.#spans) if (key >= span.start && key < span.end) spans.add(span)
    }
    for (const { waiters } of spans) wait.for(waiters)
    return wait
  }

  /**
   * Calls `run` once the current holds in `[start, end)` have ended, possibly synchronously. The new
   * hold must not end before that.
   */
  beginClear(start: Key, end: Key, run: Waiter): ClearHold {
    const wait = newWait((movedAtMs) => run(noteProgress(hold, movedAtMs)))
    for (const hold of [...this.#reads.values(), ...this.#updates.values()]) {
      if (hold.key >= start && hold.key < end) wait.for(waitersOf(hold))
    }
    for (const span of this.#spans) if (span.start < end && start < span.end) wait.for(span.waiters)
    const from = this.#clearOf(start)?.start ?? start
    for (const { value: earlier } of this.#clears.within({ start: from, end })) {
      wait.for(earlier.hold.waiters)
      this.#clears = this.#clears.with(earlier.start, undefined)
      this.#addPiece(earlier.hold, earlier.start, start)
      this.#addPiece(earlier.hold, end, earlier.end)
    }
    const hold: ClearHold = { number: ++this.#clearsBegun, starts: [], waiters: [], movedAtMs: NEVER }
    this.#addPiece(hold, start, end)
    wait.begin()
    return hold
  }

  endClear(hold: ClearHold): void {
    for (const start of hold.starts) {
      if (this.#clearOf(start)?.hold === hold) this.#clears = this.#clears.with(start, undefined)
    }
    for (const waiter of hold.waiters) waiter(hold.movedAtMs)
  }

  #clearOf(key: Key): ClearPiece | undefined {
    const piece = this.#clears.floor(key)?.value
    return piece !== undefined && key < piece.end ? piece : undefined
  }

  #addPiece(hold: ClearHold, start: Key, end: Key): void {
    if (start >= end) return
    hold.starts.push(start)
    this.#clears = this.#clears.with(start, { start, end, hold })
  }
}

const NEVER = Number.NEGATIVE_INFINITY

/** Is told when the calls that held it up last made progress. */
type Waiter = (movedAtMs: number) => void

interface Progress {
  movedAtMs: number
}

/** Returns the time of the hold's latest progress. */
export function noteProgress(hold: Progress, atMs: number): number {
  hold.movedAtMs = Math.max(hold.movedAtMs, atMs)
  return hold.movedAtMs
}

/** The holds that a write does not wait for, because their calls may be waiting for it. */
export interface Skipped {
  readonly skipsUpdates?: boolean
  /** Skips every `clear` with a higher number. */
  readonly lastClear?: number
  /**
   * Runs if the write has to wait for a `clear`. That may be waiting for an update, so a commit must
   * then give up the keys for which the update could be waiting.
   */
  readonly onClear?: () => void
}

/** The latest hold of each key. It ends after the earlier ones. */
class KeyHolds extends Map<Key, KeyHold> {
  begin(key: Key): KeyHold {
    const former = this.get(key)
    if (former !== undefined && former.waiters === undefined) {
      former.open++
      return former
    }
    const hold: KeyHold = { key, open: 1, waiters: undefined, next: undefined, movedAtMs: NEVER }
    this.set(key, hold)
    if (former === undefined) return hold
    // A later write must wait for both holds.
    hold.open++
    former.next = hold
    return hold
  }

  /** Uses a loop, because any number of later holds may be waiting only for this one. */
  end(first: KeyHold): void {
    for (let hold: KeyHold | undefined = first; hold !== undefined && --hold.open === 0; hold = hold.next) {
      if (this.get(hold.key) === hold) this.delete(hold.key)
      if (hold.next !== undefined) noteProgress(hold.next, hold.movedAtMs)
      if (hold.waiters !== undefined) for (const waiter of hold.waiters) waiter(hold.movedAtMs)
    }
  }
}

/** Calls on one key share a hold until a write waits for it. Later calls start a new one. */
export interface KeyHold extends Progress {
  readonly key: Key
  open: number
  waiters: Waiter[] | undefined
  /** The key's next hold, which counts this one as open. */
  next: KeyHold | undefined
}

export interface SpanHold extends KeySpan {
  readonly waiters: Waiter[]
}

export interface ClearHold extends Progress {
  /** Counts from 1, in the order of the calls. */
  readonly number: number
  /** The starts of its pieces, including those that later calls have taken over. */
  readonly starts: Key[]
  readonly waiters: Waiter[]
}

interface ClearPiece extends KeySpan {
  readonly hold: ClearHold
}

function waitersOf(hold: KeyHold): Waiter[] {
  hold.waiters ??= []
  return hold.waiters
}

interface Wait {
  for(waiters: Waiter[]): void
  begin(): void
}

/** Uses callbacks, not promises, so that writes that wait for one hold start in call order. */
function newWait(start: Waiter): Wait {
  let open = 1
  let latestMs = NEVER
  const begin = (movedAtMs = NEVER): void => {
    latestMs = Math.max(latestMs, movedAtMs)
    if (--open === 0) start(latestMs)
  }
  return {
    for: (waiters) => {
      open++
      waiters.push(begin)
    },
    begin,
  }
}
