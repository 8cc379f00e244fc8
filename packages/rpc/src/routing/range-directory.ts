import { type Clock, type Key, type NodeId, type Random, type RangeId, SILENT_LEADER_MS } from '@cordillera/base'
import type { Descriptor } from '@cordillera/ranges'
import type { RangeReply, RangeRequest } from '../range-request.js'
import { LeaderTracker, type LeaderTrackerDeps } from './leader-tracker.js'
import { RangeDescriptorCache } from './range-descriptor-cache.js'

/**
 * By default, the wait grows to 4 s. Another doubling would exceed HTTP's default timeout of 5 s.
 */
const DOUBLINGS_MAX = 2

/** Sends requests to replicas, in this process or over the links. */
export interface RangeSender {
  readonly self: NodeId
  /**
   * Sends `request` at most once. The caller must not change it until the reply.
   *
   * Returns false if the request was certainly not sent. Otherwise `onReply` runs exactly once,
   * possibly before this returns. It gets undefined if the connection was lost, in which case the
   * request may or may not have arrived.
   */
  send(node: NodeId, request: RangeRequest, onReply: (reply: RangeReply | undefined) => void): boolean
  isUp(node: NodeId): boolean
  /** The network's round trip to the node, or 0 if it is unknown. */
  roundTripMs?(node: NodeId): number
  /** See `PeerLinks.isBackedUp`. */
  isBackedUp?(node: NodeId): boolean
}

/**
 * The time between two of the extra requests that a distant node gets. A node counts as distant if
 * its round trip is at least this long. Links within a data centre stay well below it.
 */
export const REQUEST_GAP_MS = 5
/** A forwarded write takes this many round trips. */
const ROUND_TRIPS_MAX = 3
/**
 * The most extra requests in flight to one range. That is enough to send one after every gap up to
 * a round trip of about 200 ms, as between continents.
 */
const EXTRA_REQUESTS_MAX = 128

export interface RangeDirectoryDeps {
  readonly rangeSender: RangeSender
  readonly clock: Clock
  readonly random: Random
  /** Replaces {@link SILENT_LEADER_MS}. */
  readonly silentMs?: number | undefined
  /** No known range holds the key. Called repeatedly until `learn` supplies one. */
  readonly onMissing: (key: Key) => void
  /** The range has moved, or its nodes are unreachable. Called repeatedly, like `onMissing`. */
  readonly onLost: (rangeId: RangeId) => void
}

export interface RangeListener {
  /** Called when the cache changes, with the ranges whose descriptors were replaced or removed. */
  onLearned(outdated: readonly RangeId[]): void
  /** Requests that were waiting for the range's leader may be sent now. */
  onLeaderReady(rangeId: RangeId): void
}

/**
 * This process's view of where ranges are and which nodes lead them. The router and the timestamp
 * client share one directory, so each benefits from what the other finds out.
 */
export class RangeDirectory {
  /** For lookups only. Add descriptors with {@link learn}. */
  readonly cache = new RangeDescriptorCache()
  readonly rangeSender: RangeSender
  readonly #silentMs: number
  readonly onMissing: (key: Key) => void
  readonly onLost: (rangeId: RangeId) => void
  readonly #trackerDeps: LeaderTrackerDeps
  readonly #trackers = new Map<RangeId, LeaderTracker>()
  readonly #listeners: RangeListener[] = []

  constructor({ rangeSender, clock, random, onMissing, onLost, silentMs = SILENT_LEADER_MS }: RangeDirectoryDeps) {
    this.#silentMs = silentMs
    this.rangeSender = rangeSender
    this.onMissing = onMissing
    this.onLost = onLost
    const { self } = rangeSender
    this.#trackerDeps = { self, clock, random, isUp: (node) => node === self || rangeSender.isUp(node) }
  }

  /**
   * How long a request waits for its reply before its sender doubts the leader. The wait doubles with
   * each of its earlier `silences`. Otherwise every reply could come too late to count.
   */
  silentMs(silences: number): number {
    return this.#silentMs * 2 ** Math.min(silences, DOUBLINGS_MAX)
  }

  subscribe(listener: RangeListener): void {
    this.#listeners.push(listener)
  }

  /** A range keeps the same tracker for as long as it stays in the cache. */
  tracker(rangeId: RangeId): LeaderTracker {
    let tracker = this.#trackers.get(rangeId)
    if (tracker === undefined) {
      tracker = new LeaderTracker(this.#trackerDeps, () => {
        for (const listener of this.#listeners) listener.onLeaderReady(rangeId)
      })
      this.#trackers.set(rangeId, tracker)
    }
    return tracker
  }

  /** The node that last answered as the range's leader, or 0. */
  leaderOf(rangeId: RangeId): NodeId {
    return this.#trackers.get(rangeId)?.settledNode ?? 0
  }

  /**
   * How many more requests than usual may be in flight to the range, if they leave
   * {@link REQUEST_GAP_MS} apart. 0 unless its leader or its quorum is distant. Otherwise an
   * operation would wait for the round trips of earlier ones, on top of its own.
   */
  extraRequests(rangeId: RangeId): number {
    const replicas = this.cache.get(rangeId)?.replicas
    if (replicas === undefined) return 0
    const leader = this.leaderOf(rangeId)
    let farthestMs = 0
    let near = 0
    let isLeaderNear = false
    for (const { nodeId } of replicas) {
      const roundTripMs = this.rangeSender.roundTripMs?.(nodeId) ?? 0
      farthestMs = Math.max(farthestMs, roundTripMs)
      if (roundTripMs >= REQUEST_GAP_MS) continue
      near++
      if (nodeId === leader) isLeaderNear = true
    }
    if (leader === 0 || (isLeaderNear && 2 * near > replicas.length)) return 0
    return Math.min(Math.floor((ROUND_TRIPS_MAX * farthestMs) / REQUEST_GAP_MS), EXTRA_REQUESTS_MAX)
  }

  /** Adds descriptors. Each replaces the older ones that it overlaps. */
  learn(descriptors: Iterable<Descriptor>): void {
    const learned = [...descriptors]
    // After a split, both halves are probably led by the leader of the original range.
    const formerLeaders = learned.map(({ start }) => this.leaderOf(this.cache.find(start)?.rangeId ?? 0))
    const outdated: RangeId[] = []
    let hasChanged = false
    for (const [i, descriptor] of learned.entries()) {
      const replaced = this.cache.tryLearn(descriptor)
      if (replaced === undefined) continue
      hasChanged = true
      for (const { rangeId } of replaced) outdated.push(rangeId)
      const leader = formerLeaders[i]!
      if (descriptor.replicas.some(({ nodeId }) => nodeId === leader)) this.tracker(descriptor.rangeId).guess(leader)
    }
    for (const rangeId of outdated) {
      if (this.cache.get(rangeId) !== undefined) continue
      this.#trackers.get(rangeId)?.close()
      this.#trackers.delete(rangeId)
    }
    if (hasChanged) for (const listener of this.#listeners) listener.onLearned(outdated)
  }

  /** Takes a hint from a source that should know the leader. */
  learnLeader(rangeId: RangeId, node: NodeId): void {
    if (node !== 0 && this.cache.get(rangeId) !== undefined) this.tracker(rangeId).onLearned(node)
  }

  /** Cancels all backoff timers. */
  close(): void {
    for (const tracker of this.#trackers.values()) tracker.close()
  }
}
