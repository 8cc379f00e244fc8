import type { Key, Logger, Timer, Version } from '@cordillera/base'
import { CordilleraError, every, ignoreCoded, Semaphore, sleep, waitAtMost } from '@cordillera/base'
import type { ScanEntry } from '@cordillera/ranges'
import type { Watch } from '@cordillera/router'
import { EtcdError } from '../errors.js'
import { type EtcdBackend, pagesOf } from '../etcd-backend.js'
import { leaseOfRow, RENEWED_ROWS } from '../rows.js'
import { LeaseReaperElection } from './lease-reaper-election.js'
import { expiryOf, tryRevoke, ttlOf } from './revocation.js'

/** A lease may end this late, which is small beside the shortest TTL of two seconds. */
const ROUND_MS = 250
/** A longer silence of the watch is an outage or a pause, in which clients could not renew either. */
const SILENCE_MS = 1_000
/** The gateway that has ended a large lease gets this long to delete its keys undisturbed. */
const TAKEOVER_SECONDS = 5
/** Leases often expire together. Their revocations share syncs, but must not crowd out clients. */
const REVOCATIONS_MAX = 64
/** A healthy revocation usually ends sooner. After this, one may lose its turn in an outage. */
const TURN_MS = 1_000
/** A revocation takes many round trips, and after a timeout it must begin again. */
const REVOKE_MS = 60_000
/** There may be very many leases, and after a timeout the read must begin again. */
const READ_ALL_MS = 60_000

/** The timer of one renewal. */
interface Countdown {
  readonly renewedAt: Version
  readonly ttl: number
  /** In counted time. The first round after the renewal was seen sets it. */
  dueMs: number | undefined
  isRevoking: boolean
}

/**
 * Ends the leases that nobody renews. The gateways elect one reaper, but only to save work: two at
 * once are just as safe. The reaper revokes a lease only if all of this holds:
 *
 * - Its monotonic clock has counted the TTL since it *saw* the last renewal.
 * - The oracle's time has passed the TTL too, so `TimeToLive` has reached 0.
 * - The revoking transaction finds no newer renewal.
 */
export class LeaseReaper {
  expired = 0
  readonly #backend: EtcdBackend
  readonly #logger: Logger
  readonly #election: LeaseReaperElection
  readonly #revocations = new Semaphore(REVOCATIONS_MAX)
  #watch: Watch | undefined
  /** By row. They outlive a term, so that a re-elected reaper does not start them again. */
  #countdowns = new Map<Key, Countdown>()
  /** Never runs faster than the clock. */
  #countedMs = 0
  #countedAtMs = 0
  /** When the watch last advanced, which takes the oracle and the ranges of the leases. */
  #heardAtMs = Number.NEGATIVE_INFINITY
  #isClosed = false

  constructor(backend: EtcdBackend, logger: Logger) {
    this.#backend = backend
    this.#logger = logger
    this.#election = new LeaseReaperElection(backend, () => {
      if (this.isElected) logger.info('etcd-reaper-elected')
      else this.#watch?.close()
    })
  }

  get isElected(): boolean {
    return this.#election.isWon
  }

  /** 0 unless this reaper is elected. */
  get leases(): number {
    return this.isElected ? this.#countdowns.size : 0
  }

  /** Stands for election until it is closed. Never rejects. */
  async run(): Promise<void> {
    void this.#election.run()
    while (!this.#isClosed) {
      if (this.isElected) await this.#serveTerm().catch((error) => this.#report(error))
      // The term has failed, and another gateway may do better.
      if (this.isElected) await this.#election.resign()
      if (!this.#isClosed) await sleep(this.#backend.clock, ROUND_MS)
    }
  }

  close(): Promise<void> {
    this.#isClosed = true
    return this.#election.close()
  }

  async #serveTerm(): Promise<void> {
    const { router, clock } = this.#backend
    const watch = router.watch({ prefixes: [RENEWED_ROWS.start], start: '', end: null, values: true })
    this.#watch = watch
    let rounds: Timer | undefined
    let now = 0
    let isAsking = false
    // A round does not wait for the watch to catch up, so a slow cluster is still heard from often.
    const round = async (): Promise<void> => {
      this.#revokeDue(now)
      if (isAsking) return
      isAsking = true
      now = (await watch.sync().catch(ignoreCoded)) ?? now
      isAsking = false
    }
    try {
      await watch.started
      await this.#readAll()
      while (this.isElected) {
        this.#countTime()
        this.#heardAtMs = clock.now()
        if (this.#countdowns.size > 0) rounds ??= every(clock, ROUND_MS, round)
        else rounds = void rounds?.cancel()
        await this.#readRenewals(watch)
      }
    } finally {
      rounds?.cancel()
      watch.close()
    }
  }

  #countTime(): void {
    const nowMs = this.#backend.clock.now()
    this.#countedMs += Math.max(0, Math.min(nowMs, this.#heardAtMs + SILENCE_MS) - this.#countedAtMs)
    this.#countedAtMs = nowMs
  }

  /** The `initial` entries of a watch would lack their versions. */
  async #readAll(): Promise<void> {
    const countdowns = new Map<Key, Countdown>()
    await this.#backend.read(0, this.#backend.clock.now() + READ_ALL_MS, async (reader) => {
      for await (const page of pagesOf(reader, RENEWED_ROWS)) {
        for (const row of page) countdowns.set(row.key, this.#countdownOf(row))
      }
    })
    this.#countdowns = countdowns
  }

  async #readRenewals(watch: Watch): Promise<void> {
    const items = await watch.next()
    if (items === undefined) throw new CordilleraError('CLOSED')
    for (const { version, events } of items) {
      for (const { type, key, value } of events) {
        if (type === 'put') this.#countdowns.set(key, this.#countdownOf({ key, version, value }))
        else this.#countdowns.delete(key)
      }
    }
  }

  #countdownOf(row: ScanEntry): Countdown {
    const known = this.#countdowns.get(row.key)
    if (known?.renewedAt === row.version) return known
    return { renewedAt: row.version, ttl: ttlOf(row) || TAKEOVER_SECONDS, dueMs: undefined, isRevoking: false }
  }

  #revokeDue(now: Version): void {
    this.#countTime()
    for (const [row, countdown] of this.#countdowns) {
      const { renewedAt, ttl, isRevoking } = countdown
      countdown.dueMs ??= this.#countedMs + ttl * 1_000
      if (isRevoking || this.#countedMs < countdown.dueMs || now < expiryOf(renewedAt, ttl)) continue
      countdown.isRevoking = true
      void this.#revocations.run(async () => {
        const { clock, router } = this.#backend
        const revoked = this.#revoke(row, renewedAt).catch((error) => {
          countdown.isRevoking = false
          this.#report(error)
        })
        // Leases with a key in a lost range would otherwise take all turns.
        const hasEnded = revoked.then(() => true)
        while (!(await waitAtMost(clock, TURN_MS, hasEnded))) if (router.stats.operationsLeaderless > 0) break
      })
    }
  }

  /** In every case, the watch then removes or replaces the countdown. */
  async #revoke(row: Key, seenAt: Version): Promise<void> {
    if (!this.isElected) throw new CordilleraError('CLOSED')
    const deadlineMs = this.#backend.clock.now() + REVOKE_MS
    const isUnrenewed = async (renewedAt: Version): Promise<boolean> => renewedAt === seenAt
    const revision = await tryRevoke(this.#backend, leaseOfRow(row), deadlineMs, isUnrenewed, 'expired')
    if (revision !== undefined) this.expired++
  }

  #report(error: unknown): void {
    const isExpected = error instanceof CordilleraError || error instanceof EtcdError
    this.#logger[isExpected ? 'debug' : 'error']('etcd-reaper-interrupted', { error: String(error) })
  }
}
