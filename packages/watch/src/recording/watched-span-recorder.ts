import type { Version } from '@cordillera/base'
import {
  clipSpans,
  ETCD_SPAN,
  joinSpans,
  type KeySpan,
  LOCKS_SPAN,
  NO_SESSION,
  spansOverlap,
  subtractSpans,
  WriteBlockBuilder,
} from '@cordillera/ranges'
import type { Replica } from '@cordillera/replicas'
import { CALLER_EXPIRY_MS } from '../messages/watch-rpcs.js'
import type { WatchContext } from '../watch-context.js'

/**
 * Beyond this many spans, a range records all its keys. The spans are replicated state, and every
 * write is checked against them.
 */
const SPANS_MAX = 16
/**
 * Each clip can add a span to the range's replicated state. From here on, resets are less exact
 * instead.
 */
const CLIPPED_SPANS_MAX = 128
/**
 * Each new watch goes through this list. Further spans are joined, which at worst records too many
 * keys.
 */
const WATCHED_SPANS_MAX = 1_024
/** Each step wakes its range, so a wide watch starts on a few ranges at a time. */
const STEPS_MAX = 256

/** Makes the ranges that this node leads record the watched spans, and no others. */
export class WatchedSpanRecorder {
  readonly #context: WatchContext
  readonly #steps = new Map<Replica, Promise<void>>()
  /** Covers all spans that any node has watched in this period. */
  #watched: readonly KeySpan[] = []
  #periodBeganMs: number

  constructor(context: WatchContext) {
    this.#context = context
    this.#periodBeganMs = context.clock.now()
  }

  onWatched(spans: readonly KeySpan[]): void {
    const fresh = subtractSpans(withAllLocks(spans), this.#watched)
    if (fresh.length > 0) this.#watched = joinSpans([...this.#watched, ...fresh], WATCHED_SPANS_MAX)
  }

  /**
   * Tries to record a span list from {@link withAllLocks}. Returns undefined if there is nothing to
   * wait for. It runs for each range, so it must not go through the whole list.
   */
  record(leader: Replica, spans: readonly KeySpan[]): Promise<void> | undefined {
    if (this.#steps.has(leader)) return this.#steps.get(leader)
    const recorded = leader.state.metadata.recording?.spans ?? []
    const added = subtractSpans(clipSpans(spans, leader.descriptor), recorded)
    if (added.length === 0 || this.#steps.size >= STEPS_MAX) return undefined
    if (recorded.length + added.length <= SPANS_MAX) return this.#propose(leader, added, [])
    return this.#propose(leader, clipSpans([ALL_KEYSPACES], leader.descriptor), [])
  }

  /**
   * Records a span as if it had just begun. True once the range has no history from `before`. It
   * may reset more than the span, but nothing outside of `granted`.
   */
  tryReset(leader: Replica, span: KeySpan, before: Version, granted = ALL_KEYSPACES): boolean {
    const recorded = leader.state.metadata.recording?.spans ?? []
    const old = recorded.filter((one) => one.since < before && spansOverlap(one, span))
    if (old.length === 0) return true
    // Clipping spares the watches of other keys, but leaves more spans each time.
    const reset = clipSpans(old, recorded.length < CLIPPED_SPANS_MAX ? span : granted)
    if (!this.#steps.has(leader) && this.#steps.size < STEPS_MAX) void this.#propose(leader, reset, reset)
    return false
  }

  /** At the end of each period, drops the spans that nobody has watched during it. */
  onSecond(): void {
    const { clock, stateStore, replicas } = this.#context
    if (clock.now() - this.#periodBeganMs < Math.max(stateStore.changes.limits.watchHistoryMs, CALLER_EXPIRY_MS)) return
    for (const replica of replicas.replicas()) {
      const { recording } = replica.state.metadata
      if (recording === undefined || !replica.isReadyLeader || this.#steps.has(replica)) continue
      const watched = clipSpans(this.#watched, replica.descriptor)
      // An etcd client may start its first watch at an old revision.
      const dropped = subtractSpans(subtractSpans(recording.spans, watched), [ETCD_SPAN])
      if (dropped.length === 0 || watched.length > SPANS_MAX) continue
      if (this.#steps.size >= STEPS_MAX) return
      void this.#propose(replica, [], dropped)
    }
    this.#watched = []
    this.#periodBeganMs = clock.now()
  }

  async #propose(leader: Replica, added: readonly KeySpan[], dropped: readonly KeySpan[]): Promise<void> {
    const { rangeId, epoch, start } = leader.descriptor
    const builder = new WriteBlockBuilder(epoch.version, NO_SESSION, 128, leader.shared.protocol.current)
    const block = builder.transact(0, start, { step: 'record', added, dropped }).take()
    const step = new Promise<void>((resolve) => {
      this.#context.replicas.execute({ kind: 'write', rangeId, count: 1, block }, () => resolve())
    })
    this.#steps.set(leader, step)
    await step
    this.#steps.delete(leader)
  }
}

/** Locks come and go. As spans of their own, they would soon make a range record all its keys. */
export function withAllLocks(spans: readonly KeySpan[]): readonly KeySpan[] {
  const hasLocks = spans.some(({ start, end }) => start < LOCKS_SPAN.end && LOCKS_SPAN.start < end)
  return hasLocks ? joinSpans([...spans, LOCKS_SPAN]) : spans
}

/** The names of keyspaces are ASCII. */
const ALL_KEYSPACES: KeySpan = { start: '\x01', end: '\xff' }
