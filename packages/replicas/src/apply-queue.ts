import {
  assert,
  CordilleraError,
  hasCode,
  isOutOfDescriptors,
  isPromise,
  type LogIndex,
  type RangeId,
} from '@cordillera/base'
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
 * waits until the read succeeds or the replica is replaced.
 *
 * A replica that is alone waits out a shortage too, and lets the engine correct flipped bits. If
 * the value stays unreadable, the outcome depends on who proposed the entry:
 *
 * - Nobody has been told about an entry of the replica's current leadership, so its condition
 *   fails. That outcome is flushed before it is answered, so that no replay has to decide again.
 * - Any other entry may have been acknowledged, with an outcome that is now unknown. The store
 *   stops, and only a repair can drop the entry.
 */
export class ApplyQueue {
  readonly #replica: ReplicaContext
  readonly #applier: EntryApplier
  /** Delivered but not applied, in log order. Empty in the phase `free`. */
  #waiting: readonly Entry[] = NO_ENTRIES
  /** In `waiting`, exactly one timer or promise will move it on to `ready`, or fail the replica. */
  #phase: 'free' | 'waiting' | 'ready' = 'free'
  #isBlocked = false
  /** The last entry for which the engine was asked to correct the rows. */
  #verifiedIndex: LogIndex = 0
  #isVerifying = false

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

  /** True while the engine verifies the rows that the next entry could not read. */
  get isVerifying(): boolean {
    return this.#isVerifying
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
    const { state, core, shared } = this.#replica
    const entry = entries[0]!
    this.#phase = 'waiting'
    this.#waiting = entries
    this.#replica.onUnreadable(failure)
    if (!isAlone(state) || failure.code === 'UNAVAILABLE') this.#retryLater(failure)
    else if (this.#verifiedIndex < entry.index) this.#retryAfterVerifying(entry)
    else if (core.role === 'leader' && entry.term === core.term) this.#failConditions(entries)
    else shared.onFatal(unreplayable(state.descriptor.rangeId, failure))
  }

  #retryLater({ cause }: CordilleraError): void {
    const { clock, logger } = this.#replica.shared
    if (!this.#isBlocked && isOutOfDescriptors(cause)) logger.warn('state-waiting', { lacking: 'descriptors' })
    this.#isBlocked = true
    this.#applier.forgetReads()
    clock.after(UNREADABLE_PAUSE_MS, () => this.#release())
  }

  #retryAfterVerifying(entry: Entry): void {
    this.#verifiedIndex = entry.index
    this.#isVerifying = true
    this.#applier.forgetReads()
    const retry = (): void => {
      this.#isVerifying = false
      this.#release()
    }
    // If the damage cannot be corrected, the next read fails again.
    this.#applier
      .verifyRowsOf(entry)
      .then(retry, (error) => (hasCode(error, 'STATE_DAMAGED') ? retry() : this.#replica.onFailed(error)))
  }

  #failConditions(entries: readonly Entry[]): void {
    const { stateStore: store, onFatal } = this.#replica.shared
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

function unreplayable(rangeId: RangeId, cause: CordilleraError): CordilleraError {
  const detail = `a write in the log of range ${rangeId} may have been acknowledged, but depends on a damaged value (${cause.message}). There is no other replica: restore a backup to a new path (see docs/backup.md), or copy the directory and then drop that write and the later ones with "cordillera start --accept-damage", repair() or the option "acceptDamage"`
  const details = { rangeIds: [rangeId], remedy: 'see docs/damaged-data.md in the cordillera package' }
  return new CordilleraError('STATE_DAMAGED', { detail, details, cause })
}
