import { Buffer } from 'node:buffer'
import { assert, countWhile, NO_BYTES, type NodeId, type RangeId, type Version } from '@cordillera/base'
import {
  byStart,
  byVersionAndKey,
  type Change,
  changeBytes,
  clipSpans,
  type KeySpan,
  type SpanSince,
  spanAt,
  subtractSpans,
  withValue,
} from '@cordillera/ranges'
import type { HeldBy, Router } from '@cordillera/router'
import { bytesOf, type ChangePage, itemsOf } from '../messages/change-page.js'
import type { AnswerPart, QueryAnswer } from '../messages/watch-rpcs.js'
import type { IdleSpan } from './idle-span-index.js'

/**
 * How long to wait for an absent replica that may have changes which the others lack. That lets its
 * node restart, before watches are told that the history is gone.
 */
const MISSING_MS_MAX = 20_000

/** A span whose changes are known up to `since`. */
export interface FrontierSubspan extends SpanSince {
  /** 0 if it is unknown, or if the subspan covers several idle ranges. */
  readonly rangeId: RangeId
  /** The node to ask next, or 0 for all nodes. */
  leader: NodeId
  readonly isLocked: boolean
  /** The nodes that lack the next changes, and when the first one said so. */
  readonly missing: { readonly nodes: readonly NodeId[]; readonly atMs: number } | undefined
}

/**
 * Puts answers together into one order of changes. It tracks how far each subspan of the watched
 * spans is known, and releases changes up to the lowest of these versions.
 *
 * Answers may come late, twice, and from any replica. A change counts only when an answer moves its
 * key's subspan past its version, which happens exactly once.
 *
 * This is the span frontier of CockroachDB's changefeeds, and its lowest version is the resolved
 * timestamp. Ours also holds changes back until then, so that they leave in version order.
 */
export class SpanFrontier {
  readonly spans: readonly KeySpan[]
  /** No replica has the next changes of some subspan. */
  isCompacted = false
  /** The reason is that a range began to record after the position. */
  hasNewRecording = false
  /** Sorted, disjoint, and together exactly the watched spans. A key's `since` never falls. */
  #subspans: readonly FrontierSubspan[]
  /**
   * All changes up to here have been released. Invariant: `#position <= since` of every subspan.
   */
  #position: Version
  /** The changes above the position, sorted. */
  readonly #pending: Change[] = []
  /** The sum of `changeBytes` over `#pending`. */
  #pendingBytes = 0

  constructor(spans: readonly KeySpan[], since: Version) {
    this.#position = since
    this.spans = spans
    this.#subspans = spans.map((span) => plainSubspan(span, since))
  }

  /** The number of ranges that have answered. One range may hold many subspans. */
  get rangeCount(): number {
    return new Set(this.#subspans.map(({ rangeId }) => rangeId).filter((rangeId) => rangeId !== 0)).size
  }

  get isInOneRange(): boolean {
    return this.#subspans.every(({ rangeId }) => rangeId !== 0 && rangeId === this.#subspans[0]!.rangeId)
  }

  heldBy(router: Router): HeldBy {
    const last = this.#subspans.find(({ since }) => since === this.#position)
    const rangeId = last && (last.rangeId || router.descriptorAt(last.start)?.rangeId)
    return { rangeId: rangeId ?? 0, reason: last?.isLocked ? 'transaction' : 'unavailable' }
  }

  /** The subspans to ask about. With more than `bytesMax` waiting, only those that hold it back. */
  behind(target: Version, bytesMax: number): FrontierSubspan[] {
    const needed = this.#pendingBytes > bytesMax ? this.#pending[0]!.version : target
    return this.#subspans.filter(({ since }) => since < needed)
  }

  add(node: NodeId, { parts, changes }: QueryAnswer, nowMs: number): void {
    if (parts.length === 0) return
    const before = this.#subspans
    const answered = parts.flatMap((part) =>
      clipSpans(before, part).map((subspan) => this.#next(subspan, part, node, nowMs)),
    )
    this.#subspans = coalesce([...subtractSpans(before, parts), ...answered].sort(byStart))
    for (const change of changes) {
      const { key, version } = change
      if (version <= spanAt(before, key)!.since || version > spanAt(this.#subspans, key)!.since) continue
      this.#pending.push(change)
      this.#pendingBytes += changeBytes(change)
    }
    if (changes.length > 0) this.#pending.sort(byVersionAndKey)
  }

  /** Takes a span list that is idle up to `through`. A subspan that lacks a change stays behind. */
  passIdle(spans: readonly IdleSpan[], through: Version): void {
    const passed = spans.flatMap((idle) =>
      clipSpans(this.#subspans, idle).map((subspan) => {
        if (idle.since <= subspan.since) return plainSubspan(subspan, Math.max(subspan.since, through))
        // The leader may have changed since the idle-range poll, so it gets only the first query.
        return subspan.rangeId === 0 ? { ...subspan, rangeId: idle.rangeId, leader: idle.leader } : subspan
      }),
    )
    this.#subspans = coalesce([...subtractSpans(this.#subspans, spans), ...passed].sort(byStart))
  }

  /** The version up to which all subspans are known, but at most `target`. */
  reached(target: Version): Version {
    return this.#subspans.reduce((lowest, { since }) => Math.min(lowest, since), target)
  }

  tryTake(target: Version): ChangePage | undefined {
    const through = this.reached(target)
    if (through <= this.#position) return undefined
    assert((this.#pending[0]?.version ?? through) > this.#position, 'no change arrives after its version was released')
    this.#position = through
    const count = countWhile(this.#pending, ({ version }) => version <= through)
    const changes = this.#pending.splice(0, count)
    this.#pendingBytes -= bytesOf(changes)
    assert(this.#pending.length > 0 || this.#pendingBytes === 0, 'the pending bytes match the pending changes')
    return { items: itemsOf(copyValues(changes)), through }
  }

  #next(subspan: FrontierSubspan, part: AnswerPart, node: NodeId, nowMs: number): FrontierSubspan {
    const { start, end, since } = subspan
    const { rangeId, status } = part
    const isLocked = status === 'locked'
    if (part.since <= since && part.through > since)
      return { ...plainSubspan(subspan, part.through), rangeId, leader: part.isLeader ? node : 0, isLocked }
    if (part.since !== since) return subspan
    let { missing } = subspan
    if (status === 'unrecorded') {
      this.isCompacted = true
      this.hasNewRecording = true
    }
    if (status === 'missing') {
      missing = { nodes: [...new Set(missing?.nodes).add(node)], atMs: missing?.atMs ?? nowMs }
      if (missing.nodes.length >= part.replicas || nowMs - missing.atMs >= MISSING_MS_MAX) this.isCompacted = true
    }
    return { start, end, since, rangeId, leader: 0, isLocked, missing }
  }
}

function plainSubspan({ start, end }: KeySpan, since: Version): FrontierSubspan {
  return { start, end, since, rangeId: 0, leader: 0, isLocked: false, missing: undefined }
}

/** Joins the subspans of one range again, for example after a merge. */
function coalesce(subspans: readonly FrontierSubspan[]): FrontierSubspan[] {
  const joined: FrontierSubspan[] = []
  for (const subspan of subspans) {
    const last = joined.at(-1)
    const isAlike =
      last?.end === subspan.start &&
      last.rangeId === subspan.rangeId &&
      last.since === subspan.since &&
      last.missing === subspan.missing
    if (isAlike) joined[joined.length - 1] = { ...last, end: subspan.end, isLocked: last.isLocked || subspan.isLocked }
    else joined.push(subspan)
  }
  return joined
}

/** Items are kept for a while, and must not keep whole blocks and replies in memory. */
function copyValues(changes: readonly Change[]): readonly Change[] {
  const length = changes.reduce((sum, { value }) => sum + value.length, 0)
  // Even an empty view keeps its buffer alive.
  if (length === 0) return changes.map((change) => withValue(change, NO_BYTES))
  const buffer = Buffer.allocUnsafeSlow(length)
  let end = 0
  return changes.map((change) => {
    buffer.set(change.value, end)
    end += change.value.length
    return withValue(change, buffer.subarray(end - change.value.length, end))
  })
}
