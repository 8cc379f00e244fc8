import { assert, type Key, keyAfter, nextTurn, prefixEnd, type Timer } from '@cordillera/base'
import type { CoordinationStore } from './coordination-store.js'
import { WAITERS_MAX } from './limits.js'
import { holderOf, type LockEntry, type LockQueue, readEntry, readQueue } from './lock-entry.js'
import { LockQueueView } from './lock-queue-view.js'

/**
 * Only this many waiters follow the whole queue. Each of the others follows one entry that is half
 * as far ahead, so a hand-over does not reach a thousand processes.
 */
const FRONT = 16
/**
 * A waiter looks this often whether it still has to wait, in case an `expire` event is late. Each
 * look costs a read, and the event normally comes first.
 */
const POLL_MS = 4_000

/** A waiter's own entry. Renewals may change it during the wait. */
export interface OwnEntry extends Pick<LockEntry, 'key' | 'token' | 'until'> {
  readonly hasEnded?: boolean
}

export type LockWaitOutcome =
  | { readonly kind: 'first' }
  /** The own entry has ended or was broken. */
  | { readonly kind: 'gone' }
  | { readonly kind: 'crowded' }
  /** The time is over, or the signal has aborted. */
  | { readonly kind: 'waiting'; readonly first: LockEntry | undefined }

interface Wait {
  readonly own: OwnEntry
  readonly endMs: number
  readonly signal: AbortSignal
}

interface SharedView {
  readonly view: LockQueueView
  users: number
  linger: Timer | undefined
}

/**
 * Waits for changes in the queues of locks. Waiters in one process share their watches and scans.
 */
export class LockQueueWatcher {
  readonly #store: CoordinationStore
  readonly #lingerMs: number
  /** By the prefix of a queue, or by the key of an entry. */
  readonly #views = new Map<Key, SharedView>()
  readonly #nextScans = new Map<Key, Promise<LockQueue>>()

  /**
   * A queue is followed for `lingerMs` after its last waiter, because the next one often comes
   * soon.
   */
  constructor(store: CoordinationStore, lingerMs: number) {
    this.#store = store
    this.#lingerMs = lingerMs
  }

  /**
   * Waits until an entry is the first of its queue, or until `endMs`. Later entries have higher
   * tokens, so it then stays first until it ends.
   */
  async awaitTurn(prefix: Key, own: OwnEntry, endMs: number, signal: AbortSignal): Promise<LockWaitOutcome> {
    const wait = { own, endMs, signal }
    const hasTime = (): boolean => this.#store.clock.now() < endMs && !signal.aborted
    let turn = this.#views.has(prefix) && hasTime() ? await this.#awaitFirst(prefix, wait, WAITERS_MAX + 1) : undefined
    while (turn === undefined) {
      const { position, first, ahead } = await this.#locate(prefix, own)
      if (position < 0 || own.hasEnded) return { kind: 'gone' }
      if (position === 0) return { kind: 'first' }
      if (position > WAITERS_MAX) return { kind: 'crowded' }
      if (!hasTime()) return { kind: 'waiting', first }
      if (position <= FRONT || this.#views.has(prefix)) turn = await this.#awaitFirst(prefix, wait)
      else if (await this.#isStillThere(ahead!, wait)) turn = { kind: 'waiting', first }
    }
    return turn
  }

  /**
   * Returns the queue as soon as `isKnown` is false for its holder, or at `endMs`. Returns undefined
   * if the signal aborts the wait.
   */
  async awaitOtherHolder(
    prefix: Key,
    isKnown: (holder: LockEntry | undefined) => boolean,
    endMs: number,
    signal: AbortSignal,
  ): Promise<LockQueue | undefined> {
    const { clock } = this.#store
    for (;;) {
      // A caller that goes on waiting must not keep the queue in memory.
      const { at, entries } = await this.#scan(prefix).then((queue) =>
        isKnown(holderOf(queue.entries[0])) && clock.now() < endMs ? { at: queue.at, entries: undefined } : queue,
      )
      if (entries !== undefined) return { at, entries }
      // A view may lag, or keep an entry that has ended. So it only says when to scan again.
      await this.#withView(prefix, prefixEnd(prefix)!, async (view) => {
        const hasChanged = (): boolean => view.version > at && !isKnown(holderOf(view.first))
        await view.until(hasChanged, Math.min(endMs - clock.now(), 15 * POLL_MS), signal)
      })
      if (signal.aborted) return undefined
    }
  }

  close(): void {
    for (const [start, shared] of this.#views) this.#drop(start, shared)
  }

  /** Returns only what a waiter needs, so that it does not keep the whole queue in memory. */
  async #locate(prefix: Key, own: OwnEntry) {
    const { at, entries } = await this.#scan(prefix)
    assert(at >= own.token, 'a waiter decides on a snapshot from after it joined the queue')
    const position = entries.findIndex((entry) => isSame(entry, own) && !entry.isBroken)
    return { position, first: entries[0], ahead: entries[position - FRONT / 2] }
  }

  /** Returns undefined if a scan must decide. */
  #awaitFirst(prefix: Key, wait: Wait, sizeMax = Number.POSITIVE_INFINITY): Promise<LockWaitOutcome | undefined> {
    const { own } = wait
    return this.#withView(prefix, prefixEnd(prefix)!, async (view): Promise<LockWaitOutcome | undefined> => {
      const isDecided = (): boolean =>
        view.version >= own.token &&
        (isSame(view.first, own) || !isSame(view.entries.get(own.key), own) || view.entries.size > sizeMax)
      if (await this.#isBlocked(view, isDecided, () => view.first, wait)) return { kind: 'waiting', first: view.first }
      const isAlive = view.version > 0 && view.version < own.until && !own.hasEnded
      return isAlive && isSame(holderOf(view.first), own) ? { kind: 'first' } : undefined
    })
  }

  #isStillThere(ahead: LockEntry, wait: Wait): Promise<boolean> {
    return this.#withView(ahead.key, keyAfter(ahead.key), (view) => {
      const isGone = (): boolean => view.version >= ahead.token && !isSame(view.entries.get(ahead.key), ahead)
      return this.#isBlocked(view, isGone, () => ahead, wait)
    })
  }

  /**
   * Returns false once `isFree`, or once the entry `ahead` is gone. Returns true if the wait ends
   * first.
   */
  async #isBlocked(
    view: LockQueueView,
    isFree: () => boolean,
    ahead: () => LockEntry | undefined,
    { own, endMs, signal }: Wait,
  ): Promise<boolean> {
    const { clock } = this.#store
    while (!(await view.until(isFree, Math.min(endMs - clock.now(), POLL_MS), signal))) {
      if (signal.aborted) return true
      const entry = ahead()
      if (own.hasEnded || entry === undefined || entry.token >= own.token) return false
      if (!isSame(await readEntry(this.#store, entry.key), entry)) return false
      if (clock.now() >= endMs) return true
    }
    return false
  }

  async #withView<Result>(start: Key, end: Key, use: (view: LockQueueView) => Promise<Result>): Promise<Result> {
    let shared = this.#views.get(start)
    if (shared === undefined || shared.view.failure !== undefined) {
      shared = { view: new LockQueueView(this.#store, start, end), users: 0, linger: undefined }
      this.#views.set(start, shared)
    }
    const used = shared
    used.users++
    used.linger?.cancel()
    try {
      return await use(used.view)
    } finally {
      const mayLinger = this.#lingerMs > 0 && end !== keyAfter(start) && this.#views.get(start) === used
      if (--used.users === 0 && mayLinger)
        used.linger = this.#store.clock.after(this.#lingerMs, () => this.#drop(start, used))
      else if (used.users === 0) this.#drop(start, used)
    }
  }

  #drop(start: Key, shared: SharedView): void {
    shared.linger?.cancel()
    shared.view.close()
    if (this.#views.get(start) === shared) this.#views.delete(start)
  }

  /** Callers share a scan only if it has not begun, so it sees their earlier writes. */
  #scan(prefix: Key): Promise<LockQueue> {
    return this.#nextScans.getOrInsertComputed(prefix, () =>
      nextTurn(this.#store.clock).then(() => {
        this.#nextScans.delete(prefix)
        return readQueue(this.#store, prefix)
      }),
    )
  }
}

function isSame(entry: LockEntry | undefined, { key, token }: OwnEntry): boolean {
  return entry?.token === token && entry.key === key
}
