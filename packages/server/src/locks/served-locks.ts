import type { IncomingMessage, ServerResponse } from 'node:http'
import { type Clock, type Key, prefixEnd } from '@cordillera/base'
import { CoordinationStore, LockQueues } from '@cordillera/coordination'
import type { Access, CallKeys, CallKind } from '@cordillera/ranges'
import type { Logins } from '../access/logins.js'
import type { Entrance } from '../entrance.js'
import { DEFAULT_TIMEOUT_MS } from '../limits.js'
import type { ServedRouter } from '../served-node.js'

/** The next waiter of a contended lock usually comes within this time, and reuses the watch. */
const LINGER_MS = 1_000
/** Waiters need only events, and their requests have deadlines of their own of up to a minute. */
const WATCH = { progressMs: 60_000, stallMs: 60_000 }

/**
 * Gives requests access to locks. All waiting requests share their watches and scans, so their
 * grants are checked here.
 */
export class ServedLocks {
  readonly #clock: Clock
  readonly #entrance: Entrance
  readonly #logins: Logins | undefined
  readonly #queues: LockQueues

  constructor(clock: Clock, entrance: Entrance, logins: Logins | undefined) {
    this.#clock = clock
    this.#entrance = entrance
    this.#logins = logins
    this.#queues = new LockQueues(
      this.#storeOver(() => entrance.unguardedRouter()),
      LINGER_MS,
    )
  }

  /** Admits the request, and returns the store, limited to the caller's grants. */
  admit(req: IncomingMessage, keys: CallKeys, kind: CallKind): CoordinationStore {
    this.#entrance.admit(req, keys, kind)
    return this.#storeOver(() => this.#entrance.router(req))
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
    run: (queues: LockQueues, signal: AbortSignal) => Promise<Result>,
  ): Promise<Result> {
    this.requireAccess(req, 'read', prefix)
    const stop = new AbortController()
    const abort = (): void => stop.abort()
    const unsubscribe = this.#entrance.onClosing(abort)
    res.once('close', abort)
    try {
      const result = await run(this.#queues, stop.signal)
      // A wait can outlast a grant or a token.
      this.requireAccess(req, 'read', prefix)
      return result
    } finally {
      unsubscribe()
      res.off('close', abort)
    }
  }

  close(): void {
    this.#queues.close()
  }

  #storeOver(router: () => ServedRouter): CoordinationStore {
    const clock = this.#clock
    return new CoordinationStore({
      clock,
      send: async (call) => call(router(), clock.now() + DEFAULT_TIMEOUT_MS),
      watch: (plan) => router().watch({ ...WATCH, ...plan }),
    })
  }
}
