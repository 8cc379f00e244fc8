import { assert, type Budget, type Clock, CordilleraError, type Done, type Key, type RangeId } from '@cordillera/base'
import { type CallKeys, type CallKind, firstKeyOf, spansOverlap } from '@cordillera/ranges'
import type { AnyBatch, BatchRoute } from './batch.js'
import { RENEWAL_ROOM_FACTOR, type RouterLimits } from './limits.js'
import { refuseKey, routerClosed } from './refusals.js'
import type { Lane } from './route.js'
import type { RouterStats } from './router-stats.js'

/** After this long, a range without a leader is *lost*, and a waiting operation is *late*. */
const LATE_MS = 500
/** A late lane may hold as many operations as it has answered in about this time. */
const QUEUE_MS = 1_000
/** A late lane may always hold this many operations. */
const QUEUED_MIN = 64
/** The shares of the room from which a range refuses if it is slow, or if it does not answer. */
const SLOW_SHARE = 0.2
const SILENT_SHARE = 0.5
/** From this share of the clients' memory on, lost ranges refuse. One user may get only a third. */
const MEMORY_SHARE = 0.25
const PARTS_PER_CALL = 10

export interface AdmissionDeps {
  readonly clock: Clock
  readonly limits: RouterLimits
  readonly stats: RouterStats
  readonly budget: Budget | undefined
  routeOf(key: Key): BatchRoute
  laneOf(key: Key, usual: Lane): Lane
  distanceMs(rangeId: RangeId): number
}

/**
 * Decides whether a client's call may start. It may not if the node is full, or if the node is
 * crowded and one of the call's ranges is behind. See decision 0007.
 *
 * A port asks {@link refusal} once for each call. The router then only counts, so it never refuses
 * a part of that call, or the node's own work.
 */
export class Admission {
  /** They run whenever the lost ranges have been counted again. */
  readonly onMeasured = new Set<() => void>()
  /** The operations and parts that wait for lost ranges, as of the last {@link measure}. */
  readonly lost = { operations: 0, bytes: 0, scans: 0 }
  /** When an operation last waited for each lost range. An entry expires after `QUEUE_MS`. */
  readonly #lostAtMs = new Map<BatchRoute, number>()
  readonly #deps: AdmissionDeps
  readonly #lanes = new WeakMap<BatchRoute, Partial<Record<Lane, LaneLoad>>>()
  readonly #busyLanes = new Set<LaneLoad>()
  /** Shared, because an overload causes thousands of refusals per second. */
  readonly #refusals = new Map<RangeId | undefined, CordilleraError>()
  /** Operations and parts together. Each is added once and removed once. */
  #waiting = 0
  /** The parts whose callback has not run yet. */
  #parts = 0
  #expectedParts = 0
  #portCalls = 0
  /** It only moves forward. */
  #phase: 'open' | 'draining' | 'closed' = 'open'
  readonly #onDrained: (() => void)[] = []

  constructor(deps: AdmissionDeps) {
    this.#deps = deps
  }

  get isClosed(): boolean {
    return this.#phase === 'closed'
  }

  /** Returns OVERLOADED unless the call may start. */
  refusal(keys: CallKeys, kind: CallKind): CordilleraError | undefined {
    const { stats, limits, budget } = this.#deps
    const { operationsMax, operationBytesMax } = limits
    const { lost } = this
    const isWide = typeof keys !== 'string' && keys.length > 1
    const partsMax = PARTS_PER_CALL * operationsMax
    // Each of these is a share of its limit.
    const calls = stats.operationsWaiting / operationsMax
    const bytes = stats.operationBytesWaiting / operationBytesMax
    const parts = isWide ? (this.#parts + this.#expectedParts) / partsMax : 0
    const used = Math.max(calls, bytes, parts)
    const lacksMemory =
      this.#lostAtMs.size > 0 && budget !== undefined && budget.bytes >= MEMORY_SHARE * budget.bytesMax
    if (used < SLOW_SHARE && !lacksMemory) return undefined

    // A range can fill the room before it counts as lost. The others then get as much again.
    const liveCalls = calls - Math.min(1, lost.operations / operationsMax)
    const liveBytes = bytes - Math.min(1, lost.bytes / operationBytesMax)
    const liveParts = parts - Math.min(1, lost.operations / partsMax)
    const room = kind === 'renewal' ? RENEWAL_ROOM_FACTOR : 1
    if (Math.max(liveCalls, liveBytes, liveParts) >= room) return this.#refuse(undefined)

    // A refused renewal may end a lease, and a stale read rarely needs the leader.
    const hasLane = kind !== 'renewal' && kind !== 'stale'
    const isCrowded = hasLane ? used >= SILENT_SHARE || lacksMemory : used >= 1
    const behind =
      (isCrowded ? this.lostRangeOf(keys, lacksMemory) : undefined) ??
      (hasLane ? this.#joinLanes(keys, kind, liveCalls) : undefined)
    return behind === undefined ? undefined : this.#refuse(behind)
  }

  /** Only a request can find a new leader, so a range for which nothing waits does not count. */
  lostRangeOf(keys: CallKeys, lacksMemory = false): RangeId | undefined {
    const { routeOf, limits, clock } = this.#deps
    // A call takes its memory before it joins a queue, so a whole crowd could find the queue empty.
    const refuses = (route: BatchRoute): boolean =>
      this.#isLost(route) &&
      (!route.isEmpty || (lacksMemory && clock.now() - (this.#lostAtMs.get(route) ?? 0) < QUEUE_MS))
    for (const item of typeof keys === 'string' ? [keys] : keys) {
      if (typeof item === 'string' || 'key' in item) {
        const route = routeOf(firstKeyOf(item))
        if (refuses(route)) return route.rangeId
      } else if (lacksMemory || this.lost.scans >= SLOW_SHARE * limits.operationsMax) {
        // Most scans stop long before the end of their span, so they may try until many are stuck.
        for (const route of this.#lostAtMs.keys())
          if (route.descriptor && spansOverlap(route.descriptor, item) && refuses(route)) return route.rangeId
      }
    }
    return undefined
  }

  /** Returns the range of a full lane, or counts the call in each of its lanes. */
  #joinLanes(keys: CallKeys, usual: Lane, crowding: number): RangeId | undefined {
    const { routeOf, laneOf, distanceMs, clock, limits } = this.#deps
    const nowMs = clock.now()
    const joined: LaneLoad[] = []
    for (const item of typeof keys === 'string' ? [keys] : keys) {
      const key = firstKeyOf(item)
      const route = routeOf(key)
      const lane = this.#lanes.get(route)?.[typeof item === 'string' || 'key' in item ? laneOf(key, usual) : 'bulk']
      if (lane === undefined || !this.#busyLanes.has(lane) || joined.includes(lane)) continue
      if (lane.isFull(crowding, limits, distanceMs(route.rangeId), nowMs)) return route.rangeId
      joined.push(lane)
    }
    for (const lane of joined) lane.operations++
    return undefined
  }

  #refuse(rangeId: RangeId | undefined): CordilleraError {
    this.#deps.stats.overloaded++
    let refusal = this.#refusals.get(rangeId)
    if (refusal === undefined) {
      const detail = `too many calls are waiting ${rangeId ? `for range ${rangeId}` : 'on this node'}; try again later`
      refusal = new CordilleraError('OVERLOADED', rangeId ? { detail, details: { rangeId } } : { detail })
      this.#refusals.set(rangeId, refusal)
    }
    return refusal
  }

  // --- counting ---

  /** Counts an operation until {@link onAnswered}. Returns CLOSED or KEY_TOO_LARGE otherwise. */
  tryBegin(key: Key): CordilleraError | undefined {
    const refusal = this.#phase === 'open' ? refuseKey(key.length) : routerClosed()
    if (refusal === undefined) this.#count(1, 0)
    return refusal
  }

  /** Counts a part of a call, and returns the callback to use for it. Parts delay a drain too. */
  beginPart<Result>(done: Done<Result>, hasBegun = false): Done<Result> {
    this.#count(hasBegun ? 0 : 1, 1)
    return (error, result) => {
      this.#count(0, -1)
      done(error, result)
    }
  }

  /** Holds room for parts that still need a snapshot. The returned function frees it, once. */
  expectParts(count: number): () => void {
    this.#expectedParts += count
    return () => {
      this.#expectedParts -= count
      count = 0
    }
  }

  /** Counts a call that a port builds from several operations and parts, until it ends. */
  async during<Result>(call: Promise<Result>): Promise<Result> {
    this.#count(0, 0, 1)
    try {
      return await call
    } finally {
      this.#count(0, 0, -1)
    }
  }

  onAnswered(operations: number): void {
    this.#count(-operations, 0)
    // A callback may close the router, which then also counts the rest of that callback's batch.
    assert(this.#waiting >= 0 || this.isClosed, 'only counted operations are answered')
    if (this.#waiting <= 0 && this.#onDrained.length > 0) for (const resolve of this.#onDrained.splice(0)) resolve()
  }

  drain(): Promise<void> {
    if (this.#phase === 'open') this.#phase = 'draining'
    if (this.#waiting === 0) return Promise.resolve()
    return new Promise((resolve) => this.#onDrained.push(resolve))
  }

  close(): void {
    this.#phase = 'closed'
  }

  #count(waiting: number, parts: number, portCalls = 0): void {
    this.#waiting += waiting
    this.#parts += parts
    this.#portCalls += portCalls
    // A sum would count a port's call twice while it scans or commits.
    this.#deps.stats.operationsWaiting = Math.max(this.#portCalls, this.#waiting - this.#parts)
  }

  // --- measuring ---

  onReply(batch: AnyBatch, answered: number): void {
    batch.route.leaderlessSinceMs = undefined
    if (answered > 0) this.#laneOf(batch).onAnswered(batch, answered, this.#deps.clock.now())
  }

  /** Takes all unfinished batches, oldest first. */
  measure(batches: Iterable<AnyBatch>): void {
    const { lost } = this
    lost.operations = lost.bytes = lost.scans = 0
    const nowMs = this.#deps.clock.now()
    this.#busyLanes.clear()
    this.#refusals.clear()
    for (const [route, atMs] of this.#lostAtMs) if (nowMs - atMs >= QUEUE_MS) this.#lostAtMs.delete(route)
    for (const batch of batches) {
      const { route } = batch
      if (route.leader.settledNode === 0) route.leaderlessSinceMs ??= nowMs
      else route.leaderlessSinceMs = undefined
      const load = this.#isLost(route) ? lost : this.#tryBusyLane(batch)
      if (load === undefined) continue
      load.operations += batch.live
      load.bytes += batch.bytes
      if (load !== lost) continue
      this.#lostAtMs.set(route, nowMs)
      if (batch.kind === 'scan') lost.scans++
    }
    this.#deps.stats.operationsLeaderless = lost.operations
    for (const listener of this.onMeasured) listener()
  }

  #tryBusyLane(batch: AnyBatch): LaneLoad | undefined {
    const lane = this.#laneOf(batch)
    // A batch that others have overtaken, such as one that waits for a lock, delays nobody.
    if (batch.id < lane.newestAnsweredId) return undefined
    if (this.#busyLanes.has(lane)) return lane
    this.#busyLanes.add(lane)
    return Object.assign(lane, { operations: 0, bytes: 0, oldestMs: batch.queuedAtMs })
  }

  #isLost({ leaderlessSinceMs }: BatchRoute): boolean {
    return leaderlessSinceMs !== undefined && this.#deps.clock.now() - leaderlessSinceMs >= LATE_MS
  }

  #laneOf({ route, lane }: AnyBatch): LaneLoad {
    const lanes = this.#lanes.get(route) ?? this.#lanes.set(route, {}).get(route)!
    lanes[lane] ??= new LaneLoad()
    return lanes[lane]
  }
}

/** The backlog of one lane, and how fast the lane answers. */
class LaneLoad {
  operations = 0
  bytes = 0
  oldestMs = 0
  newestAnsweredId = 0
  /** Answered operations. Their weight decays with a time constant of `QUEUE_MS`. */
  #answered = 0
  #answeredAtMs = Number.NEGATIVE_INFINITY
  #wasLate = false
  /** The first answer after a sudden pause. The lane then gets `LATE_MS` to catch up. */
  #resumedAtMs = 0

  onAnswered({ id, queuedAtMs }: AnyBatch, operations: number, nowMs: number): void {
    if (!this.#wasLate && nowMs - this.#answeredAtMs >= LATE_MS) this.#resumedAtMs = nowMs
    this.#wasLate = nowMs - queuedAtMs >= LATE_MS
    this.#answered = this.#answeredLately(nowMs) + operations
    this.#answeredAtMs = nowMs
    this.newestAnsweredId = Math.max(this.newestAnsweredId, id)
    this.operations -= operations
  }

  /** `crowding` is the share of the node's room that is in use. */
  isFull(crowding: number, limits: RouterLimits, distanceMs: number, nowMs: number): boolean {
    if (nowMs - this.oldestMs < LATE_MS + distanceMs) return false
    const isSilent = nowMs - this.#answeredAtMs >= QUEUE_MS
    if (isSilent && this.bytes >= SILENT_SHARE * limits.operationBytesMax) return true
    const isFlowing = !isSilent && this.#answeredAtMs > this.oldestMs && nowMs - this.#resumedAtMs >= LATE_MS
    if (crowding < (isFlowing ? SLOW_SHARE : SILENT_SHARE)) return false
    return this.operations >= Math.max(QUEUED_MIN, this.#answeredLately(nowMs) * (1 + distanceMs / QUEUE_MS))
  }

  #answeredLately(nowMs: number): number {
    return this.#answered * Math.exp((this.#answeredAtMs - nowMs) / QUEUE_MS)
  }
}
