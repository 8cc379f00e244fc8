import { hashOfKey, type Key } from '@cordillera/base'
import type { KeySpan } from '@cordillera/ranges'
import { SortedMap } from '@cordillera/router'

/**
 * Ensures that a read never sees a write that was called after it on the same database.
 *
 * The router does not order concurrent operations. A `put` can overtake a `get` that is retried, or
 * a snapshot that waits for its timestamp. So a write waits for earlier latches on its keys:
 *
 * - A read latches its key until it completes.
 * - A snapshot latches its span until it has a version.
 * - A `clear` latches its span until it completes.
 * - An `update` waits like a write, and latches its key until it completes.
 *
 * Later latches do not delay a write, so reads cannot starve it. Nothing waits for a plain write.
 * So unlike CockroachDB's span latches, these do not isolate calls from each other, and they live
 * in the client.
 *
 * A `clear` or a queue of updates may outlast any deadline. So each latch passes the time of its
 * latest progress on to the calls that wait for it, and those pass it on to their own waiters.
 */
export class CallLatches {
  readonly #reads = new KeyLatches()
  readonly #updates = new KeyLatches()
  readonly #spans = new Set<SpanLatch>()
  /**
   * The latest `clear` of each key, as disjoint fragments by their start. It ends after the earlier
   * ones, so waiting for it is enough, and the cost of a call does not grow with their number.
   */
  #clears = new SortedMap<ClearFragment>()
  #clearsBegun = 0

  /** The number of calls of `clear` so far. */
  get clearsBegun(): number {
    return this.#clearsBegun
  }

  beginRead(key: Key): KeyLatch {
    return this.#reads.begin(key)
  }

  endRead(latch: KeyLatch): void {
    this.#reads.end(latch)
  }

  /**
   * Calls `start` like {@link whenFree}. If `mayShare`, it does not wait for the latest updates of
   * the key unless a write does, so the caller must keep those in order.
   */
  beginUpdate(key: Key, mayShare: boolean, start: Waiter): KeyLatch {
    const joins = mayShare && this.#updates.get(key)?.waiters === undefined
    const wait = this.#waitFor([key], { skipsUpdates: joins }, (movedAtMs) => start(noteProgress(latch, movedAtMs)))
    const latch = this.#updates.begin(key)
    wait.begin()
    return latch
  }

  endUpdate(latch: KeyLatch): void {
    this.#updates.end(latch)
  }

  isUpdating(key: Key): boolean {
    return this.#updates.has(key)
  }

  beginSpan(start: Key, end: Key): SpanLatch {
    const latch: SpanLatch = { start, end, waiters: [] }
    this.#spans.add(latch)
    return latch
  }

  endSpan(latch: SpanLatch): void {
    if (!this.#spans.delete(latch)) return
    for (const waiter of latch.waiters) waiter(NEVER)
  }

  /** True if every key is free. */
  get isEmpty(): boolean {
    return this.#reads.size + this.#updates.size + this.#spans.size === 0 && this.#clears.isEmpty
  }

  isFree(key: Key): boolean {
    if (this.#reads.has(key) || this.#updates.has(key) || this.#clearOf(key) !== undefined) return false
    for (const { start, end } of this.#spans) if (key >= start && key < end) return false
    return true
  }

  /** Calls `start` once the current latches on `keys` have ended, possibly synchronously. */
  whenFree(keys: Iterable<Key>, start: Waiter, skipped: SkippedLatches = {}): void {
    this.#waitFor(keys, skipped, start).begin()
  }

  #waitFor(keys: Iterable<Key>, skipped: SkippedLatches, start: Waiter): Wait {
    const { skipsUpdates, lastClear = this.#clearsBegun, onClear } = skipped
    const wait = newWait(start)
    const spans = new Set<SpanLatch | ClearLatch>()
    for (const key of keys) {
      const clear = this.#clearOf(key)
      if (clear !== undefined && clear.latch.number <= lastClear) {
        spans.add(clear.latch)
        onClear?.()
      }
      const latch = this.#reads.get(key)
      if (latch !== undefined) wait.for(waitersOf(latch))
      const update = skipsUpdates ? undefined : this.#updates.get(key)
      if (update !== undefined) wait.for(waitersOf(update))
      for (const span of this.#spans) if (key >= span.start && key < span.end) spans.add(span)
    }
    for (const { waiters } of spans) wait.for(waiters)
    return wait
  }

  /**
   * Calls `run` once the current latches in `[start, end)` have ended, possibly synchronously. The
   * new latch must not end before that.
   */
  beginClear(start: Key, end: Key, run: Waiter): ClearLatch {
    const wait = newWait((movedAtMs) => run(noteProgress(latch, movedAtMs)))
    for (const latch of [...this.#reads.values(), ...this.#updates.values()]) {
      if (latch.key >= start && latch.key < end) wait.for(waitersOf(latch))
    }
    for (const span of this.#spans) if (span.start < end && start < span.end) wait.for(span.waiters)
    const from = this.#clearOf(start)?.start ?? start
    for (const { value: earlier } of this.#clears.within({ start: from, end })) {
      wait.for(earlier.latch.waiters)
      this.#clears = this.#clears.with(earlier.start, undefined)
      this.#addFragment(earlier.latch, earlier.start, start)
      this.#addFragment(earlier.latch, end, earlier.end)
    }
    const latch: ClearLatch = { number: ++this.#clearsBegun, starts: [], waiters: [], movedAtMs: NEVER }
    this.#addFragment(latch, start, end)
    wait.begin()
    return latch
  }

  endClear(latch: ClearLatch): void {
    for (const start of latch.starts) {
      if (this.#clearOf(start)?.latch === latch) this.#clears = this.#clears.with(start, undefined)
    }
    for (const waiter of latch.waiters) waiter(latch.movedAtMs)
  }

  #clearOf(key: Key): ClearFragment | undefined {
    const fragment = this.#clears.floor(key)?.value
    return fragment !== undefined && key < fragment.end ? fragment : undefined
  }

  #addFragment(latch: ClearLatch, start: Key, end: Key): void {
    if (start >= end) return
    latch.starts.push(start)
    this.#clears = this.#clears.with(start, { start, end, latch })
  }
}

const NEVER = Number.NEGATIVE_INFINITY

/** Is told when the calls that held it up last made progress. */
type Waiter = (movedAtMs: number) => void

interface Progress {
  movedAtMs: number
}

/** Returns the time of the latch's latest progress. */
export function noteProgress(latch: Progress, atMs: number): number {
  latch.movedAtMs = Math.max(latch.movedAtMs, atMs)
  return latch.movedAtMs
}

/** The latches that a write does not wait for, because their calls may be waiting for it. */
export interface SkippedLatches {
  readonly skipsUpdates?: boolean
  /** Skips every `clear` with a higher number. */
  readonly lastClear?: number
  /**
   * Runs if the write has to wait for a `clear`. That may be waiting for an update, so a commit must
   * then give up the keys for which the update could be waiting.
   */
  readonly onClear?: () => void
}

/**
 * The latest latch of each key. It ends after the earlier ones.
 *
 * V8 interns every string that a `Map` is given, which costs more than all the rest of a latch. So a
 * latch is filed under the hash of its key, and under the key itself only if another has that hash.
 */
class KeyLatches {
  readonly #latest = new Map<KeyLatch['id'], KeyLatch>()
  /** The number of latches that are filed under their keys. */
  #collisions = 0

  get size(): number {
    return this.#latest.size
  }

  get(key: Key): KeyLatch | undefined {
    return this.#latest.size === 0 ? undefined : this.#latest.get(this.#idOf(key))
  }

  has(key: Key): boolean {
    return this.get(key) !== undefined
  }

  values(): Iterable<KeyLatch> {
    return this.#latest.values()
  }

  begin(key: Key): KeyLatch {
    const id = this.#idOf(key)
    const former = this.#latest.get(id)
    if (former !== undefined && former.waiters === undefined) {
      former.open++
      return former
    }
    const latch: KeyLatch = { key, id, open: 1, waiters: undefined, next: undefined, movedAtMs: NEVER }
    this.#latest.set(id, latch)
    if (former === undefined) {
      if (typeof id === 'string') this.#collisions++
      return latch
    }
    // A later write must wait for both latches.
    latch.open++
    former.next = latch
    return latch
  }

  /** Uses a loop, because any number of later latches may be waiting only for this one. */
  end(first: KeyLatch): void {
    for (let latch: KeyLatch | undefined = first; latch !== undefined && --latch.open === 0; latch = latch.next) {
      if (latch.next !== undefined) noteProgress(latch.next, latch.movedAtMs)
      else {
        this.#latest.delete(latch.id)
        if (typeof latch.id === 'string') this.#collisions--
      }
      if (latch.waiters !== undefined) for (const waiter of latch.waiters) waiter(latch.movedAtMs)
    }
  }

  #idOf(key: Key): KeyLatch['id'] {
    if (this.#collisions > 0 && this.#latest.has(key)) return key
    const hash = hashOfKey(key)
    const other = this.#latest.get(hash)
    return other === undefined || other.key === key ? hash : key
  }
}

/** Calls on one key share a latch until a write waits for it. Later calls start a new one. */
export interface KeyLatch extends Progress {
  readonly key: Key
  readonly id: number | Key
  open: number
  waiters: Waiter[] | undefined
  /** The key's next latch, which counts this one as open. */
  next: KeyLatch | undefined
}

export interface SpanLatch extends KeySpan {
  readonly waiters: Waiter[]
}

export interface ClearLatch extends Progress {
  /** Counts from 1, in the order of the calls. */
  readonly number: number
  /** The starts of its fragments, including those that later calls have taken over. */
  readonly starts: Key[]
  readonly waiters: Waiter[]
}

interface ClearFragment extends KeySpan {
  readonly latch: ClearLatch
}

function waitersOf(latch: KeyLatch): Waiter[] {
  latch.waiters ??= []
  return latch.waiters
}

interface Wait {
  for(waiters: Waiter[]): void
  begin(): void
}

/** Uses callbacks, not promises, so that writes that wait for one latch start in call order. */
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
