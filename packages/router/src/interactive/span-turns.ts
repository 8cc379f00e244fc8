import type { Key } from '@cordillera/base'
import { type Span, spanContains } from '@cordillera/ranges'
import { SortedMap } from './sorted-map.js'

/** Names the lock that transactions take for a span. An older turn has a lower number. */
export type Turn = number

/** A span that a serializable transaction has both scanned and written into. */
export interface SpanWrite {
  readonly span: Span
  /** The written keys that lie in the span. */
  readonly keys: readonly Key[]
  /** Slow functions take turns only with each other, so that one cannot hold up many quick ones. */
  readonly pace: 'quick' | 'slow'
}

export type AttemptState = 'committing' | 'lost'

interface Written extends Pick<SpanWrite, 'keys' | 'pace'> {
  /** The spans that the turn serves, which are usually those of its last holder. */
  readonly spans: readonly Span[]
}

/**
 * A search looks at this many remembered keys, and a turn keeps this many when it gets more. So a
 * wide span or a large transaction stays cheap.
 */
const KEYS_MAX = 64

/**
 * Decides which transactions take turns. Each turn remembers the keys that were last written under
 * it, and a transaction joins the oldest turn that remembers a key in its span, or else starts a
 * new one. `ranges/decisions/0003-transactions.md` explains why.
 */
export class SpanTurns {
  readonly #written = new Map<Turn, Written>()
  /** The inverse of `#written`. */
  readonly #byKey = { quick: new SortedMap<readonly Turn[]>(), slow: new SortedMap<readonly Turn[]>() }
  #newest: Turn = 0

  /** A transaction that already has a turn for the span changes only to an older one. */
  choose({ span, pace }: SpanWrite, held: Turn | undefined): Turn {
    let oldest = held ?? ++this.#newest
    let looks = 0
    for (const { value: turns } of this.#byKey[pace].within(span)) {
      oldest = Math.min(oldest, ...turns)
      if (++looks === KEYS_MAX) break
    }
    return oldest
  }

  /**
   * The keys of a commit replace the remembered ones. Those of an attempt that has lost may be out
   * of date, so they are only added. `writes` is not empty.
   */
  remember(turn: Turn, writes: readonly SpanWrite[], attempt: AttemptState): void {
    const earlier = this.#written.get(turn)
    const kept = attempt === 'lost' ? (earlier?.keys.slice(0, KEYS_MAX) ?? []) : []
    const parts = writes.map((write) => partToRemember(write, earlier?.spans ?? []))
    this.forget(turn)
    const keys = [...new Set([...kept, ...parts.flatMap((part) => part.keys)])]
    const written = { keys, spans: [...new Set(parts.flatMap((part) => part.spans))], pace: writes[0]!.pace }
    this.#written.set(turn, written)
    this.#index(written, (turns) => [...turns, turn])
  }

  /** Call it when nobody holds or awaits the turn any longer. */
  forget(turn: Turn): void {
    const written = this.#written.get(turn)
    if (written === undefined) return
    this.#written.delete(turn)
    this.#index(written, (turns) => turns.filter((other) => other !== turn))
  }

  #index({ keys, pace }: Written, change: (turns: readonly Turn[]) => readonly Turn[]): void {
    for (const key of keys) {
      const found = this.#byKey[pace].floor(key)
      const turns = change(found?.key === key ? found.value : [])
      this.#byKey[pace] = this.#byKey[pace].with(key, turns.length > 0 ? turns : undefined)
    }
  }
}

/**
 * If a write lies only partly in the spans that a turn serves, the turn keeps those spans and that
 * part. The other keys would draw the transactions of unrelated spans into its queue.
 */
function partToRemember({ span, keys }: SpanWrite, served: readonly Span[]): Omit<Written, 'pace'> {
  const inside = keys.filter((key) => served.some((own) => spanContains(own, key)))
  return inside.length > 0 && inside.length < keys.length ? { keys: inside, spans: served } : { keys, spans: [span] }
}
