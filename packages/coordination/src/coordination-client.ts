import { Buffer } from 'node:buffer'
import { badRequest, CordilleraError, jittered, type Key, type Random, sleep } from '@cordillera/base'
import { MODIFIED_BYTES_MAX } from '@cordillera/ranges'
import { type CoordinationDeps, CoordinationStore, mayRepeat } from './coordination-store.js'
import { KeyLease, type OnKeyLost } from './key-lease.js'
import { LeaseRenewer } from './lease.js'
import { FAILED_CALL_PAUSE_MS, SESSION_KEYS_MAX } from './limits.js'
import { holderOf, type LockEntry, lockHeld, tooManyWaiters } from './lock-entry.js'
import { LockLease } from './lock-lease.js'
import { LockQueueWatcher, type LockWaitOutcome } from './lock-queue-watcher.js'

/**
 * Bridges the gap until a process asks for the same lock again, without keeping unused watches for
 * long.
 */
const LINGER_MS = 1_000

/** The sessions and observers of one database. They share one timer and their watches. */
export class CoordinationClient {
  readonly store: CoordinationStore
  readonly renewer: LeaseRenewer
  readonly queues: LockQueueWatcher

  constructor(
    deps: CoordinationDeps,
    readonly random: Random,
  ) {
    this.store = new CoordinationStore(deps)
    this.renewer = new LeaseRenewer(this.store, random)
    this.queues = new LockQueueWatcher(this.store, LINGER_MS)
  }

  /**
   * Yields the holder of a lock, and then each other holder or value, until `signal` aborts. It
   * waits through outages. A slow reader skips to the present.
   */
  async *observe(prefix: Key, signal: AbortSignal): AsyncGenerator<LockEntry | undefined, undefined> {
    let isKnown = (_: LockEntry | undefined): boolean => false
    while (!signal.aborted) {
      try {
        const queue = await this.queues.awaitOtherHolder(prefix, isKnown, Number.POSITIVE_INFINITY, signal)
        if (queue === undefined || signal.aborted) return
        const known = holderOf(queue.entries[0])
        isKnown = (holder) =>
          holder?.token === known?.token && (!holder || Buffer.compare(holder.value, known!.value) === 0)
        yield known
      } catch (error) {
        if (signal.aborted) return
        if (!mayRepeat(error)) throw error
        await sleep(this.store.clock, jittered(this.random, FAILED_CALL_PAUSE_MS))
      }
    }
  }

  /** Call after closing the sessions. */
  close(): void {
    this.queues.close()
    this.renewer.stop()
  }
}

export interface LockRequest {
  readonly value: Uint8Array
  /** May be 0 or infinite. */
  readonly waitMs: number
  readonly signal?: AbortSignal | undefined
}

/** The keys and locks that live as long as their process renews them. No server knows of it. */
export class LeaseSession {
  readonly #coordination: CoordinationClient
  readonly #ttlMs: number
  readonly #onLeaseEnd: (() => void) | undefined
  readonly #keys = new Map<Key, KeyLease>()
  readonly #locks = new Set<LockLease>()
  /** The running calls of {@link lock}. */
  readonly #waits = new Map<AbortController, Promise<unknown>>()
  #closing: Promise<void> | undefined

  /** `onLeaseEnd` runs whenever the session has let go of a key or a lock. */
  constructor(coordination: CoordinationClient, ttlMs: number, onLeaseEnd?: () => void) {
    this.#coordination = coordination
    this.#ttlMs = ttlMs
    this.#onLeaseEnd = onLeaseEnd
  }

  get hasLeases(): boolean {
    return this.#keys.size > 0 || this.#locks.size > 0
  }

  /** `onLost` must not throw. */
  async put(key: Key, value: Uint8Array, onLost?: OnKeyLost): Promise<void> {
    if (this.#closing !== undefined) throw sessionClosed()
    if (value.length > MODIFIED_BYTES_MAX) {
      const detail = `a session keeps values of up to ${MODIFIED_BYTES_MAX} bytes; this one has ${value.length}`
      throw new CordilleraError('VALUE_TOO_LARGE', { detail })
    }
    if (!this.#keys.has(key)) {
      if (this.#keys.size >= SESSION_KEYS_MAX) {
        throw badRequest(`a session keeps at most ${SESSION_KEYS_MAX} keys; open another one`)
      }
      const lease = new KeyLease(this.#coordination.renewer, this.#ttlMs, key, () => {
        this.#keys.delete(key)
        this.#onLeaseEnd?.()
      })
      this.#keys.set(key, lease)
    }
    return this.#keys.get(key)!.put(value, onLost)
  }

  /** Waits through outages until `waitMs` is over. Rejects with CLOSED after an abort. */
  async lock(prefix: Key, request: LockRequest): Promise<LockLease> {
    if (this.#closing !== undefined || request.signal?.aborted) throw sessionClosed()
    const stop = new AbortController()
    const abort = (): void => stop.abort()
    request.signal?.addEventListener('abort', abort)
    const acquiring = this.#acquire(prefix, request, stop.signal)
    this.#waits.set(stop, acquiring)
    return acquiring.finally(() => {
      this.#waits.delete(stop)
      request.signal?.removeEventListener('abort', abort)
    })
  }

  /** Ends all waits, and deletes all entries that it can reach. Idempotent. */
  close(): Promise<void> {
    this.#closing ??= this.#close()
    return this.#closing
  }

  async #close(): Promise<void> {
    for (const stop of this.#waits.keys()) stop.abort()
    const released = [
      ...Array.from(this.#keys.values(), (lease) => lease.release()),
      ...Array.from(this.#locks, (lease) => lease.release('was released when its session or database closed')),
    ]
    await Promise.allSettled([...this.#waits.values(), ...released])
  }

  async #acquire(prefix: Key, { value, waitMs }: LockRequest, signal: AbortSignal): Promise<LockLease> {
    const { store, queues, random } = this.#coordination
    const endMs = store.clock.now() + waitMs
    let lease = this.#newLock(prefix, value)
    while (!signal.aborted) {
      let turn: LockWaitOutcome
      try {
        await lease.enqueue()
        turn = await queues.awaitTurn(prefix, lease, endMs, signal)
        if (turn.kind === 'first' && (await lease.tryHold()) && !signal.aborted) return lease
      } catch (error) {
        if (signal.aborted) break
        if (mayRepeat(error) && store.clock.now() < endMs) {
          await sleep(store.clock, jittered(random, FAILED_CALL_PAUSE_MS))
          continue
        }
        void lease.release()
        throw mayRepeat(error) && error.code !== 'OVERLOADED' ? notObtained(error) : error
      }
      if (signal.aborted) break
      await lease.release()
      if (turn.kind === 'crowded') throw tooManyWaiters()
      if (turn.kind === 'waiting') throw lockHeld(turn.first)
      // The entry ended during an outage or a pause, so the waiter goes to the back.
      if (!signal.aborted) lease = this.#newLock(prefix, value)
    }
    await lease.release()
    throw sessionClosed()
  }

  #newLock(prefix: Key, value: Uint8Array): LockLease {
    const { renewer, random } = this.#coordination
    const id = [0, 1, 2].map(() => random.u32().toString(16).padStart(8, '0')).join('')
    const lease: LockLease = new LockLease(renewer, { key: prefix + id, ttlMs: this.#ttlMs, value }, () => {
      this.#locks.delete(lease)
      this.#onLeaseEnd?.()
    })
    this.#locks.add(lease)
    return lease
  }
}

function sessionClosed(): CordilleraError {
  return new CordilleraError('CLOSED', { detail: 'the session is closed' })
}

function notObtained(cause: CordilleraError): CordilleraError {
  return new CordilleraError('UNAVAILABLE', { detail: `the lock was not obtained: ${cause.message}`, cause })
}
