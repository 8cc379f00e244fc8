import type { Key } from '@cordillera/base'
import type { Mutation } from '@cordillera/ranges'

/** Bounds the counters that one write waits for. Nearly a hundred short keys fit, or two long ones. */
const BYTES_PER_WRITER_MAX = 10 << 10
/** An estimate of an entry's memory, so that short keys count too. */
const KEY_OVERHEAD_BYTES = 100

/** The counters that a blocked write waits for. Tells for each key whether the write may share it. */
export type WantedCounters = ReadonlyMap<Key, boolean>

export function withCounters(
  known: WantedCounters | undefined,
  mutations: readonly Mutation[],
  mayShare: (mutation: Mutation) => boolean,
): WantedCounters | undefined {
  if (mutations.length === 0) return known
  const counters = new Map(known)
  let bytes = counters.keys().reduce((sum, key) => sum + KEY_OVERHEAD_BYTES + key.length, 0)
  for (const mutation of mutations) {
    if (!counters.has(mutation.key)) bytes += KEY_OVERHEAD_BYTES + mutation.key.length
    if (bytes > BYTES_PER_WRITER_MAX) break
    counters.set(mutation.key, mayShare(mutation))
  }
  return counters
}

/** The queue of each counter at one moment. A write waits for each earlier one, unless both can share. */
export class CounterQueues {
  /** The first position of any write, and of one that needs the key alone. */
  readonly #firsts = new Map<Key, { any: number; alone: number }>()

  constructor(writers: Iterable<{ readonly position: number; readonly counters?: WantedCounters | undefined }>) {
    for (const { position, counters = [] } of writers) {
      for (const [key, mayShare] of counters) {
        const first = this.#firsts.getOrInsert(key, { any: position, alone: Number.POSITIVE_INFINITY })
        first.any = Math.min(first.any, position)
        if (!mayShare) first.alone = Math.min(first.alone, position)
      }
    }
  }

  has(key: Key): boolean {
    return this.#firsts.has(key)
  }

  isBehind(key: Key, mayShare: boolean, position: number): boolean {
    const first = this.#firsts.get(key)
    return first !== undefined && (mayShare ? first.alone : first.any) < position
  }
}
