import type { Clock, CordilleraError, ReplicaId, Term, Timer, Version } from '@cordillera/base'
import type { TimestampsReply, TimestampsRequest } from '@cordillera/rpc'

/**
 * A node's way to the oracle: one request under way and one queued behind it, shared by everyone who came meanwhile.
 *
 * A waiter uses only the answer to a request that was sent after it began to wait: it makes its claim as the request
 * leaves, and what it does not claim then waits for the next one. A request that failed is sent again, with everyone asked
 * anew. Every answer, and one every {@link REFRESH_MS} at least, also brings the safe point, and every request reports the
 * node's snapshots.
 */
export interface TimestampWaiter {
  /** A request leaves now: what is it to bring for this waiter? Undefined: nothing any more. */
  claim(): TimestampClaim | undefined
}

export interface TimestampClaim {
  /** 0: the news alone. */
  readonly count: number
  /** The answer: so many from `first` on; for a count of 0, what is above everything given out. */
  grant(first: Version): void
  /** The request brings nothing; the waiter is asked for a new claim. */
  release(): void
}

/** See `TimestampsRequest` of wire. */
export interface SnapshotReport {
  readonly oldestSnapshot: Version
  readonly hasSnapshots: boolean
}

export interface TimestampClientParts {
  readonly router: () => {
    askTimestamps(
      prepare: () => Omit<TimestampsRequest, 'kind' | 'rangeId' | 'nodeId'>,
      deadlineMs: number,
      done: (error: CordilleraError | undefined, reply: TimestampsReply | undefined) => void,
    ): void
  }
  readonly clock: Clock
  /** This node's replica of the system range, and its term; 0 and 0 without one. */
  readonly systemReplica: () => { readonly replicaId: ReplicaId; readonly term: Term }
  readonly reportSnapshots: () => SnapshotReport
  readonly onSafePoint: (safePoint: Version) => void
  /**
   * The oracle has not answered for {@link SILENT_MS}, so waiting requests should give up. See
   * {@link TimestampClient.isSilent}.
   */
  readonly onSilent?: () => void
}

export const REFRESH_MS = 1_000
/** Longer than the system range takes to elect another leader. */
export const SILENT_MS = 4_000
const TIMEOUT_MS = 10_000

interface Claimed {
  readonly waiter: TimestampWaiter
  readonly claim: TimestampClaim
}

export class TimestampClient {
  readonly #parts: TimestampClientParts
  #queued: TimestampWaiter[] = []
  #isUnderWay = false
  #newestKnown: Version = 0
  /** When the oldest unanswered request was sent; undefined without one. */
  #askedAtMs: number | undefined
  #isSilent = false
  #timer: Timer | undefined
  #isClosed = false

  constructor(parts: TimestampClientParts) {
    this.#parts = parts
  }

  /**
   * Begins to refresh. `known` was given out before anything was asked for here: whoever ends behind the first report does not
   * hold all of history by it.
   */
  start(known: Version = 0): void {
    if (this.#isClosed) return
    if (known > this.#newestKnown) this.#newestKnown = known
    this.#checkSilence()
    this.ask(NEWS)
    this.#timer = this.#parts.clock.after(REFRESH_MS, () => this.start())
  }

  /** The newest timestamp that is known to have been given out. */
  get newestKnown(): Version {
    return this.#newestKnown
  }

  /** Whether the oracle has not answered for {@link SILENT_MS}. The client keeps asking it. */
  get isSilent(): boolean {
    return this.#isSilent
  }

  ask(waiter: TimestampWaiter): void {
    if (this.#isClosed) return
    this.#queued.push(waiter)
    this.#tryLeave()
  }

  /** Asks nothing more. Waiters are not told. */
  close(): void {
    this.#isClosed = true
    this.#timer?.cancel()
  }

  #checkSilence(): void {
    const { clock, onSilent } = this.#parts
    if (this.#askedAtMs === undefined || clock.now() - this.#askedAtMs < SILENT_MS) return
    this.#isSilent = true
    onSilent?.()
  }

  #tryLeave(): void {
    if (this.#isUnderWay || this.#isClosed || this.#queued.length === 0) return
    this.#isUnderWay = true
    const { router, clock } = this.#parts
    this.#askedAtMs ??= clock.now()
    let claimed: Claimed[] = []
    router().askTimestamps(
      () => {
        claimed = this.#claim(claimed)
        let count = 0
        for (const { claim } of claimed) count += claim.count
        return { count, ...this.#parts.reportSnapshots(), ...this.#parts.systemReplica() }
      },
      clock.now() + TIMEOUT_MS,
      (error, reply) => this.#onAnswer(claimed, error, reply),
    )
  }

  /** Everyone who waits now, those of an earlier sending among them, is asked anew. */
  #claim(earlier: readonly Claimed[]): Claimed[] {
    for (const { claim } of earlier) claim.release()
    const claimed: Claimed[] = []
    const waiters = earlier.length === 0 ? this.#queued : earlier.map(({ waiter }) => waiter).concat(this.#queued)
    this.#queued = []
    for (const waiter of waiters) {
      const claim = waiter.claim()
      if (claim !== undefined) claimed.push({ waiter, claim })
    }
    return claimed
  }

  #onAnswer(
    claimed: readonly Claimed[],
    error: CordilleraError | undefined,
    reply: { readonly first: Version; readonly safePoint: Version } | undefined,
  ): void {
    if (error !== undefined || reply === undefined) this.#onFailed(claimed, error)
    else this.#grant(claimed, reply)
    // Not before: the next request's report must know of the snapshots that this answer has opened.
    this.#isUnderWay = false
    this.#tryLeave()
  }

  #grant(claimed: readonly Claimed[], reply: { readonly first: Version; readonly safePoint: Version }): void {
    this.#askedAtMs = undefined
    this.#isSilent = false
    let next = reply.first
    for (const { claim } of claimed) next += claim.count
    if (next - 1 > this.#newestKnown) this.#newestKnown = next - 1
    this.#parts.onSafePoint(reply.safePoint)
    next = reply.first
    for (const { claim } of claimed) {
      claim.grant(next)
      next += claim.count
    }
  }

  #onFailed(claimed: readonly Claimed[], error: CordilleraError | undefined): void {
    for (const { claim } of claimed) claim.release()
    if (error?.code === 'CLOSED') this.close()
    // Never from within: a router that fails at once would be asked for ever.
    else {
      this.#parts.clock.after(RETRY_MS, () => {
        for (const { waiter } of claimed) this.ask(waiter)
      })
    }
  }
}

const RETRY_MS = 50
const NEWS: TimestampWaiter = { claim: () => ({ count: 0, grant: () => {}, release: () => {} }) }
