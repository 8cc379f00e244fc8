import { type Clock, type CordilleraError, type Key, type Logger, paced, type Version } from '@cordillera/base'
import { spanContains, TIMESTAMPS_PER_MS } from '@cordillera/ranges'
import type { Replica, Replicas } from '@cordillera/replicas'
import type { Router } from '@cordillera/router'
import type { StateStore } from '@cordillera/storage'
import type { SnapshotSource } from '@cordillera/timestamps'

/**
 * Deletes expired entries to free their disk space. Readers do not see them, deleted or not.
 *
 * Each node does so for the ranges that it leads, a few hundred keys at a time, by deletions like
 * anybody's, on condition that there is no such key. That holds of an expired entry when the
 * deletion applies, and not of one that was written since; so nothing depends on what this node
 * believes, and every replica deletes the same. A node on which nothing is due does nothing: the
 * store knows when the next entry ends.
 *
 * Each store removes old idempotency records itself, once its replica has applied an entry that
 * says that they are too old. If nothing is written to a range, this class writes such an entry.
 */
export interface ExpiredEntriesDeps {
  readonly replicas: Pick<Replicas, 'replicas' | 'aged'>
  readonly state: Pick<
    StateStore,
    'earliestExpiry' | 'expiredKeys' | 'earliestIdempotencyRecord' | 'collectIdempotencyRecords'
  >
  readonly router: Pick<Router, 'delete'>
  readonly snapshots: SnapshotSource
  readonly clock: Clock
  readonly logger: Logger
}

/** Between two looks at what is due. */
export const COLLECT_MS = 10_000
/** Interval between two scans of all idempotency records. */
const RECORDS_MS = 300_000
const CALL_MS = 5_000

export class ExpiredEntries {
  readonly #deps: ExpiredEntriesDeps
  #isBusy = false
  #nextMs = 0
  #nextRecordsMs = 0

  constructor(deps: ExpiredEntriesDeps) {
    this.#deps = deps
  }

  /** To be called about once a second. */
  onRound(): void {
    const { clock, state, logger } = this.#deps
    const nowMs = clock.now()
    // The clock only says when it is worth asking for the time.
    if (this.#isBusy || nowMs < this.#nextMs) return
    const now = clock.wallMs() * TIMESTAMPS_PER_MS
    const hasRecords = nowMs >= this.#nextRecordsMs && state.earliestIdempotencyRecord < Number.POSITIVE_INFINITY
    if (state.earliestExpiry > now && !hasRecords) return
    this.#isBusy = true
    this.#collect(hasRecords)
      .catch((error) => logger.debug('expired-entries-left', { error: String(error) }))
      .finally(() => {
        this.#isBusy = false
        this.#nextMs = clock.now() + COLLECT_MS
      })
  }

  async #collect(hasRecords: boolean): Promise<void> {
    const { clock, state, replicas } = this.#deps
    const at = await this.#timestamp()
    if (hasRecords) await this.#collectRecords(replicas.aged.note(at))
    for (let from: Key | undefined, isBegun = false; !isBegun || from !== undefined; isBegun = true) {
      const start: Key | undefined = from
      from = await paced(clock, async () => {
        const { keys, next } = await state.expiredKeys(at, start)
        await Promise.all(this.#ledHere(keys).map((key) => this.#delete(key)))
        return next
      })
    }
  }

  async #collectRecords(tenMinutesAgo: Version): Promise<void> {
    const { clock, state } = this.#deps
    const waiting: Key[] = []
    for (let from: Key | undefined, isBegun = false; !isBegun || from !== undefined; isBegun = true) {
      const start: Key | undefined = from
      const page = await paced(clock, () => state.collectIdempotencyRecords(tenMinutesAgo, start))
      waiting.push(...page.waiting)
      from = page.next
    }
    this.#nextRecordsMs = clock.now() + RECORDS_MS
    if (waiting.length === 0) return
    // Deleting a key only if it does not exist is an entry that changes nothing.
    const keys = this.#led().map(({ descriptor }) => waiting.find((key) => spanContains(descriptor, key)))
    await Promise.all(keys.map((key) => key === undefined || this.#delete(key)))
  }

  #timestamp(): Promise<Version> {
    const { snapshots, clock } = this.#deps
    return new Promise((resolve, reject) => {
      snapshots.open(0, clock.now() + CALL_MS, (error, at) => {
        if (error !== undefined) reject(error)
        else {
          snapshots.close(at, false)
          resolve(at)
        }
      })
    })
  }

  #ledHere(keys: readonly Key[]): readonly Key[] {
    if (keys.length === 0) return keys
    const led = this.#led()
    return keys.filter((key) => led.some(({ descriptor }) => spanContains(descriptor, key)))
  }

  #led(): readonly Replica[] {
    return [...this.#deps.replicas.replicas()].filter(({ isUsable }) => isUsable)
  }

  /** Whatever keeps it from being deleted: the next look finds it again. */
  #delete(key: Key): Promise<void> {
    const { router, clock } = this.#deps
    return new Promise((resolve, reject) => {
      const onDone = (error: CordilleraError | undefined): void => {
        if (error === undefined || error.code === 'VERSION_MISMATCH') resolve()
        else reject(error)
      }
      router.delete(key, clock.now() + CALL_MS, onDone, { ifVersion: 0 })
    })
  }
}
