import type { Clock, CordilleraError } from '@cordillera/base'
import type { Entry, RaftGroup } from '@cordillera/raft-core'
import type { ReplicaState, StateStore } from '@cordillera/storage'
import type { EntryApplier } from './entry-applier.js'
import { isAlone } from './open-raft-group.js'

/**
 * Applies the committed entries of a replica in order. Waits at an entry that cannot be applied
 * yet.
 *
 * An entry with a condition needs the stored version of a key. If this replica cannot read it,
 * others may, so this one must not decide what the entry does. It waits until the value can be read
 * or the replica is replaced. A replica without peers has to decide: the condition fails. It
 * answers and applies nothing more until that decision is durable. Otherwise the value might be
 * readable after a restart, and the same entry would do something else.
 */
export interface CommittedEntriesDeps {
  readonly applier: EntryApplier
  readonly core: RaftGroup
  readonly state: ReplicaState
  readonly store: StateStore
  readonly clock: Clock
  onUnreadable(error: CordilleraError): void
  /** `count` entries have been applied, up to `last`. */
  onApplied(last: Entry, count: number): void
  /** Asks the host to call {@link CommittedEntries.goOn}. */
  wake(): void
  /** The state could not be flushed. */
  onFatal(error: unknown): void
}

/** Delay before a blocked entry is tried again. */
const RETRY_MS = 500
const NONE: readonly Entry[] = []

export class CommittedEntries {
  readonly #deps: CommittedEntriesDeps
  #waiting: readonly Entry[] = NONE
  #phase: 'free' | 'blocked' | 'ready' = 'free'

  constructor(deps: CommittedEntriesDeps) {
    this.#deps = deps
  }

  /** Whether committed entries wait to be applied. */
  get isBlocked(): boolean {
    return this.#phase !== 'free'
  }

  apply(committed: readonly Entry[]): void {
    if (committed.length === 0) return
    if (this.#phase !== 'free') {
      this.#waiting = [...this.#waiting, ...committed]
      return
    }
    const { applier } = this.#deps
    for (let i = 0; i < committed.length; i++) {
      const failure = applier.apply(committed[i]!)
      if (failure === undefined) continue
      this.#onApplied(committed, i)
      this.#block(failure, committed.slice(i))
      return
    }
    this.#onApplied(committed, committed.length)
  }

  /** Continues after a blocked entry. Returns false if it is still blocked. */
  goOn(): boolean {
    if (this.#phase !== 'ready') return false
    const entries = this.#waiting
    this.#waiting = NONE
    this.#phase = 'free'
    this.apply(entries)
    return true
  }

  #block(failure: CordilleraError, entries: readonly Entry[]): void {
    const { applier, state, store, clock, onUnreadable, onFatal } = this.#deps
    this.#phase = 'blocked'
    this.#waiting = entries
    onUnreadable(failure)
    if (!isAlone(state)) {
      clock.after(RETRY_MS, () => this.#release())
      return
    }
    this.#waiting = entries.slice(1)
    const answer = applier.applyUnreadable(entries[0]!)
    this.#onApplied(entries, 1)
    store.flush().then(() => {
      answer()
      this.#release()
    }, onFatal)
  }

  /** Called when the first `count` entries have been applied. */
  #onApplied(entries: readonly Entry[], count: number): void {
    if (count === 0) return
    const last = entries[count - 1]!
    this.#deps.core.onApplied(last.index)
    this.#deps.onApplied(last, count)
  }

  #release(): void {
    this.#phase = 'ready'
    this.#deps.wake()
  }
}
