import { assert, type CordilleraError, isPromise } from '@cordillera/base'
import type { Entry } from '@cordillera/raft-core'
import type { ReplicaContext } from './context.js'
import { EntryApplier } from './entry-applier.js'
import { isAlone } from './open-raft-group.js'

/**
 * The pause before a replica tries again to apply entries that need an unreadable row. The replica
 * must not spin, but its whole range waits meanwhile.
 */
const UNREADABLE_PAUSE_MS = 500
const NO_ENTRIES: readonly Entry[] = []

/**
 * Applies a replica's committed entries in order. It pauses at an entry that needs a slow read or a
 * flush, and blocks at one that needs an unreadable value.
 *
 * Other replicas may be able to read the value, so this one must not decide the entry's outcome. It
 * waits until the read succeeds or the replica is replaced. A sole voter has to decide, and fails
 * the condition. It makes that outcome durable before it continues, because after a restart the
 * value might be readable again.
 */
export class ApplyQueue {
  readonly #replica: ReplicaContext
  readonly #applier: EntryApplier
  /** Delivered but not applied, in log order. Empty in the phase `free`. */
  #waiting: readonly Entry[] = NO_ENTRIES
  /** In `waiting`, exactly one timer or promise will move it on to `ready`, or fail the replica. */
  #phase: 'free' | 'waiting' | 'ready' = 'free'
  #isBlocked = false

  constructor(replica: ReplicaContext) {
    this.#replica = replica
    this.#applier = new EntryApplier(replica)
  }

  /** True if no delivered entry is waiting. */
  get isFree(): boolean {
    return this.#phase === 'free'
  }

  /** True from a failed read until entries apply again. */
  get isBlocked(): boolean {
    return this.#isBlocked
  }

  apply(committed: readonly Entry[]): void {
    if (committed.length === 0) return
    if (this.#phase !== 'free') {
      assert(committed[0]!.index > (this.#waiting.at(-1)?.index ?? 0), 'entries are delivered once, in order')
      this.#waiting = [...this.#waiting, ...committed]
      return
    }
    for (let i = 0; i < committed.length; i++) {
      const obstacle = this.#applier.apply(committed[i]!)
      if (obstacle === undefined) continue
      this.#onApplied(committed, i)
      if (isPromise(obstacle)) this.#pause(obstacle, committed.slice(i))
      else this.#block(obstacle, committed.slice(i))
      return
    }
    this.#onApplied(committed, committed.length)
  }

  /** Retries the waiting entries if a retry is due. Returns false if none was due. */
  resume(): boolean {
    if (this.#phase !== 'ready') return false
    const entries = this.#waiting
    this.#waiting = NO_ENTRIES
    this.#phase = 'free'
    this.apply(entries)
    return true
  }

  #pause(reading: Promise<unknown>, entries: readonly Entry[]): void {
    this.#phase = 'waiting'
    this.#waiting = entries
    reading.then(
      () => this.#release(),
      (error) => this.#replica.onFailed(error),
    )
  }

  #block(failure: CordilleraError, entries: readonly Entry[]): void {
    const { state } = this.#replica
    const { stateStore: store, clock, onFatal } = this.#replica.shared
    this.#phase = 'waiting'
    this.#waiting = entries
    this.#replica.onUnreadable(failure)
    if (!isAlone(state)) {
      this.#isBlocked = true
      this.#applier.forgetReads()
      clock.after(UNREADABLE_PAUSE_MS, () => this.#release())
      return
    }
    this.#waiting = entries.slice(1)
    const answer = this.#applier.applyUnreadable(entries[0]!)
    this.#onApplied(entries, 1)
    store.flush().then(() => {
      answer()
      this.#release()
    }, onFatal)
  }

  #onApplied(entries: readonly Entry[], count: number): void {
    if (count === 0) return
    this.#isBlocked = false
    const last = entries[count - 1]!
    this.#replica.core.onApplied(last.index)
    this.#replica.onApplied(last, count)
  }

  #release(): void {
    assert(this.#phase === 'waiting', 'each pause ends once')
    this.#phase = 'ready'
    this.#replica.markDirty()
  }
}
