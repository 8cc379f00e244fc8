import { type Clock, CordilleraError, type Key, type NodeId } from '@cordillera/base'
import { type Span, spansOverlap } from '@cordillera/ranges'
import type { Replicas } from '@cordillera/replicas'
import type { StateStore } from '@cordillera/storage'

/**
 * What spans of keys take on the disks of a cluster, and how they are compacted: nodes and clients alike ask every node that they
 * reach for its part.
 *
 * - `bytes`, `[start, end]` → of each range that the node leads, what of the span lies in it, and an estimate of what that takes;
 * - `compact`, `[start, end]` → compacts what of the span lies in the first range there, and says where the next one begins, or null:
 *   a store is never busy with it for longer than a range takes, and no longer than somebody asks.
 */
export const SPAN_METHODS = ['bytes', 'compact'] as const
export type SpanMethod = (typeof SPAN_METHODS)[number]

export interface KeySpan {
  /** Inclusive. */
  readonly start: Key
  /** Exclusive, and above the start. */
  readonly end: Key
}

type MeasuredPart = readonly [start: Key, end: Key, bytes: number]

export interface StoredSpansParts {
  readonly clock: Clock
  /** Those who may have something of it; who cannot be reached is left out. */
  nodes(): Iterable<NodeId>
  ask(node: NodeId, method: SpanMethod, span: readonly [Key, Key], timeoutMs: number): Promise<unknown>
}

const MEASURE_MS = 5_000
const PAUSE_MS = 50
/** One range after the other, and others may have asked before. */
const COMPACT_MS = 600_000

export class StoredSpans {
  readonly #parts: StoredSpansParts

  constructor(parts: StoredSpansParts) {
    this.#parts = parts
  }

  /**
   * What the span's newest values take on disk, in one copy, as the leaders' stores estimate it; what was not flushed does not show.
   * Rejects with `UNAVAILABLE` when the leaders of all of it did not answer by the deadline.
   */
  async approximateBytes({ start, end }: KeySpan, deadlineMs: number): Promise<number> {
    const { clock, nodes, ask } = this.#parts
    const measure = (node: NodeId): Promise<readonly MeasuredPart[]> =>
      ask(node, 'bytes', [start, end], MEASURE_MS).then(readMeasured, () => [])
    for (;;) {
      const measured = await Promise.all(Array.from(nodes(), measure))
      const bytes = sumOf(measured.flat(), { start, end })
      if (bytes !== undefined) return bytes
      if (clock.now() >= deadlineMs) {
        throw new CordilleraError('UNAVAILABLE', { detail: 'not every range of the span has a leader that answers' })
      }
      await new Promise<void>((resolve) => clock.after(PAUSE_MS, resolve))
    }
  }

  /** Has every store that can be reached compact what it has of the span. Rejects with `UNAVAILABLE` when none did. */
  async compact(span: KeySpan): Promise<void> {
    const asked = Array.from(this.#parts.nodes(), (node) => this.#compactOn(node, span))
    const failures = (await Promise.allSettled(asked)).flatMap((one) => (one.status === 'rejected' ? [one.reason] : []))
    if (failures.length < asked.length) return
    throw new CordilleraError('UNAVAILABLE', { detail: 'no node could compact its data', cause: failures[0] })
  }

  async #compactOn(node: NodeId, { start, end }: KeySpan): Promise<void> {
    for (let from = start; from < end; ) {
      const next = await this.#parts.ask(node, 'compact', [from, end], COMPACT_MS)
      from = typeof next === 'string' && next > from ? next : end
    }
  }
}

/** A node's answers about its own store. */
export class OwnSpans {
  readonly #replicas: Pick<Replicas, 'replicas'>
  readonly #state: Pick<StateStore, 'approximateBytes' | 'compact'>
  /** One at a time, whoever asks. */
  #compacting: Promise<unknown> = Promise.resolve()

  constructor(parts: {
    readonly replicas: Pick<Replicas, 'replicas'>
    readonly state: Pick<StateStore, 'approximateBytes' | 'compact'>
  }) {
    this.#replicas = parts.replicas
    this.#state = parts.state
  }

  /** Rejects with `BAD_REQUEST`, and as the state does. */
  async onAsked(method: SpanMethod, body: unknown): Promise<unknown> {
    const span = readSpan(body)
    return method === 'bytes' ? this.#measure(span) : this.#compact(span)
  }

  async #measure(span: KeySpan): Promise<MeasuredPart[]> {
    const measured: MeasuredPart[] = []
    for (const replica of [...this.#replicas.replicas()]) {
      if (replica.isClosed || !replica.isUsable || !spansOverlap(span, replica.descriptor)) continue
      const part = within(span, replica.descriptor)
      measured.push([part.start, part.end, await this.#state.approximateBytes(part)])
    }
    return measured
  }

  async #compact(span: KeySpan): Promise<Key | null> {
    const here = Array.from(this.#replicas.replicas(), ({ descriptor }) => descriptor)
      .filter((descriptor) => spansOverlap(span, descriptor))
      .map((descriptor) => within(span, descriptor))
      .sort(byStart)
    const [first, second] = here
    if (first === undefined) return null
    const compacted = this.#compacting.then(() => this.#state.compact(first))
    this.#compacting = compacted.catch(() => {})
    await compacted
    return second?.start ?? null
  }
}

/** Throws `BAD_REQUEST`. */
export function readSpan(body: unknown): KeySpan {
  const [start, end] = Array.isArray(body) ? (body as unknown[]) : []
  if (typeof start === 'string' && typeof end === 'string' && start < end) return { start, end }
  throw new CordilleraError('BAD_REQUEST', { detail: 'a span has a start, and an end above it' })
}

function readMeasured(answer: unknown): MeasuredPart[] {
  const isPart = (part: unknown): part is MeasuredPart =>
    Array.isArray(part) && typeof part[0] === 'string' && typeof part[1] === 'string' && part[2] >= 0
  return Array.isArray(answer) ? answer.filter(isPart) : []
}

/** Undefined: a part is missing. While a range changes its leader, or its borders, parts may be there twice: they count once. */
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

function byStart(a: KeySpan, b: KeySpan): number {
  return a.start < b.start ? -1 : 1
}
