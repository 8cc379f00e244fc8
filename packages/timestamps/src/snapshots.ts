import { type Clock, CordilleraError, type Version } from '@cordillera/base'
import type { TimestampsRequest } from '@cordillera/rpc'
import type { TimestampClaim, TimestampSource } from './timestamp-source.js'

export const IDLE_MS = 300_000
const IDLE_MAX = 100_000

type Done = (error: CordilleraError | undefined, at: Version) => void

type Client = TimestampSource & { readonly newestKnown: Version }

export type SnapshotSource = Pick<Snapshots, 'open' | 'close'>

/**
 * Tracks this process's snapshots. Reporting the oldest one holds back the safe point.
 *
 * A snapshot stays open while it is in use, and for {@link IDLE_MS} afterwards if a cursor may
 * return to it. A closed or evicted snapshot remains readable until the safe point passes it.
 */
export class Snapshots {
  readonly #clock: Clock
  readonly #client: Client
  readonly #uses = new Map<Version, number>()
  /** When each idle snapshot was last used, least recent first. */
  readonly #idle = new Map<Version, number>()
  /** A lower bound on all open snapshots. */
  #oldest: Version = Number.POSITIVE_INFINITY
  #oldestAtMs = Number.NEGATIVE_INFINITY
  /** Snapshots that are waiting for the oracle. */
  readonly #opening = new Set<Done>()
  /** The callers of {@link openShared} for which no request has been sent yet. */
  #sharing: Done[] | undefined
  #isStopped = false

  constructor(clock: Clock, client: Client) {
    this.#clock = clock
    this.#client = client
  }

  get size(): number {
    return this.#uses.size + this.#idle.size
  }

  report(): Pick<TimestampsRequest, 'oldestSnapshot' | 'hasSnapshots'> {
    return { oldestSnapshot: this.#oldestSnapshot(), hasSnapshots: this.size + this.#opening.size > 0 }
  }

  #oldestSnapshot(): Version {
    const nowMs = this.#clock.now()
    if (nowMs - this.#oldestAtMs >= 1_000) {
      this.#oldestAtMs = nowMs
      this.#recount(nowMs)
    }
    return Math.min(this.#oldest, this.#client.newestKnown + 1)
  }

  /**
   * Opens the snapshot at `at`. If `at` is 0, opens a new one that includes every write
   * acknowledged before this call. Its timestamp is unique, so it can name a session or a backup.
   * Fails with UNAVAILABLE at the deadline, or with BAD_REQUEST if `at` is in the future.
   */
  open(at: Version, deadlineMs: number, done: Done): void {
    if (at > 0 && at <= this.#client.newestKnown) {
      this.#use(at)
      done(undefined, at)
      return
    }
    const answer = this.#awaitOracle(deadlineMs, done)
    // For an existing snapshot, the fresh timestamp only proves that `at` is in the past.
    const grant = (first: Version): void => {
      if (at === 0) answer(undefined, first)
      else if (at < first) answer(undefined, at)
      else answer(notIssued(), 0)
    }
    this.#client.ask({
      claim: () => (this.#opening.has(answer) ? { count: 1, grant, release: () => {} } : undefined),
    })
  }

  /**
   * Opens a new snapshot, like {@link open}. But all callers that wait for the same request get the
   * same timestamp, so the router can batch their reads. Each of them must close it.
   */
  openShared(deadlineMs: number, done: Done): void {
    const answer = this.#awaitOracle(deadlineMs, done)
    this.#sharing ??= this.#askForShared()
    this.#sharing.push(answer)
  }

  #askForShared(): Done[] {
    const answers: Done[] = []
    const grant = (first: Version): void => {
      for (const answer of answers) answer(undefined, first)
    }
    const claim = (): TimestampClaim | undefined => {
      // A later caller may know of a write that is newer than the reply to this request.
      if (this.#sharing === answers) this.#sharing = undefined
      return answers.some((answer) => this.#opening.has(answer)) ? { count: 1, grant, release: () => {} } : undefined
    }
    this.#client.ask({ claim })
    return answers
  }

  /** Returns the function that ends the wait. Only its first call has an effect. */
  #awaitOracle(deadlineMs: number, done: Done): Done {
    const answer: Done = (error, opened) => {
      if (!this.#opening.delete(answer)) return
      timer.cancel()
      if (error === undefined) this.#use(opened)
      done(error, opened)
    }
    const timer = this.#clock.after(Math.max(0, deadlineMs - this.#clock.now()), () => answer(noTimestamp(), 0))
    this.#opening.add(answer)
    if (this.#isStopped) this.stop()
    return answer
  }

  close(at: Version, mayResume: boolean): void {
    const uses = this.#uses.get(at) ?? 0
    if (uses > 1) {
      this.#uses.set(at, uses - 1)
      return
    }
    this.#uses.delete(at)
    if (!mayResume) return
    this.#idle.delete(at)
    this.#idle.set(at, this.#clock.now())
    if (this.#idle.size > IDLE_MAX) this.#idle.delete(this.#idle.keys().next().value!)
  }

  /** Fails all calls that need the oracle, now and later. They may have no deadline. */
  stop(): void {
    this.#isStopped = true
    this.failOpening(new CordilleraError('CLOSED'))
  }

  /** Fails the calls that are waiting for the oracle now. */
  failOpening(error: CordilleraError): void {
    for (const answer of [...this.#opening]) answer(error, 0)
  }

  #use(at: Version): void {
    this.#uses.set(at, (this.#uses.get(at) ?? 0) + 1)
    if (at < this.#oldest) this.#oldest = at
  }

  #recount(nowMs: number): void {
    for (const [at, sinceMs] of this.#idle) {
      if (nowMs - sinceMs < IDLE_MS) break
      this.#idle.delete(at)
    }
    this.#oldest = Number.POSITIVE_INFINITY
    for (const at of this.#uses.keys()) if (at < this.#oldest) this.#oldest = at
    for (const at of this.#idle.keys()) if (at < this.#oldest) this.#oldest = at
  }
}

function noTimestamp(): CordilleraError {
  return new CordilleraError('UNAVAILABLE', { detail: 'the oracle did not answer in time' })
}

function notIssued(): CordilleraError {
  return new CordilleraError('BAD_REQUEST', {
    detail: 'the snapshot has a timestamp that does not exist yet',
  })
}
