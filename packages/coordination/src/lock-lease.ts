import {
  assert,
  CordilleraError,
  hasCode,
  InvariantViolation,
  ignoreCoded,
  type Key,
  type Version,
} from '@cordillera/base'
import type { Fence } from '@cordillera/ranges'
import { Lease, type LeaseRenewer } from './lease.js'
import { safeMs } from './limits.js'
import { createEntry, type LockEntry, lockLost, readEntry, removeEntry, renewEntry } from './lock-entry.js'

/** An entry in the queue of a lock: first a waiter, and then the holder. */
export class LockLease extends Lease implements Fence {
  readonly key: Key
  /** Runs when the lock is lost or released. */
  onEnd: (() => void) | undefined
  readonly #value: Uint8Array
  readonly #onReleased: () => void
  #entry: LockEntry | undefined
  /** When the first attempt to create the entry was sent. */
  #begunAtMs: number | undefined
  #isHeld = false
  /** Why the lock has ended. */
  #end: string | undefined
  #controller: AbortController | undefined
  readonly #writes = new Set<Promise<unknown>>()
  /** A fenced write with an unknown outcome may still take effect below this timestamp. */
  #doubtUntil: Version = 0
  #releasing: Promise<void> | undefined

  constructor(
    renewer: LeaseRenewer,
    { key, ttlMs, value }: Pick<LockEntry, 'key' | 'ttlMs' | 'value'>,
    onReleased: () => void,
  ) {
    super(renewer, ttlMs)
    this.key = key
    this.#value = value
    this.#onReleased = onReleased
  }

  get token(): Version {
    return this.#entry!.token
  }

  get until(): Version {
    return this.#entry!.until
  }

  get hasEnded(): boolean {
    return this.#end !== undefined
  }

  /** Why the lock has ended, in words that follow "the lock". Undefined while it is held. */
  get endReason(): string | undefined {
    // After a blocked event loop, the timer has not yet noticed that the lock is lost.
    this.#isSafeAt(this.store.clock.upMs())
    return this.#end
  }

  get signal(): AbortSignal {
    const { endReason } = this
    this.#controller ??= new AbortController()
    if (endReason !== undefined && !this.#controller.signal.aborted) this.#controller.abort(lockLost(endReason))
    return this.#controller.signal
  }

  /** Joins the queue, unless it already has. Safe to repeat after an error. */
  enqueue(): Promise<void> {
    return this.turns.run(async () => {
      const { store, key, ttlMs } = this
      this.#begunAtMs ??= store.clock.upMs()
      while (this.#entry === undefined) {
        // The id is unique, so an existing entry comes from an attempt whose answer was lost.
        this.#entry = (await createEntry(store, { key, ttlMs, value: this.#value })) ?? (await readEntry(store, key))
        this.onWritten(this.#begunAtMs)
      }
      if (this.#end === undefined) this.startRenewing()
    })
  }

  /** Call once the entry is first in its queue. Returns false if it has ended meanwhile. */
  async tryHold(): Promise<boolean> {
    const isOverdue = (): boolean => this.store.clock.upMs() - this.sentAtMs > this.ttlMs / 3
    if (isOverdue()) await this.turns.run(() => this.renew())
    if (this.#end !== undefined) return false
    if (isOverdue())
      throw new CordilleraError('UNAVAILABLE', { detail: 'the cluster is too slow to renew a lock in time' })
    this.#isHeld = true
    return true
  }

  override onTick(nowMs: number): void {
    if (this.#isSafeAt(nowMs)) super.onTick(nowMs)
  }

  /** Throws LOCK_LOST unless the lock is certainly held now. */
  check(): void {
    assert(this.#isHeld, 'a waiter does not act as the holder')
    const { endReason } = this
    if (endReason !== undefined) throw lockLost(endReason)
  }

  /** Runs a write that carries the fence. `release` waits for it. */
  async fenced<Result>(send: (fence: Fence) => Promise<Result>): Promise<Result> {
    this.check()
    const write = this.#sendFenced(send)
    this.#writes.add(write)
    return write.finally(() => this.#writes.delete(write))
  }

  release(reason = 'was released'): Promise<void> {
    this.#releasing ??= this.#release(reason).catch(ignoreCoded).finally(this.#onReleased)
    return this.#releasing
  }

  protected async renew(): Promise<void> {
    const sentAtMs = this.store.clock.upMs()
    const renewed = await renewEntry(this.store, this.#entry!).catch((error) => {
      // The timer has no caller to reject, and only this lock is in doubt.
      if (error instanceof InvariantViolation) {
        this.#lose(`broke an invariant: ${error.message}`)
        return
      }
      throw error
    })
    if (renewed === undefined) return this.#lose('has ended or was broken')
    this.#entry = renewed
    this.onWritten(sentAtMs)
  }

  async #sendFenced<Result>(send: (fence: Fence) => Promise<Result>): Promise<Result> {
    for (;;) {
      const { until } = this
      try {
        return await send(this)
      } catch (error) {
        if (hasCode(error, 'OUTCOME_UNKNOWN')) this.#doubtUntil = this.until
        if (!hasCode(error, 'LOCK_LOST')) throw error
        // A slow write may have been overtaken by a renewal.
        if (this.until === until) await this.turns.pass()
        if (this.until === until) this.#lose('has ended')
        if (this.#end !== undefined) throw error
      }
    }
  }

  async #release(reason: string): Promise<void> {
    this.#endWith(reason)
    // The entry is still renewed meanwhile, because a large batch can take long.
    await Promise.allSettled(this.#writes)
    this.stopRenewing()
    if (this.#entry === undefined) await this.turns.pass()
    const entry = this.#entry ?? (this.#begunAtMs === undefined ? undefined : await readEntry(this.store, this.key))
    assert(this.#writes.size === 0, 'no fenced write begins after a release')
    // Only the end of the entry keeps the next holder from missing a write that is still in flight.
    if (entry !== undefined && entry.version >= this.#doubtUntil) await removeEntry(this.store, entry)
  }

  #isSafeAt(nowMs: number): boolean {
    if (!this.#isHeld || nowMs - this.sentAtMs < safeMs(this.ttlMs)) return true
    this.#lose('could not be renewed in time')
    return false
  }

  /** The entry stays until `release`, because another process may still write with its `until`. */
  #lose(reason: string): void {
    this.stopRenewing()
    this.#endWith(reason)
  }

  #endWith(reason: string): void {
    if (this.#end !== undefined) return
    this.#end = reason
    this.onEnd?.()
    this.#controller?.abort(lockLost(reason))
  }
}
