import { every, ignoreCoded, jittered, type Random, Semaphore, type Timer } from '@cordillera/base'
import type { CoordinationStore } from './coordination-store.js'
import { FAILED_CALL_PAUSE_MS, renewalMs } from './limits.js'

/** One timer visits all leases. It makes a renewal late by at most 1 % of the shortest TTL. */
const TICK_MS = 100

/**
 * One timer for all leases, so that their renewals share requests. It polls `upMs`, which counts
 * pauses and sleep. A long timer would skip them and be late.
 */
export class LeaseRenewer {
  readonly #leases = new Set<Lease>()
  #timer: Timer | undefined

  constructor(
    readonly store: CoordinationStore,
    readonly random: Random,
  ) {}

  add(lease: Lease): void {
    const { clock } = this.store
    this.#leases.add(lease)
    this.#timer ??= every(clock, TICK_MS, () => {
      const nowMs = clock.upMs()
      for (const each of this.#leases) each.onTick(nowMs)
      if (this.#leases.size === 0) this.stop()
    })
  }

  delete(lease: Lease): void {
    this.#leases.delete(lease)
  }

  stop(): void {
    this.#timer?.cancel()
    this.#timer = undefined
  }
}

/** An entry with a time to live that this process keeps renewing. */
export abstract class Lease {
  protected readonly store: CoordinationStore
  /** When the last successful write was sent, by `upMs`. */
  protected sentAtMs = 0
  /** One write runs at a time, because each needs the version of the one before. */
  protected readonly turns = new Semaphore(1)
  readonly #renewer: LeaseRenewer
  #dueMs = 0

  constructor(
    renewer: LeaseRenewer,
    readonly ttlMs: number,
  ) {
    this.store = renewer.store
    this.#renewer = renewer
  }

  onTick(nowMs: number): void {
    if (nowMs < this.#dueMs || !this.turns.isFree) return
    this.turns
      .run(() => this.renew())
      .catch((error) => {
        this.#dueMs = this.store.clock.upMs() + jittered(this.#renewer.random, FAILED_CALL_PAUSE_MS)
        ignoreCoded(error)
      })
  }

  /** Deletes the entry. If that fails, the entry ends by itself, so this never rejects. */
  abstract release(): Promise<void>

  /** Calls {@link onWritten} or {@link stopRenewing}, or rejects. */
  protected abstract renew(): Promise<void>

  protected onWritten(sentAtMs: number): void {
    this.sentAtMs = sentAtMs
    this.#dueMs = sentAtMs + renewalMs(this.ttlMs)
  }

  protected startRenewing(): void {
    this.#renewer.add(this)
  }

  protected stopRenewing(): void {
    this.#renewer.delete(this)
  }
}
