import type { IncomingMessage, ServerResponse } from 'node:http'
import {
  type Clock,
  hasCode,
  type Key,
  type MemoryBudget,
  outOfMemory,
  prefixEnd,
  REQUEST_TIMEOUT_MS,
  SMALL_CALL_BYTES,
} from '@cordillera/base'
import { CoordinationStore, type LockMemory, LockQueueWatcher } from '@cordillera/coordination'
import type { Access, CallKeys, CallKind } from '@cordillera/ranges'
import type { LoginCache } from '../access/login-cache.js'
import type { RequestGate } from '../request-gate.js'
import type { ServedRouter } from '../served-node.js'

/** The next waiter of a contended lock usually comes within this time, and reuses the watch. */
const LINGER_MS = 1_000
/** Waiters need only events, and their requests have deadlines of their own of up to a minute. */
const WATCH = { progressMs: 60_000, stallMs: 60_000 }
/** The part of the budget for reads of locks. In their own pool, renewals do not wait for scans. */
const READS_FRACTION = 1 / 2

/**
 * Gives requests access to locks. The waiting requests of a user share their watches and scans, so
 * their grants are checked here.
 */
export class LockService {
  readonly #clock: Clock
  readonly #requestGate: RequestGate
  readonly #logins: LoginCache | undefined
  readonly #budget: MemoryBudget
  /** By user, because each pays for the memory of its own. */
  readonly #queues = new Map<string | undefined, LockQueueWatcher>()

  constructor(clock: Clock, requestGate: RequestGate, logins: LoginCache | undefined, budget: MemoryBudget) {
    this.#clock = clock
    this.#requestGate = requestGate
    this.#logins = logins
    this.#budget = budget
  }

  /** Admits the request, and returns the store, limited to the caller's grants. */
  admit(req: IncomingMessage, keys: CallKeys, kind: CallKind): CoordinationStore {
    this.#requestGate.admit(req, keys, kind, REQUEST_TIMEOUT_MS)
    return this.#storeOver(() => this.#requestGate.router(req), this.#logins?.of(req).user)
  }

  requireAccess(req: IncomingMessage, access: Access, prefix: Key): void {
    this.#logins?.of(req).requireAccess(access, prefix, prefixEnd(prefix)!)
  }

  /**
   * Runs a wait on the queue at `prefix`. Its signal aborts if the client leaves or the server
   * closes.
   */
  async wait<Result>(
    req: IncomingMessage,
    res: ServerResponse,
    prefix: Key,
    run: (queues: LockQueueWatcher, signal: AbortSignal) => Promise<Result>,
  ): Promise<Result> {
    this.requireAccess(req, 'read', prefix)
    const stop = new AbortController()
    const abort = (): void => stop.abort()
    const unsubscribe = this.#requestGate.onClosing(abort)
    res.once('close', abort)
    try {
      const result = await run(this.#queuesOf(this.#logins?.of(req).user), stop.signal)
      // A wait can outlast a grant or a token.
      this.requireAccess(req, 'read', prefix)
      return result
    } finally {
      unsubscribe()
      res.off('close', abort)
    }
  }

  close(): void {
    for (const queues of this.#queues.values()) queues.close()
  }

  #queuesOf(user: string | undefined): LockQueueWatcher {
    const router = (): ServedRouter => this.#requestGate.unrestrictedRouter()
    return this.#queues.getOrInsertComputed(user, () => new LockQueueWatcher(this.#storeOver(router, user), LINGER_MS))
  }

  #storeOver(router: () => ServedRouter, user: string | undefined): CoordinationStore {
    const clock = this.#clock
    return new CoordinationStore({
      clock,
      send: async (call) => call(router(), clock.now() + REQUEST_TIMEOUT_MS),
      watch: (plan) => router().watch({ user, ...WATCH, ...plan }),
      memory: this.#memoryOf(user),
    })
  }

  /** Reads and views are shared, and can outlast their request. So they have their own memory. */
  #memoryOf(user: string | undefined): LockMemory {
    return {
      openView: () => this.#budget.pool('watch').open(user, SMALL_CALL_BYTES),
      holdDuring: async (read) => {
        const memory = this.#budget.pool('locks', READS_FRACTION).open(user)
        try {
          return await memory.holdGrowing(this.#clock.now() + REQUEST_TIMEOUT_MS, read)
        } catch (error) {
          // The caller cannot divide this request, but the queue shrinks as its entries expire.
          throw hasCode(error, 'BATCH_TOO_LARGE') ? outOfMemory() : error
        } finally {
          memory.close()
        }
      },
    }
  }
}
