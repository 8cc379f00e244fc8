import {
  assert,
  type Clock,
  isClientId,
  type Key,
  type Logger,
  type NodeId,
  type Term,
  type Timer,
  type Version,
} from '@cordillera/base'
import { systemKey, TIMESTAMPS_PER_MS, type VersionedValue } from '@cordillera/ranges'
import type { TimestampsReply, TimestampsRequest } from '@cordillera/rpc'
import { decodeOracleRecord, encodeOracleRecord } from './oracle-record.js'
import { SafePointKeeper } from './safe-point-keeper.js'

/**
 * The source of timestamps, beside the leader of the system range.
 *
 * It gives out rising numbers, each once, up to a *bound* that is durable, in the system range, before the first number
 * below it is given out. A new leader begins above the bound that it finds, and gives out nothing before its own bound
 * has applied in its own term. So two oracles never give out the same number, and the later one's are all above the
 * earlier one's, even while the earlier one does not know yet that it was deposed. That it was not, its host makes sure
 * for every request (see `issue`): an answer is then above everything that was given out before the request was sent.
 *
 * Numbers are times as well: microseconds since 1970, by the clock of the oracle's node. What expires does so at a timestamp, so that
 * nobody else needs a clock (`ranges/decisions/0004-entries-that-expire.md`). Nothing but the moment of that depends on it: a number
 * is above those before it, whatever the clock says. While the clock is behind them, numbers go half as fast as time does.
 *
 * The record's own version is the next number to be given out: above everything that any entry of the system range can
 * have, because those have numbers that were given out. It also carries the safe point, for the same nodes to share.
 */
export interface SystemRange {
  readonly term: Term
  /** The newest applied value; everything that was committed before the term is applied. */
  get(key: Key): VersionedValue | undefined
  /** `onEnd` runs at most once: true when the put has applied, false when it surely never will. */
  propose(version: Version, key: Key, value: Uint8Array, onEnd: (isApplied: boolean) => void): void
}

export type TimestampIssuer = Pick<Oracle, 'issue' | 'issueForWrites'>
type TimestampsWanted = Pick<TimestampsRequest, 'nodeId' | 'count' | 'oldestSnapshot' | 'hasSnapshots'>
type TimestampsIssued = Omit<TimestampsReply, 'kind'>

export interface OracleParts {
  readonly clock: Clock
  readonly logger: Logger
  /** The nodes of the cluster, as far as they are known: the safe point waits for their snapshots. */
  readonly knownNodes: () => Iterable<NodeId>
  /** How long cursors may take to come back to a new oracle, before what they see is collected. 0 by default: there are none. */
  readonly returnMs?: number
  /** How many numbers a bound is ahead: after an election time may be so far ahead, too. */
  readonly span?: number
}

export const ORACLE_KEY: Key = systemKey('oracle')
/** Three seconds: the safe point is written more often while anybody asks. */
const SPAN = 3_000 * TIMESTAMPS_PER_MS
/** A clock that says more is not believed: that is in 2112, and would leave too few numbers. */
const TIME_MAX = 2 ** 52
/**
 * Clients together get half as many numbers as time has, and so many ms of that at once: they cannot bring the time forward by more
 * than half of this, and end early what expires.
 */
const CLIENTS_AHEAD_MS = 1_000
const RETRY_MS = 50
/** How often the safe point may move. */
const SAFE_POINT_MS = 500

export class Oracle {
  readonly #parts: OracleParts
  readonly #span: number
  #seat: Seat | undefined

  constructor(parts: OracleParts) {
    this.#parts = parts
    this.#span = parts.span ?? SPAN
  }

  /** This node's replica of the system range leads. Replaces an earlier leadership. */
  onLeading(leadership: SystemRange): void {
    this.onLeadingEnded()
    const stored = leadership.get(ORACLE_KEY)
    const none = { bound: 0, safePoint: 0, hasClients: false, holders: [] }
    const record = stored === undefined ? none : decodeOracleRecord(stored.value)
    assert(record.bound >= (stored?.version ?? 0), "the oracle's record is within its own bound")
    this.#seat = {
      leadership,
      next: record.bound + 1,
      lastIssued: record.bound,
      atMs: this.#parts.clock.now(),
      writeMs: 0,
      bound: 0,
      safePoint: record.safePoint,
      keeper: new SafePointKeeper({
        nowMs: this.#parts.clock.now(),
        holders: record.holders,
        expectsClients: record.hasClients,
        returnMs: this.#parts.returnMs ?? 0,
      }),
      holders: record.holders,
      clients: 'none',
      clientsUntilMs: 0,
      isWriting: false,
      timer: undefined,
    }
    this.#parts.logger.debug('oracle-leading', { term: leadership.term, first: record.bound + 1 })
    this.#persist(this.#seat)
    this.#scheduleTick(this.#seat)
  }

  onLeadingEnded(): void {
    this.#seat?.timer?.cancel()
    this.#seat = undefined
  }

  /**
   * Gives out timestamps. The caller has confirmed, after the request was sent, that nobody else had been elected then.
   * Undefined: no bound has applied yet in this term, or it is used up or past; a later one is being written then. Or clients have
   * had too many of late.
   */
  issue({ nodeId, count, oldestSnapshot, hasSnapshots }: TimestampsWanted): TimestampsIssued | undefined {
    const seat = this.#seat
    if (seat === undefined || seat.bound === 0) return undefined
    if (isClientId(nodeId) && seat.clients !== 'recorded') {
      // Whoever follows this oracle is to know that there may be snapshots of clients.
      seat.clients = 'met'
      this.#persist(seat)
      return undefined
    }
    // A client may say anything. Nothing is open, or will be, that is above what comes next, unless it leaves.
    const isBeyond = isClientId(nodeId) && oldestSnapshot > seat.next && oldestSnapshot < Number.MAX_SAFE_INTEGER
    seat.keeper.onReport(nodeId, isBeyond ? seat.next : oldestSnapshot, hasSnapshots, this.#parts.clock.now())
    // A later leader begins behind the bound: nothing above it may be taken for given out.
    if (count === 0) return { first: Math.min(seat.next, seat.bound + 1), safePoint: seat.safePoint }
    this.#keepTime(seat)
    const clientsUntilMs = Math.max(seat.clientsUntilMs, seat.atMs) + (2 * count) / TIMESTAMPS_PER_MS
    if (isClientId(nodeId) && clientsUntilMs > seat.atMs + CLIENTS_AHEAD_MS) return undefined
    const first = this.#take(seat, count)
    if (first === 0) return undefined
    if (isClientId(nodeId)) seat.clientsUntilMs = clientsUntilMs
    return { first, safePoint: seat.safePoint }
  }

  /**
   * As {@link issue}, for writes of nodes, and without a report: the first of `count`, or 0. What comes of them is confirmed before they
   * are used, which may be later, on another node.
   */
  issueForWrites(count: number): Version {
    const seat = this.#seat
    if (seat === undefined || seat.bound === 0) return 0
    this.#keepTime(seat)
    return this.#take(seat, count)
  }

  close(): void {
    this.onLeadingEnded()
  }

  /** 0: the bound is in the way. */
  #take(seat: Seat, count: number): Version {
    if (seat.next + count - 1 > seat.bound) this.#persist(seat)
    if (seat.next + count - 1 > seat.bound) return 0
    const first = seat.next
    seat.next += count
    seat.lastIssued = seat.next - 1
    if (seat.bound - seat.next < this.#span / 2) this.#persist(seat)
    return first
  }

  /** The next number is not behind the time. */
  #keepTime(seat: Seat): void {
    const { clock } = this.#parts
    const nowMs = clock.now()
    const time = Math.floor(clock.wallMs() * TIMESTAMPS_PER_MS)
    const slow = seat.next + Math.floor(((nowMs - seat.atMs) * TIMESTAMPS_PER_MS) / 2)
    seat.next = Math.max(slow, time < TIME_MAX ? time : 0)
    seat.atMs = nowMs
  }

  #persist(seat: Seat): void {
    if (seat.isWriting) return
    seat.isWriting = true
    this.#keepTime(seat)
    const startedMs = seat.atMs
    const version = seat.next++
    // A disk that takes longer than a bound lasts gets a longer one.
    const bound = version + Math.max(this.#span, 2 * seat.writeMs * TIMESTAMPS_PER_MS)
    const candidate = seat.keeper.candidate(this.#parts.knownNodes(), this.#parts.clock.now())
    const safePoint = Math.max(seat.safePoint, candidate)
    const hasClients = seat.clients === 'met' || seat.keeper.hasClients(this.#parts.clock.now())
    if (!hasClients) seat.clients = 'none'
    const holders = seat.keeper.holders()
    const record = encodeOracleRecord({ bound, safePoint, hasClients, holders })
    seat.leadership.propose(version, ORACLE_KEY, record, (isApplied) => {
      if (this.#seat !== seat) return
      seat.isWriting = false
      seat.writeMs = Math.ceil(this.#parts.clock.now() - startedMs)
      if (isApplied) {
        if (hasClients) seat.clients = 'recorded'
        seat.bound = bound
        seat.safePoint = safePoint
        seat.holders = holders
      } else {
        this.#parts.clock.after(RETRY_MS, () => {
          if (this.#seat === seat) this.#persist(seat)
        })
      }
    })
  }

  #scheduleTick(seat: Seat): void {
    seat.timer = this.#parts.clock.after(SAFE_POINT_MS, () => {
      if (this.#seat !== seat) return
      const candidate = seat.keeper.candidate(this.#parts.knownNodes(), this.#parts.clock.now())
      // Once it is ahead of everything given out, only records of its own would follow.
      const isBehind = candidate > seat.safePoint && seat.lastIssued >= seat.safePoint
      const isOutdated = isBehind || seat.keeper.holders().join() !== seat.holders.join()
      if (seat.bound !== 0 && isOutdated) this.#persist(seat)
      this.#scheduleTick(seat)
    })
  }
}

interface Seat {
  readonly leadership: SystemRange
  /** The next number to give out. */
  next: Version
  /** When that was last set by the clocks. */
  atMs: number
  /** How long the last record took. */
  writeMs: number
  /** The newest number that somebody may have. */
  lastIssued: Version
  /** Applied in this term: what may be given out. 0 before the first. */
  bound: Version
  /** Applied. */
  safePoint: Version
  readonly keeper: SafePointKeeper
  /** As the record says. */
  holders: readonly NodeId[]
  /** Whether the record says that there are some. */
  clients: 'none' | 'met' | 'recorded'
  /** So far what clients have had is paid for, at half the pace of time. */
  clientsUntilMs: number
  isWriting: boolean
  timer: Timer | undefined
}
