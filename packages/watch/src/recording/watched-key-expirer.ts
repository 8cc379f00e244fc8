import { isPromise, type Key, keyAfter, SingleFlight, type Version } from '@cordillera/base'
import { isExpired, spanAt, TIMESTAMPS_PER_MS } from '@cordillera/ranges'
import type { ReplicaSpanIndex } from '../replica-span-index.js'
import { tryTimestamp } from '../try-timestamp.js'
import type { WatchContext } from '../watch-context.js'

/**
 * Enough for the deletes to share log entries, and well below a router's default limit on calls.
 */
const KEYS_AT_ONCE = 1_000
/** Every round checks all of them again. `ExpiredKeyDeleter` deletes those that do not fit. */
const RETRIED_KEYS_MAX = 10_000
/**
 * One round. The next one tries again, so a range without a leader holds up the others only this
 * long.
 */
const TIMEOUT_MS = 1_000
/** A node hears of new timestamps only once a second, and sees them a second later. */
const LAG_MS = 2_000
/** Much shorter than the pauses of other sweeps, because watches are waiting for these deletes. */
const PAUSE_MS_MAX = 50

/**
 * Deletes expired entries in recorded spans every second, which gives watches their `expire`
 * events. `ExpiredKeyDeleter` deletes the ones that it misses, and all others, much later.
 */
export class WatchedKeyExpirer {
  readonly #context: WatchContext
  readonly #index: ReplicaSpanIndex
  /** Expired keys that may still be there. Followers keep them too, in case they come to lead. */
  #retried: Key[] = []
  #newest = { version: 0, seenAtMs: 0 }
  readonly #scan = new SingleFlight()

  constructor(context: WatchContext, index: ReplicaSpanIndex) {
    this.#context = context
    this.#index = index
  }

  onSecond(): void {
    if (this.#scan.isRunning || !this.isDueWithin(0)) return
    this.#scan
      .run(() => this.#run())
      .catch((error) => this.#context.logger.debug('expired-entries-not-deleted', { error: String(error) }))
  }

  /** Guesses the oracle's time, because asking for it would keep an idle cluster writing. */
  isDueWithin(ms: number): boolean {
    const { clock, stateStore, timestamps } = this.#context
    const version = timestamps.newestKnown
    if (version > this.#newest.version) this.#newest = { version, seenAtMs: clock.now() }
    const guess = version + (clock.now() - this.#newest.seenAtMs + LAG_MS) * TIMESTAMPS_PER_MS
    // A timestamp from an idle oracle may be hours old when this node first hears of it.
    const time = Math.max(guess, clock.wallMs() * TIMESTAMPS_PER_MS) + ms * TIMESTAMPS_PER_MS
    if (this.#retried.length > 0 || stateStore.expiries.earliestRecorded <= time) return true
    return (
      stateStore.expiries.earliest <= time &&
      [...stateStore.replicas.values()].some(({ metadata }) => metadata.recording)
    )
  }

  async #run(): Promise<void> {
    const { stateStore } = this.#context
    const at = await tryTimestamp(this.#context)
    if (at === 0) return
    let due = [...new Set(this.#retried.splice(0).concat(await stateStore.expiries.takeRecordedKeys(at)))]
    while (due.length > 0) {
      const keys = due.splice(0, KEYS_AT_ONCE)
      await stateStore.background.run(
        'sweep',
        () => Promise.all(keys.map((key) => this.#tryDelete(key, at))),
        PAUSE_MS_MAX,
      )
      if (due.length === 0) due = await stateStore.expiries.takeRecordedKeys(at)
    }
  }

  /** The condition spares an entry that is written again in the meantime. */
  async #tryDelete(key: Key, at: Version): Promise<void> {
    const { router, clock } = this.#context
    const [replica] = this.#index.within([{ start: key, end: keyAfter(key) }])
    if (replica === undefined || spanAt(replica.state.metadata.recording?.spans ?? [], key) === undefined) return
    if (!(await this.#hasExpired(key, at))) return
    if (this.#retried.length < RETRIED_KEYS_MAX) this.#retried.push(key)
    if (replica.isReadyLeader)
      await new Promise((done) => router.delete(key, clock.now() + TIMEOUT_MS, done, { guard: { ifVersion: 0 } }))
  }

  /** Drops the value at once, because many of these calls run together. */
  async #hasExpired(key: Key, at: Version): Promise<boolean> {
    const found = this.#context.stateStore.read(key)
    return isExpired((isPromise(found) ? await found : found) ?? {}, at)
  }
}
