import { assert, type Budget, type Clock, CordilleraError, type Done, type Key, type RangeId } from '@cordillera/base'
import { type CallKeys, type CallKind, firstKeyOf, spansOverlap } from '@cordillera/ranges'
import { RENEWAL_ROOM_FACTOR, type RouterLimits } from '../limits.js'
import type { RouterStats } from '../router-stats.js'
import type { AnyBatch, BatchRoute } from './batch.js'
import { type Backlog, LATE_MS, type LaneLoad, QUEUE_MS, SILENT_FRACTION, SLOW_FRACTION } from './lane-load.js'
import { refuseKey, routerClosed } from './refusals.js'

/**
 * Lost ranges refuse calls once this fraction of the clients' memory is in use. It is well below
 * the fraction that one user may take, or that user's waiting calls would block its other ones
 * first.
 */
const MEMORY_FRACTION = 0.25
/**
 * The room for parts, such as the keys of a `getMany`, as a multiple of the room for calls. Parts
 * share requests, so they cost much less than calls.
 */
const PARTS_PER_CALL = 10

/** The kinds of call that wait in a lane. A `read` is a get, and `bulk` is the scan of a span. */
export type QueuedKind = 'write' | 'read' | 'snapshot' | 'bulk'

export interface AdmissionDeps {
  readonly clock: Clock
  readonly limits: RouterLimits
  readonly stats: RouterStats
  readonly budget: Budget | undefined
  routeOf(key: Key): BatchRoute
  /** The backlog that a call of this kind would join. */
  loadOf(key: Key, kind: QueuedKind): LaneLoad
  distanceMs(rangeId: RangeId): number
}

/**
 * Decides whether a client's call may start. It may not if the node is full, or if the node is
 * crowded and one of the call's ranges is behind. See decision 0007.
 *
 * A server calls {@link tryAdmit} once per call. The router then only counts, so it never refuses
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
  readonly #busyLanes = new Set<LaneLoad>()
  /** Shared, because an overload causes thousands of refusals per second. */
  readonly #refusals = new Map<RangeId | undefined, CordilleraError>()
  /** The unanswered operations, including parts. Each is added once and removed once. */
  #operations = 0
  /** The operations that are only a part of a call, and whose callback has not run yet. */
  #parts = 0
  /** The parts that wait for their snapshot, and so are no operations yet. */
  #expectedParts = 0
  /** The calls that a server builds from several operations, such as a transaction of etcd. */
  #compoundCalls = 0
  /** It only moves forward. */
  #phase: 'open' | 'draining' | 'closed' = 'open'
  readonly #onDrained: (() => void)[] = []

  constructor(deps: AdmissionDeps) {
    this.#deps = deps
  }

  get isClosed(): boolean {
    return this.#phase === 'closed'
  }

  /** Counts the call in the busy lanes that it will join, or else returns OVERLOADED. */
  tryAdmit(keys: CallKeys, kind: CallKind): CordilleraError | undefined {
    const { stats, limits, budget } = this.#deps
    const { operationsMax, operationBytesMax } = limits
    const { lost } = this
    const isWide = typeof keys !== 'string' && keys.length > 1
    const partsMax = PARTS_PER_CALL * operationsMax
    // Each of these is a fraction of its limit.
    const calls = stats.operationsWaiting / operationsMax
    const bytes = stats.operationBytesWaiting / operationBytesMax
    const parts = isWide ? (this.#parts + this.#expectedParts) / partsMax : 0
    const used = Math.max(calls, bytes, parts)
    const lacksMemory =
      this.#lostAtMs.size > 0 && budget !== undefined && budget.bytes >= MEMORY_FRACTION * budget.bytesMax
    if (used < SLOW_FRACTION && !lacksMemory) return undefined

    // A range can fill the room before it counts as lost. The others then get as much again.
    const liveCalls = calls - Math.min(1, lost.operations / operationsMax)
    const liveBytes = bytes - Math.min(1, lost.bytes / operationBytesMax)
    const liveParts = parts - Math.min(1, lost.operations / partsMax)
    const room = kind === 'renewal' ? RENEWAL_ROOM_FACTOR : 1
    if (Math.max(liveCalls, liveBytes, liveParts) >= room) return this.#refuse(undefined)

    // A refused renewal may end a lease, and a stale read rarely needs the leader.
    const hasLane = kind !== 'renewal' && kind !== 'stale'
    const isCrowded = hasLane ? used >= SILENT_FRACTION || lacksMemory : used >= 1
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
      } else if (lacksMemory || this.lost.scans >= SLOW_FRACTION * limits.operationsMax) {
        // Most scans stop long before the end of their span, so they may try until many are stuck.
        for (const route of this.#lostAtMs.keys())
          if (route.descriptor && spansOverlap(route.descriptor, item) && refuses(route)) return route.rangeId
      }
    }
    return undefined
  }

  /** Returns the range of a full lane, or counts the call in each of its lanes. */
  #joinLanes(keys: CallKeys, kind: QueuedKind, crowding: number): RangeId | undefined {
    const { routeOf, loadOf, distanceMs, clock, limits } = this.#deps
    const nowMs = clock.now()
    const joined: LaneLoad[] = []
    for (const item of typeof keys === 'string' ? [keys] : keys) {
      const key = firstKeyOf(item)
      const route = routeOf(key)
      const lane = loadOf(key, typeof item === 'string' || 'key' in item ? kind : 'bulk')
      if (!this.#busyLanes.has(lane) || joined.includes(lane)) continue
      if (lane.isFull(crowding, limits, distanceMs(route.rangeId), nowMs)) return route.rangeId
      joined.push(lane)
    }
    for (const lane of joined) lane.operations++
    return undefined
  }

  #refuse(rangeId: RangeId | undefined): CordilleraError {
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
    if (refusal === undefined) this.#addOperations(1)
    return refusal
  }

  /** Counts a part of a call, and returns the callback to use for it. Parts delay a drain too. */
  beginPart<Result>(done: Done<Result>): Done<Result> {
    this.#addOperations(1)
    return this.countAsPart(done)
  }

  /** Like {@link beginPart}, for an operation that {@link tryBegin} has counted. */
  countAsPart<Result>(done: Done<Result>): Done<Result> {
    this.#addParts(1)
    return (error, result) => {
      this.#addParts(-1)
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

  /** Counts a call that a server builds from several operations and parts, until it ends. */
  async during<Result>(call: Promise<Result>): Promise<Result> {
    this.#addCompoundCalls(1)
    try {
      return await call
    } finally {
      this.#addCompoundCalls(-1)
    }
  }

  onAnswered(operations: number): void {
    this.#addOperations(-operations)
    // A callback may close the router, which then also counts the rest of that callback's batch.
    assert(this.#operations >= 0 || this.isClosed, 'only counted operations are answered')
    if (this.#operations <= 0 && this.#onDrained.length > 0) for (const resolve of this.#onDrained.splice(0)) resolve()
  }

  drain(): Promise<void> {
    if (this.#phase === 'open') this.#phase = 'draining'
    if (this.#operations === 0) return Promise.resolve()
    return new Promise((resolve) => this.#onDrained.push(resolve))
  }

  close(): void {
    this.#phase = 'closed'
  }

  #addOperations(count: number): void {
    this.#operations += count
    this.#updateCallCount()
  }

  #addParts(count: number): void {
    this.#parts += count
    this.#updateCallCount()
  }

  #addCompoundCalls(count: number): void {
    this.#compoundCalls += count
    this.#updateCallCount()
  }

  /** A sum would count a compound call twice while it scans or commits. */
  #updateCallCount(): void {
    this.#deps.stats.operationsWaiting = Math.max(this.#compoundCalls, this.#operations - this.#parts)
  }

  // --- measuring ---

  onReply(batch: AnyBatch, answered: number): void {
    batch.route.leaderlessSinceMs = undefined
    if (answered > 0) batch.load.onAnswered(batch, answered, this.#deps.clock.now())
  }

  /** Takes the unfinished batches of all ranges and of all nodes' gets, each oldest first. */
  measure(batches: Iterable<AnyBatch>, gets: Iterable<Backlog>): void {
    const { lost } = this
    lost.operations = 0
    lost.bytes = 0
    lost.scans = 0
    const nowMs = this.#deps.clock.now()
    this.#busyLanes.clear()
    this.#refusals.clear()
    for (const [route, atMs] of this.#lostAtMs) if (nowMs - atMs >= QUEUE_MS) this.#lostAtMs.delete(route)
    for (const batch of gets) this.#addToLane(batch)
    for (const batch of batches) {
      const { route } = batch
      if (route.leader.settledNode === 0) route.leaderlessSinceMs ??= nowMs
      else route.leaderlessSinceMs = undefined
      if (this.#isLost(route)) this.#addToLost(batch, nowMs)
      else this.#addToLane(batch)
    }
    this.#deps.stats.operationsLeaderless = lost.operations
    for (const listener of this.onMeasured) listener()
  }

  #addToLost({ route, kind, live, bytes }: AnyBatch, nowMs: number): void {
    this.#lostAtMs.set(route, nowMs)
    this.lost.operations += live
    this.lost.bytes += bytes
    if (kind === 'scan') this.lost.scans++
  }

  #addToLane({ id, load, live, bytes, queuedAtMs }: Backlog): void {
    // A batch that others have overtaken, such as one that waits for a lock, delays nobody.
    if (id < load.newestAnsweredId) return
    if (!this.#busyLanes.has(load)) {
      this.#busyLanes.add(load)
      load.operations = 0
      load.bytes = 0
      load.oldestMs = queuedAtMs
    }
    load.operations += live
    load.bytes += bytes
  }

  #isLost({ leaderlessSinceMs }: BatchRoute): boolean {
    return leaderlessSinceMs !== undefined && this.#deps.clock.now() - leaderlessSinceMs >= LATE_MS
  }
}
