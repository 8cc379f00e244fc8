import { type Key, prefixEnd, type Version } from '@cordillera/base'
import {
  ALWAYS_RECORDED_SPANS,
  byStart,
  clipSpans,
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

/** A range records this many spans exactly. Beyond that, {@link widen} joins the nearest ones. */
const EXACT_SPANS_MAX = 32
/**
 * Beyond this many spans, a range records all its keys, and resets are less exact. The spans are
 * replicated state, and neighbours stay separate because each has its own `since`.
 */
const SPANS_MAX = 512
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
    const wanted = recorded.length < SPANS_MAX ? widen(added, recorded) : [ALL_KEYSPACES]
    return this.#propose(leader, clipSpans(wanted, leader.descriptor), [])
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
    const reset = clipSpans(old, recorded.length < SPANS_MAX ? span : granted)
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
      const watched = widen(clipSpans(this.#watched, replica.descriptor), [])
      const dropped = subtractSpans(subtractSpans(recording.spans, watched), ALWAYS_RECORDED_SPANS)
      if (dropped.length === 0) continue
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

/**
 * Returns a list that covers the `added` spans. If there are too many spans with the `recorded`
 * ones, it also covers the prefix that an added span shares with a near neighbour. The longer that
 * prefix, the nearer they are. So a crowd of watches on an index records only that index, and
 * later watches there need no further span.
 */
function widen(added: readonly KeySpan[], recorded: readonly KeySpan[]): readonly KeySpan[] {
  if (recorded.length + added.length <= EXACT_SPANS_MAX) return added
  const all = [...recorded, ...added].sort(byStart)
  const shared = all.slice(1).map(({ start }, i) => commonPrefix(all[i]!.start, start))
  const nearLength = shared.map(({ length }) => length).sort((a, b) => a - b)[EXACT_SPANS_MAX - 1]!
  const fresh = new Set(added)
  const prefixes = shared.filter(
    ({ length }, i) => length >= nearLength && (fresh.has(all[i]!) || fresh.has(all[i + 1]!)),
  )
  const covered = prefixes.map((start) => (start === '' ? ALL_KEYSPACES : { start, end: prefixEnd(start)! }))
  return joinSpans([...added, ...covered])
}

function commonPrefix(a: Key, b: Key): Key {
  let length = 0
  while (length < a.length && a[length] === b[length]) length++
  return a.slice(0, length)
}

/** Locks come and go. As spans of their own, each would cost a step and lengthen the list. */
export function withAllLocks(spans: readonly KeySpan[]): readonly KeySpan[] {
  const hasLocks = spans.some(({ start, end }) => start < LOCKS_SPAN.end && LOCKS_SPAN.start < end)
  return hasLocks ? joinSpans([...spans, LOCKS_SPAN]) : spans
}

/** The names of keyspaces are ASCII. */
const ALL_KEYSPACES: KeySpan = { start: '\x01', end: '\xff' }
