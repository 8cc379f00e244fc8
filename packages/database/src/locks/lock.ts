import type { LockLease } from '@cordillera/coordination'

export const LEASE = Symbol('lease')
/** The `source` of the store that granted the lock. */
export const SOURCE = Symbol('source')
/** Why the lock ended before its holder released it, if it did. */
export const LOSS = Symbol('loss')

const heldBySource = new WeakMap<object, number>()
/** Saves the reads of a process without locks a lookup. */
let heldInAll = 0

/**
 * True while any database on this store's node or client holds a lock. Its reads must then wait for
 * the writes that the previous holder may still have in flight.
 */
export function holdsLock(source: object): boolean {
  return heldInAll > 0 && (heldBySource.get(source) ?? 0) > 0
}

function countHeld(source: object, change: number): void {
  heldInAll += change
  heldBySource.set(source, (heldBySource.get(source) ?? 0) + change)
}

/** A lock that this process has obtained. Pass it as the option `while` to protect a call. */
export class Lock {
  /** A fencing token for other systems. It rises from holder to holder. */
  readonly token: number
  /** @internal */
  readonly [LEASE]: LockLease
  /** @internal */
  readonly [SOURCE]: object
  #wasReleasedWhileHeld = false

  /** @internal */
  constructor(lease: LockLease, source: object) {
    this.token = lease.token
    this[LEASE] = lease
    this[SOURCE] = source
    if (lease.hasEnded) return
    countHeld(source, 1)
    lease.onEnd = () => countHeld(source, -1)
  }

  /** @internal */
  get [LOSS](): string | undefined {
    return this.#wasReleasedWhileHeld ? undefined : this[LEASE].endReason
  }

  /**
   * The timestamp at which the lock ends, unless it is renewed first. It has the unit of versions:
   * microseconds since 1970 on the cluster's clock. Another process may use it as `while`, but must
   * finish before {@link release}.
   */
  get until(): number {
    return this[LEASE].until
  }

  /** Aborts with `LOCK_LOST` when the lock is released, or could not be renewed in time. */
  get signal(): AbortSignal {
    return this[LEASE].signal
  }

  /**
   * Throws `LOCK_LOST` unless the lock is held. It reads the clock, so it is right after a pause.
   */
  check(): void {
    this[LEASE].check()
  }

  /**
   * Refuses further use as `while`, waits for such writes, and passes the lock on. It never
   * rejects: after an outage or an unknown outcome, the lock ends with its time to live instead.
   */
  release(): Promise<void> {
    this.#wasReleasedWhileHeld ||= this[LEASE].endReason === undefined
    return this[LEASE].release()
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.release()
  }
}
