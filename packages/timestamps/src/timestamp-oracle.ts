import {
  assert,
  type Clock,
  type IdleTimers,
  isClientId,
  type Key,
  type Logger,
  type NodeId,
  ORACLE_WAIT_MS_MAX,
  type Term,
  type Timer,
  type Version,
} from '@cordillera/base'
import { SafePoint, systemKey, TIMESTAMPS_PER_MS, type VersionedValue } from '@cordillera/ranges'
import type { TimestampsReply, TimestampsRequest } from '@cordillera/rpc'
import { OraclePause } from './oracle-pause.js'
import { CLIENTS_PRESENT, decodeOracleRecord, encodeOracleRecord, type OracleRecord } from './oracle-record.js'
import { SafePointCalculator, SILENT_MS } from './safe-point-calculator.js'

export interface SystemRange {
  readonly term: Term
  /** True during a leadership transfer. Proposals still succeed until its target has replied. */
  readonly isTransferring: boolean
  /** True while full disks keep the logs from reusing their space, so that each entry counts. */
  readonly isDiskFull: boolean
  /** Reads the applied state, which includes all entries of earlier terms. */
  get(key: Key): VersionedValue | undefined
  /**
   * Proposes a put. `version` must be above everything in the range's log. `onEnd` runs at most
   * once, with true if the put was applied and false if it never will be.
   */
  propose(version: Version, key: Key, value: Uint8Array, onEnd: (isApplied: boolean) => void): void
}

export type TimestampIssuer = Pick<
  TimestampOracle,
  'issue' | 'issueForWrites' | 'whenDue' | 'advanceSafePoint' | 'release'
>
type TimestampsWanted = Pick<TimestampsRequest, 'nodeId' | 'count' | 'oldestSnapshot' | 'holds' | 'hasSnapshots'>
type TimestampsIssued = Omit<TimestampsReply, 'kind'>

/** Both times are undefined while no other machine's clock is known. */
interface PeerClocks {
  /** The time on the other machine whose clock is furthest ahead. */
  peerWallMs(): number | undefined
  /** The median of all machines' clocks. `issuedMs` helps to break a tie. */
  agreedWallMs(issuedMs: number): number | undefined
}

export interface OracleDeps {
  readonly clock: Clock
  readonly idleTimers?: IdleTimers
  readonly logger: Logger
  /** Gets the errors of timers, which have no caller. It must stop the node. */
  readonly onFatal: (error: unknown) => void
  /** A new oracle waits for reports from these nodes before it moves the safe point. */
  readonly knownNodes: () => Iterable<NodeId>
  readonly peerClocks?: () => PeerClocks | undefined
  /** See `SafePointCalculatorOptions.returnMs`. Defaults to 0. */
  readonly returnMs?: number
  /** How far ahead the bound is set. After a crash, the next oracle waits for that time. */
  readonly span?: number
  /** A process that may be short-lived begins with a smaller span, so that the next need not wait. */
  readonly startsSmall?: boolean
}

export const ORACLE_KEY: Key = systemKey('oracle')
/** Under load this costs no extra writes, because the safe point is written more often. */
const SPAN = 1_000 * TIMESTAMPS_PER_MS
/** With `startsSmall`, the span is this fraction of the oracle's age, but no less than `msMin`. */
const EARLY_SPAN = { fraction: 1 / 4, msMin: 250 }
/** The bound is renewed for this long after a request, so that occasional ones need not wait. */
const RENEW_MS = 2_000
/**
 * The longest span, however slow the node is. The next oracle waits for all of it. It skips only a
 * longer one, which an earlier release may have stored.
 */
const SPAN_MS_MAX = 120_000
/** A renewal begins at least this many times the duration of a write before the bound ends. */
const RENEWAL_WRITES = 1.5
/** The span doubles while the oracle keeps missing its bounds, up to this factor. */
const SPANS_MAX = 32
/**
 * On a full disk, the span grows to a fraction of the time for which the disk has been full, so that
 * the log's remaining space lasts longer. The limit is also the longest pause after a crash there.
 */
const FULL_DISK_SPAN = { fraction: 1 / 10, msMin: 3_000, msMax: 30_000 }
/** Replaces the span during a leadership transfer, because the successor waits for the bound. */
const TRANSFER_SPAN = 50 * TIMESTAMPS_PER_MS
/**
 * A timestamp leaves the oracle at most this long before its time. So a burst of 10,000 need not
 * wait, and expiries stay accurate.
 */
const EARLY_MS_MAX = 10
/** A clock beyond this time (the year 2112) is ignored. It would leave too few timestamps. */
const TIME_MAX = 2 ** 52
/** Time never comes back, so a longer leap needs the clock of a second machine. */
const LEAP_MAX = 60_000 * TIMESTAMPS_PER_MS
/** A clock that is further behind the median is not used. Readings of other clocks are rough. */
const LAG_MAX = 1_000 * TIMESTAMPS_PER_MS
/**
 * Clients share a budget of one timestamp per two microseconds, and may spend it this far ahead.
 * So they alone never make a reply wait.
 */
const CLIENTS_AHEAD_MS = EARLY_MS_MAX
/** The most timestamps that a client may request at once. They fit in the budget. */
export const CLIENT_TIMESTAMPS_MAX = 2_048
/** Short, because the oracle stops issuing if its bound expires before the next one is stored. */
const FAILED_BOUND_PAUSE_MS = 50
/**
 * How often the safe point moves, apart from calls of `refreshSafePoint`. Each move is a write to
 * the system range, but flushes wait for it.
 */
const SAFE_POINT_MS = 500
/**
 * The record lists the intervals without an oracle that are long enough to hide a restart. It is
 * rewritten with every bound, so older intervals are joined into one.
 */
const SKIPPED_MAX = 32
const SKIPPED_MIN = 20 * TIMESTAMPS_PER_MS

/**
 * Issues unique, increasing timestamps on the leader of the system range. It is the timestamp
 * oracle (TSO) of Percolator (Peng and Dabek, OSDI 2010). Unlike TiKV's, it relies on no lease,
 * because a quorum confirms its leadership for each request.
 *
 * The oracle issues only up to a bound that is durable in the system range. A new oracle starts
 * above the stored bound, and issues nothing until its own bound is applied in its own term. So its
 * timestamps are above those of all earlier oracles, even one that does not know it was deposed.
 *
 * Timestamps are also microseconds since 1970, so that entries can expire without any other node
 * reading a clock. Only the moment of expiry depends on the oracle's clock. If the clock is behind,
 * timestamps keep rising at half speed. A new oracle waits until the time of the stored bound has
 * come, so that time does not jump. One that stops on purpose gives back the unused part of its
 * bound, which saves the next one that wait (`ranges/decisions/0004-entries-that-expire.md`).
 *
 * A second has only a million timestamps. If callers take more, their replies wait for the clock.
 *
 * The oracle's record takes the next timestamp as its version. That is above every entry in the
 * system range, because their versions were issued earlier.
 */
export class TimestampOracle {
  readonly #deps: OracleDeps
  readonly #span: number
  #state: LeaderState | undefined
  /** Set while this node leads, but waits for the time of the stored bound. */
  #waiting: { readonly pause: OraclePause; readonly timer: Timer; start(): void } | undefined

  constructor(deps: OracleDeps) {
    this.#deps = deps
    this.#span = deps.span ?? SPAN
  }

  /** Returns the pause, while this node waits for the time of the stored bound. */
  currentPause(): OraclePause | undefined {
    const waiting = this.#waiting
    // The timer is late if the event loop was blocked, and the bound would be too old to read at.
    if (waiting !== undefined && waiting.pause.now() >= waiting.pause.bound) waiting.start()
    return this.#waiting?.pause
  }

  onLeading(range: SystemRange): void {
    this.onLeadingEnded()
    const stored = range.get(ORACLE_KEY)
    const none = { bound: 0, safePoint: SafePoint.ZERO, clientsAt: 0, holders: [], skipped: [] }
    const record = stored === undefined ? none : decodeOracleRecord(stored.value)
    assert(record.bound >= (stored?.version ?? 0), "the oracle's record is within its own bound")
    // All the reserved time has passed after that long a wait, however slow this node's clock is.
    const reserved = record.bound - (stored?.version ?? 0)
    const waitMs = Math.min(record.bound - this.#wallTime(record.bound + 1), reserved) / TIMESTAMPS_PER_MS
    const start = (): void => this.#start(range, record)
    if (waitMs > 1 && waitMs <= SPAN_MS_MAX) {
      const pause = new OraclePause(this.#deps.clock, record.bound, waitMs)
      this.#waiting = { pause, timer: this.#after(Math.ceil(waitMs), undefined, start), start }
    } else start()
  }

  #start(range: SystemRange, record: OracleRecord): void {
    this.#stopWaiting()
    this.#state = {
      range,
      next: record.bound + 1,
      lastIssued: record.bound,
      issuedAtMs: Number.NEGATIVE_INFINITY,
      onTime: record.bound + 1,
      clockTime: 0,
      sinceMs: this.#deps.clock.now(),
      atMs: this.#deps.clock.now(),
      lastWriteMs: 0,
      writeMs: 0,
      missedBounds: 0,
      fullSinceMs: undefined,
      bound: 0,
      renewAt: 0,
      safePoint: record.safePoint,
      calculator: new SafePointCalculator({
        nowMs: this.#deps.clock.now(),
        holders: record.holders,
        expectsClients: record.clientsAt > 0,
        returnMs: this.#deps.returnMs ?? 0,
      }),
      holders: record.holders,
      skipped: record.skipped,
      clients: 'none',
      clientsMissedAt: 0,
      clientsUntilMs: 0,
      writing: 0,
      timer: undefined,
    }
    this.#deps.logger.debug('oracle-leading', { term: range.term, first: record.bound + 1 })
    this.#advanceToClock(this.#state)
    this.#state.clientsMissedAt = Math.min(record.clientsAt, this.#state.next)
    const gap = { after: record.bound + 1, before: this.#state.next }
    if (record.bound > 0 && gap.before - gap.after >= SKIPPED_MIN) {
      this.#state.skipped = withinLimit([...record.skipped, gap])
    }
    this.#persist(this.#state)
    this.#scheduleTick(this.#state)
  }

  onLeadingEnded(): void {
    this.#stopWaiting()
    this.#state?.timer?.cancel()
    this.#state = undefined
  }

  #stopWaiting(): void {
    this.#waiting?.timer.cancel()
    this.#waiting = undefined
  }

  /**
   * The caller must have confirmed leadership; see `answerTimestamps`. Returns undefined if the
   * record must be written first, or if callers have exceeded their rate.
   */
  issue({ nodeId, count, oldestSnapshot, holds, hasSnapshots }: TimestampsWanted): TimestampsIssued | undefined {
    const state = this.#state
    if (state === undefined || state.bound === 0) return undefined
    if (isClientId(nodeId) && state.clients !== 'recorded') {
      // The next oracle must know that clients may have snapshots.
      state.clients = 'met'
      this.#persist(state)
      return undefined
    }
    // Clients are not trusted: a report from the future must not push the safe point there.
    const isInFuture = isClientId(nodeId) && oldestSnapshot > state.next && oldestSnapshot < Number.MAX_SAFE_INTEGER
    state.calculator.onReport(
      nodeId,
      isInFuture ? state.next : oldestSnapshot,
      hasSnapshots,
      this.#deps.clock.now(),
      holds,
    )
    // A client has no store, and must not learn which keys others are reading.
    const safePoint = isClientId(nodeId) ? SafePoint.of(state.safePoint.lowest) : state.safePoint
    // The next oracle starts just above the bound, so nothing above it may count as issued.
    if (count === 0) return { first: Math.min(state.next, state.bound + 1), safePoint }
    this.#advanceToClock(state)
    const clientsUntilMs = Math.max(state.clientsUntilMs, state.atMs) + (2 * count) / TIMESTAMPS_PER_MS
    if (isClientId(nodeId) && clientsUntilMs > state.atMs + CLIENTS_AHEAD_MS) return undefined
    const first = this.#take(state, count)
    if (first === 0) return undefined
    if (isClientId(nodeId)) state.clientsUntilMs = clientsUntilMs
    return { first, safePoint }
  }

  /**
   * Returns the first of `count` timestamps to piggyback on a write, or 0. Leadership must be
   * confirmed before they are used, which may happen later on another node.
   */
  issueForWrites(count: number): Version {
    const state = this.#state
    if (state === undefined || state.bound === 0) return 0
    this.#advanceToClock(state)
    return waitMsOf(state, count) > 0 ? 0 : this.#take(state, count)
  }

  /**
   * Calls `send` once the time of all issued timestamps has nearly come, usually at once. Otherwise
   * readers would see the future, in which entries have expired. The order of timestamps does not
   * depend on this wait, because the network could delay a reply just as long.
   */
  whenDue(send: () => void): void {
    const state = this.#state
    if (state !== undefined && waitMsOf(state, 0) > 0) this.#advanceToClock(state)
    const waitMs = state === undefined ? 0 : waitMsOf(state, 0)
    if (waitMs > 0) this.#deps.clock.after(Math.ceil(waitMs), send)
    else send()
  }

  /** The oldest open snapshot in the cluster. Known only while this node leads. */
  oldestSnapshot(): { holder: NodeId; ageMs: number } | undefined {
    const oldest = this.#state?.calculator.oldestSnapshot()
    return oldest && { holder: oldest.holder, ageMs: this.#deps.clock.wallMs() - oldest.at / TIMESTAMPS_PER_MS }
  }

  /** How far timestamps are ahead of this node's clock. Known only while this node leads. */
  aheadMs(): number | undefined {
    return this.#state && this.#state.next / TIMESTAMPS_PER_MS - this.#deps.clock.wallMs()
  }

  /** The next timestamp, without issuing it. Undefined unless this node runs the oracle. */
  peek(): Version | undefined {
    if (this.#state !== undefined) this.#advanceToClock(this.#state)
    return this.#state?.next
  }

  /**
   * Takes a timestamp at once, although it may be above the bound. So the next oracle could issue
   * it again, unless this one has issued a later one. Undefined unless this node runs the oracle.
   */
  takeProvisional(): Version | undefined {
    if (this.#state !== undefined) this.#advanceToClock(this.#state)
    return this.#state && this.#state.next++
  }

  /** Writes the record if the reports have outdated it. `onDurable` runs only after that write. */
  advanceSafePoint(onDurable?: () => void): void {
    const state = this.#state
    // A full disk collects no garbage, so the safe point can wait for the next bound.
    if (state === undefined || state.range.isDiskFull) return
    const candidate = state.calculator.candidate(this.#deps.knownNodes(), this.#deps.clock.now())
    // An idle cluster stops writing once the safe point has passed all issued timestamps.
    const isBehind = state.safePoint.advancedTo(candidate.min(SafePoint.of(state.lastIssued + 1))) !== state.safePoint
    const isOutdated = isBehind || state.calculator.holders().join() !== state.holders.join()
    if (state.bound !== 0 && isOutdated) this.#persist(state, onDurable)
  }

  /**
   * Lowers the bound to the present, so that the next oracle need not wait for its time. Call it
   * just before a leadership transfer. If the transfer fails, the next request raises the bound.
   */
  release(): void {
    if (this.#state !== undefined) this.#release(this.#state)
  }

  /** Releases the bound and stops. Resolves when the write has ended, which needs a quorum. */
  resign(): Promise<void> {
    return new Promise((resolve) => {
      if (this.#state === undefined) resolve()
      else this.#release(this.#state, () => resolve())
      this.onLeadingEnded()
    })
  }

  close(): void {
    this.onLeadingEnded()
  }

  #release(state: LeaderState, onEnd?: () => void): void {
    this.#advanceToClock(state)
    if (state.next > state.bound && state.writing === 0) {
      onEnd?.()
      return
    }
    const version = state.next++
    // The lower bound holds from now on, because the record may commit without this node's knowledge.
    state.bound = Math.min(state.bound, version)
    this.#write(state, version, version, onEnd)
  }

  #take(state: LeaderState, count: number): Version {
    if (waitMsOf(state, 0) > ORACLE_WAIT_MS_MAX) return 0
    this.#releaseIfRoomIsBack(state)
    if (state.next + count - 1 > state.bound && state.writing === 0) {
      state.missedBounds++
      this.#persist(state)
    }
    if (state.next + count - 1 > state.bound) return 0
    state.missedBounds = 0
    const first = state.next
    assert(first > state.lastIssued, 'no timestamp is issued twice')
    state.next += count
    state.lastIssued = state.next - 1
    state.issuedAtMs = state.atMs
    if (state.next > state.renewAt) this.#persist(state)
    return first
  }

  #advanceToClock(state: LeaderState): void {
    const { clock } = this.#deps
    const nowMs = clock.now()
    const time = this.#wallTime(state.next)
    const elapsed = (nowMs - state.atMs) * TIMESTAMPS_PER_MS
    state.onTime = Math.max(time, Math.min(state.onTime, state.next) + elapsed)
    const slow = Math.floor(Math.min(state.next + elapsed / 2, state.onTime))
    // Idle time counts in full, even if the clock has stepped back or peers doubt it. Otherwise time
    // would catch up later, and end new TTLs early.
    state.next = Math.max(state.next, slow, time, Math.floor(state.clockTime + elapsed))
    state.clockTime = time
    state.atMs = nowMs
  }

  /**
   * Time must not stay behind with a slow clock. It would catch up later, and end new TTLs early.
   */
  #wallTime(next: Version): Version {
    const time = this.#timeWithoutLeap(next)
    const agreedMs = this.#deps.peerClocks?.()?.agreedWallMs(next / TIMESTAMPS_PER_MS) ?? 0
    const agreed = Math.floor(agreedMs * TIMESTAMPS_PER_MS)
    return agreed - time > LAG_MAX && agreed < TIME_MAX ? agreed : time
  }

  /** This node's time, unless it is a leap that no other machine confirms. */
  #timeWithoutLeap(next: Version): Version {
    const time = Math.floor(this.#deps.clock.wallMs() * TIMESTAMPS_PER_MS)
    if (time >= TIME_MAX) return 0
    const peerMs = time - next > LEAP_MAX ? this.#deps.peerClocks?.()?.peerWallMs() : undefined
    if (peerMs === undefined) return time
    const peerTime = Math.floor(peerMs * TIMESTAMPS_PER_MS)
    // A clock that is far behind the issued timestamps is wrong itself, and must not hold time back.
    return time - peerTime > LEAP_MAX && next - peerTime <= LEAP_MAX ? peerTime : time
  }

  /** Raises the bound. */
  #persist(state: LeaderState, onDurable?: () => void): void {
    if (state.writing !== 0) return
    this.#advanceToClock(state)
    const version = state.next++
    // The old bound stays in use during the write, so the new one must not be lower.
    const bound = Math.max(state.bound, version + Math.max(this.#spanOf(state), this.#spanOnFullDisk(state)))
    this.#write(state, version, bound, (isApplied) => {
      if (isApplied) onDurable?.()
    })
  }

  #spanOf({ range, sinceMs, atMs, missedBounds, writeMs }: LeaderState): number {
    const earlyMs = Math.max(EARLY_SPAN.msMin, Math.floor(EARLY_SPAN.fraction * (atMs - sinceMs)))
    let span = this.#deps.startsSmall ? Math.min(this.#span, earlyMs * TIMESTAMPS_PER_MS) : this.#span
    if (range.isTransferring) span = Math.min(span, TRANSFER_SPAN)
    // A process that pauses again and again would otherwise miss every bound. One miss is normal.
    span *= Math.min(2 ** Math.max(0, missedBounds - 1), SPANS_MAX)
    // On a slow disk the bound must reach further, or it would expire before the next is durable.
    // A successor starts after this write and one of its own, and would have to wait for a third.
    span = Math.max(span, (range.isTransferring ? 2 : 1 + RENEWAL_WRITES) * writeMs * TIMESTAMPS_PER_MS)
    return Math.min(span, SPAN_MS_MAX * TIMESTAMPS_PER_MS)
  }

  #spanOnFullDisk(state: LeaderState): number {
    if (!state.range.isDiskFull || state.range.isTransferring) return 0
    state.fullSinceMs ??= state.atMs
    const { fraction, msMin, msMax } = FULL_DISK_SPAN
    const spanMs = Math.floor(fraction * (state.atMs - state.fullSinceMs))
    return Math.min(Math.max(spanMs, msMin), msMax) * TIMESTAMPS_PER_MS
  }

  /** Gives a long span back, so that the pause after a crash is short again. */
  #releaseIfRoomIsBack(state: LeaderState): void {
    if (state.fullSinceMs === undefined || state.range.isDiskFull) return
    state.fullSinceMs = undefined
    this.#release(state)
  }

  /** Supersedes a write in flight. That one is earlier in the log, so its bound must not be used. */
  #write(state: LeaderState, version: Version, bound: Version, onEnd?: (isApplied: boolean) => void): void {
    assert(version > state.lastIssued, "the oracle's record is newer than every issued timestamp")
    assert(version <= bound, "the oracle's record is within its own bound")
    // The record may commit without this node's knowledge, and the next oracle starts from it.
    assert(state.bound <= bound, 'the bound in use is not above the one being stored')
    state.writing = version
    const startedMs = state.atMs
    const candidate = state.calculator.candidate(this.#deps.knownNodes(), this.#deps.clock.now())
    const safePoint = state.safePoint.advancedTo(candidate)
    const clientsAt = clientsAtOf(state, version, this.#deps.clock.now())
    const hasClients = clientsAt > 0
    if (!hasClients) state.clients = 'none'
    const holders = state.calculator.holders()
    const record = encodeOracleRecord({ bound, safePoint, clientsAt, holders, skipped: state.skipped })
    state.range.propose(version, ORACLE_KEY, record, (isApplied) => {
      if (this.#state !== state || state.writing !== version) return onEnd?.(false)
      state.writing = 0
      const tookMs = Math.ceil(this.#deps.clock.now() - startedMs)
      state.writeMs = Math.min(tookMs, state.lastWriteMs)
      state.lastWriteMs = tookMs
      if (isApplied) {
        if (hasClients) state.clients = 'recorded'
        state.bound = bound
        const half = Math.min(bound - version, this.#spanOf(state)) / 2
        state.renewAt = bound - Math.max(half, RENEWAL_WRITES * state.writeMs * TIMESTAMPS_PER_MS)
        state.safePoint = safePoint
        state.holders = holders
      } else {
        // A bound that was never stored has not expired, so the next one need not reach further.
        state.missedBounds = 0
        this.#after(FAILED_BOUND_PAUSE_MS, state, () => this.#persist(state))
      }
      onEnd?.(isApplied)
    })
  }

  #scheduleTick(state: LeaderState): void {
    const tick = (): void => {
      this.#releaseIfRoomIsBack(state)
      const isInUse = this.#deps.clock.now() - state.issuedAtMs < RENEW_MS
      if (isInUse && !state.range.isDiskFull) this.#persist(state)
      else this.advanceSafePoint()
      this.#scheduleTick(state)
    }
    state.timer = this.#after(SAFE_POINT_MS, state, tick, this.#deps.idleTimers)
  }

  /** Runs `action` only if the oracle still leads in the same term. */
  #after(delayMs: number, state: LeaderState | undefined, action: () => void, idleTimers?: IdleTimers): Timer {
    return (idleTimers ?? this.#deps.clock).after(delayMs, () => {
      try {
        if (this.#state === state) action()
      } catch (error) {
        this.#deps.onFatal(error)
      }
    })
  }
}

/**
 * An oracle that still waits for earlier clients passes that wait on, but only for as long as a
 * silent client keeps its snapshots. Otherwise a series of short runs would never move the safe point.
 */
function clientsAtOf({ clients, calculator, clientsMissedAt }: LeaderState, now: Version, nowMs: number): Version {
  if (clients === 'met' || calculator.hasClients) return CLIENTS_PRESENT
  const isRecent = now - clientsMissedAt < SILENT_MS * TIMESTAMPS_PER_MS
  return isRecent && calculator.isAwaitingClients(nowMs) ? clientsMissedAt : 0
}

/** Joins the oldest intervals, so that a version that the record has forgotten counts as skipped. */
function withinLimit(skipped: OracleRecord['skipped']): OracleRecord['skipped'] {
  if (skipped.length <= SKIPPED_MAX) return skipped
  const [oldestKept, ...newer] = skipped.slice(-SKIPPED_MAX)
  return [{ after: skipped[0]!.after, before: oldestKept!.before }, ...newer]
}

/** How long `count` further timestamps would have to wait for their time. Negative if not at all. */
function waitMsOf({ next, onTime }: LeaderState, count: number): number {
  return (next + count - onTime) / TIMESTAMPS_PER_MS - EARLY_MS_MAX
}

interface LeaderState {
  readonly range: SystemRange
  next: Version
  /** Where `next` could be by the passing of time alone. Taking timestamps can push it further. */
  onTime: number
  /** When this oracle began to lead. */
  readonly sinceMs: number
  /** When `next` was last advanced to the clock. */
  atMs: number
  /** The clock's time at `atMs`, or 0. */
  clockTime: Version
  /** Duration of the last write of the record. */
  lastWriteMs: number
  /** The shorter of the last two, because one pause of the process does not make the disk slow. */
  writeMs: number
  /** How many bounds in a row had already expired when a request arrived. */
  missedBounds: number
  /** When the first bound was written on the full disk. Undefined if there is room. */
  fullSinceMs: number | undefined
  lastIssued: Version
  issuedAtMs: number
  /** 0 until a record is applied in this term. */
  bound: Version
  /** The bound is raised once `next` passes this. */
  renewAt: number
  safePoint: SafePoint
  readonly calculator: SafePointCalculator
  holders: readonly NodeId[]
  skipped: OracleRecord['skipped']
  /** `met` means that a client has asked, but the record does not mention clients yet. */
  clients: 'none' | 'met' | 'recorded'
  /** When this oracle or an earlier one began to wait for the clients of its predecessor, or 0. */
  clientsMissedAt: Version
  /** Clients have used up their budget until this time. */
  clientsUntilMs: number
  /** The version of the record that is being written, or 0. */
  writing: Version
  timer: Timer | undefined
}
