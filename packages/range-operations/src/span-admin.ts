import {
  type Cancellation,
  CordilleraError,
  isClientId,
  isDenial,
  type Key,
  mapLimited,
  type NodeId,
  retry,
  Semaphore,
  type Timer,
  type Version,
} from '@cordillera/base'
import { type KeySpan, type Span, SYSTEM_SPAN, spansOverlap } from '@cordillera/ranges'
import { defineRpc, schema } from '@cordillera/rpc'
import * as v from 'valibot'
import { awaitSafePoint, type SafePointDeps } from './await-safe-point.js'
import { endOfCompactionStep } from './compaction-step.js'
import type { ExpiredKeyDeleter } from './expired-key-deleter.js'
import type { NodeContext } from './node-context.js'

type MeasuredPart = readonly [start: Key, end: Key, bytes: number]

type SpanAdminClientDeps = Pick<NodeContext, 'rpc' | 'clock' | 'random' | 'nodes' | 'refreshSafePoint'>

const keySpan = v.pipe(
  v.object({ start: schema.bound, end: schema.bound }),
  v.check(({ start, end }) => start < end),
)

/** For each range that the node leads: its part of the span, and that part's estimated size. */
const MEASURE = defineRpc({
  name: 'bytes',
  request: keySpan,
  reply: v.array(v.tuple([v.string(), v.string(), schema.amount])),
  needs: (span) => ({ access: 'read', ...span }),
  timeoutMs: 5_000,
})

/** Replies like `MEASURE`, but only for the ranges that are done. The `watch` package handles it. */
export const RESET_HISTORY = defineRpc({
  name: 'reset-history',
  request: v.object({ span: keySpan, before: schema.count }),
  reply: MEASURE.reply,
  needs: ({ span }) => ({ access: 'write', ...span }),
})

/**
 * Compacts the first part of the span, and replies with the start of the rest, if any. A store
 * therefore stops compacting soon after the caller stops asking.
 */
const COMPACT = defineRpc({
  name: 'compact',
  request: v.object({ span: keySpan, isFirst: v.boolean() }),
  reply: v.nullable(v.string()),
  needs: ({ span }) => ({ access: 'write', ...span }),
  // Other compactions may be queued before this one.
  timeoutMs: 600_000,
})

/** Measuring a range takes a turn. One by one, thousands would take a busy node many seconds. */
export const MEASUREMENTS_MAX = 16

/** How long a node waits for the splits of one call, and for the new ranges to spread. */
export const PRESPLIT_WAIT_MS = 30_000
/** Even a busy cluster splits at this many keys within that time. */
const PRESPLIT_KEYS_MAX = 256
const splitKey = v.pipe(
  schema.key,
  // The system range must never split.
  v.check((key) => key >= SYSTEM_SPAN.end),
)

/** Starts a range at each key, and scatters these ranges. The `placement` package handles it. */
export const PRESPLIT = defineRpc({
  name: 'presplit',
  request: v.pipe(v.array(splitKey), v.maxLength(PRESPLIT_KEYS_MAX)),
  reply: schema.nothing,
  allowed: 'all-clients',
  timeoutMs: 2 * PRESPLIT_WAIT_MS,
})

/**
 * A user waits for these calls, so they poll often. It is no shorter because a poll may ask every
 * node.
 */
const PAUSE_MS = 50
/** An open snapshot or a lost quorum can hold the safe point back for much longer. */
const SAFE_POINT_WAIT_MS = 5_000

/** Operations on key spans across the cluster. Nodes and clients both use it. */
export class SpanAdminClient {
  readonly #deps: SpanAdminClientDeps

  constructor(deps: SpanAdminClientDeps) {
    this.#deps = deps
  }

  /**
   * Estimates the disk space of one copy of the span's newest flushed values. Rejects with
   * `UNAVAILABLE` unless all leaders reply by the deadline.
   */
  approximateBytes({ start, end }: KeySpan, deadlineMs: number): Promise<number> {
    return this.#callLeaders({ start, end }, deadlineMs, (node) => this.#deps.rpc.call(node, MEASURE, { start, end }))
  }

  /**
   * Ends the span's watches from before an issued version with `COMPACTED`. Needs a write grant.
   */
  async resetHistory(span: KeySpan, before: Version, deadlineMs: number): Promise<void> {
    await this.#callLeaders(span, deadlineMs, (node) => this.#deps.rpc.call(node, RESET_HISTORY, { span, before }))
  }

  /** Asks all nodes until their parts cover the span, and adds up the sizes. */
  #callLeaders(span: KeySpan, deadlineMs: number, callNode: (node: NodeId) => Promise<readonly MeasuredPart[]>) {
    const tryCall = (node: NodeId) => callNode(node).catch((error) => (isDenial(error) ? Promise.reject(error) : []))
    return retry(this.#deps, { pauseMs: PAUSE_MS, deadlineMs }, async () => {
      const measured = await Promise.all(Array.from(this.#deps.nodes(), tryCall))
      const bytes = sumOf(measured.flat(), span)
      if (bytes !== undefined) return bytes
      throw new CordilleraError('UNAVAILABLE', { detail: 'a range in the span has no reachable leader' })
    })
  }

  /**
   * Rejects with `DISK_FULL` or `UNAVAILABLE` if no store could compact the span. After an abort,
   * it begins no further step.
   */
  async compact(span: KeySpan, cancellation?: Cancellation): Promise<void> {
    const stopReporting = this.#keepReporting()
    const asked = Array.from(this.#deps.nodes(), (node) => this.#compactOn(node, span, cancellation))
    const failures = (await Promise.allSettled(asked)).flatMap((one) => (one.status === 'rejected' ? [one.reason] : []))
    stopReporting()
    if (failures.length < asked.length) return
    throw (
      failures.find(isDenial) ??
      failures.find(({ code }) => code === 'DISK_FULL') ??
      new CordilleraError('UNAVAILABLE', { detail: 'no node could compact its data', cause: failures[0] })
    )
  }

  /** The stores wait for the safe point, which this process would hold back until its next report. */
  #keepReporting(): () => void {
    const { clock, refreshSafePoint } = this.#deps
    const untilMs = clock.now() + SAFE_POINT_WAIT_MS
    let timer: Timer | undefined
    const report = (): void => {
      refreshSafePoint()
      if (clock.now() < untilMs) timer = clock.after(PAUSE_MS, report)
    }
    report()
    return () => timer?.cancel()
  }

  /** Compacts the first part of the span on a node. Returns the start of the rest, if any. */
  compactStep(node: NodeId, span: KeySpan, isFirst: boolean): Promise<Key | null> {
    return this.#deps.rpc.call(node, COMPACT, { span, isFirst })
  }

  /** Starts a range at each key, and waits for the ranges to spread. Rejects with `UNAVAILABLE`. */
  async presplit(keys: readonly Key[]): Promise<void> {
    const left = [...new Set(keys)].sort()
    while (left.length > 0) await this.#presplitOnAny(left.splice(0, PRESPLIT_KEYS_MAX))
  }

  async #presplitOnAny(keys: Key[]): Promise<void> {
    const { rpc, clock, nodes } = this.#deps
    const deadlineMs = clock.now() + PRESPLIT_WAIT_MS
    let cause: unknown
    return retry(this.#deps, { pauseMs: PAUSE_MS, deadlineMs }, async () => {
      for (const node of nodes()) {
        try {
          return await rpc.call(node, PRESPLIT, keys)
        } catch (error) {
          if (isDenial(error)) throw error
          cause = error
        }
        if (clock.now() >= deadlineMs) break
      }
      throw new CordilleraError('UNAVAILABLE', { detail: 'the ranges could not be split in time; try again', cause })
    })
  }

  async #compactOn(node: NodeId, { start, end }: KeySpan, cancellation: Cancellation | undefined): Promise<void> {
    for (let from = start; from < end && !cancellation?.isAborted;) {
      const next = await this.compactStep(node, { start: from, end }, from === start)
      from = typeof next === 'string' && next > from ? next : end
    }
  }
}

export interface SpanAdminHandlerDeps extends SafePointDeps, Pick<NodeContext, 'rpc' | 'replicas'> {
  readonly expired: Pick<ExpiredKeyDeleter, 'isDue' | 'deleteNow'>
}

/** Handles the RPCs of {@link SpanAdminClient} for this node's store. */
export class SpanAdminHandler {
  readonly #deps: SpanAdminHandlerDeps
  readonly #compactions = new Semaphore(1)

  constructor(deps: SpanAdminHandlerDeps) {
    this.#deps = deps
    deps.rpc.handle(MEASURE, (span, from) => this.#measure(authorize(span, from)))
    deps.rpc.handle(COMPACT, ({ span, isFirst }, from) => this.#compact(authorize(span, from), isFirst))
  }

  async #measure(span: KeySpan): Promise<MeasuredPart[]> {
    const parts = [...this.#deps.replicas.replicas()]
      .filter(({ isClosed, isReadyLeader, descriptor }) => !isClosed && isReadyLeader && spansOverlap(span, descriptor))
      .map(({ descriptor }) => within(span, descriptor))
    const sizes = await mapLimited(parts, MEASUREMENTS_MAX, (part) =>
      this.#deps.stateStore.sizes.approximateBytes(part),
    )
    return parts.map(({ start, end }, i) => [start, end, sizes[i]!])
  }

  /** Often the disk is nearly full, and data has just been deleted. */
  async #compact(span: KeySpan, isFirst: boolean): Promise<Key | null> {
    const { replicas, stateStore } = this.#deps
    if (isFirst) await this.#makeGarbage(span)
    this.#assertRoom()
    if (![...replicas.replicas()].some(({ descriptor }) => spansOverlap(span, descriptor))) return null
    const end = await endOfCompactionStep(span, (part) => stateStore.sizes.approximateBytes(part))
    await this.#compactions.run(() => stateStore.garbageCollector.compact({ start: span.start, end }))
    return end < span.end ? end : null
  }

  /** A replaced value stays on disk until the safe point has passed the write that replaced it. */
  async #makeGarbage(span: KeySpan): Promise<void> {
    const { clock, stateStore, expired } = this.#deps
    const deadlineMs = clock.now() + SAFE_POINT_WAIT_MS
    const passWrites = async () =>
      awaitSafePoint(this.#deps, span, await stateStore.garbageCollector.supersededThrough(span), deadlineMs)
    await passWrites()
    if (stateStore.expiries.expiringWrites === 0 && !expired.isDue) return
    this.#assertRoom()
    // Only flushed entries are in the index of expiries.
    await stateStore.flush()
    await expired.deleteNow(span)
    await passWrites()
  }

  #assertRoom(): void {
    const { replicas, stateStore } = this.#deps
    if (replicas.storeMonitor.canFlush && replicas.storeMonitor.freeBytes > stateStore.garbageCollector.compactionBytes)
      return
    throw new CordilleraError('DISK_FULL', { detail: 'a compaction could fill the disk; free some space first' })
  }
}

function authorize(span: KeySpan, from: NodeId): KeySpan {
  if (!isClientId(from) || span.start >= SYSTEM_SPAN.end) return span
  throw new CordilleraError('BAD_REQUEST', { detail: 'clients may not use the system range' })
}

/** Undefined if a part is missing. Parts can overlap during elections or splits, and count once. */
function sumOf(measured: readonly MeasuredPart[], { start, end }: KeySpan): number | undefined {
  let at = start
  let sum = 0
  for (const [from, to, bytes] of [...measured].sort(([a], [b]) => (a < b ? -1 : 1))) {
    if (from !== at) continue
    at = to
    sum += bytes
  }
  return at < end ? undefined : sum
}

function within(span: KeySpan, { start, end }: Span): KeySpan {
  return {
    start: start > span.start ? start : span.start,
    end: end !== null && end < span.end ? end : span.end,
  }
}
