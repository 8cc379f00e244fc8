import { type Key, keyAfter, type Version } from '@cordillera/base'
import { TIMESTAMPS_PER_MS } from '@cordillera/ranges'
import { EXPIRIES, expiryKey, readExpiryKey } from '../engine/engine-keys.js'
import { firstRows } from '../engine/read-rows.js'
import type { StateEngine } from '../engine/state-engine.js'

/**
 * Keys that expire within one slot share a list. It is short beside the second between two checks.
 */
const SLOT = 100 * TIMESTAMPS_PER_MS
/** Bounds the memory and time of one call when many keys expire together. */
const ROWS_AT_ONCE = 1_000

/**
 * Names each key once, soon after its TTL has ended. It walks along the expiry index, and keeps the
 * expiries of unflushed, recorded values in memory until a flush puts them into that index.
 */
export class RecentExpiryTracker {
  readonly #engine: StateEngine
  /** Keys by the end of the slot in which they expire. */
  #active = new Map<Version, Key[]>()
  #frozen = new Map<Version, Key[]>()
  #cursor: Key = EXPIRIES.start

  constructor(engine: StateEngine) {
    this.#engine = engine
  }

  /** When the first unflushed value is due, or Infinity. */
  get earliest(): Version {
    let earliest = Number.POSITIVE_INFINITY
    for (const slots of [this.#active, this.#frozen]) for (const end of slots.keys()) earliest = Math.min(earliest, end)
    return earliest
  }

  add(key: Key, expiresAt: Version): void {
    const end = Math.ceil(expiresAt / SLOT) * SLOT
    const keys = this.#active.get(end)
    if (keys === undefined) this.#active.set(end, [key])
    else keys.push(key)
  }

  freeze(): void {
    this.#frozen = this.#active
    this.#active = new Map()
  }

  onFlushed(): void {
    // The walk has passed the rows of values that had already expired when they were applied.
    for (const [end, keys] of this.#frozen) {
      if (expiryKey(end - SLOT, '') < this.#cursor) for (const key of keys) this.add(key, end)
    }
    this.#frozen.clear()
  }

  /** Returns some keys that were due at `at`, or none at the end. They may have new values. */
  async take(at: Version): Promise<Key[]> {
    const due: Key[][] = []
    for (const slots of [this.#active, this.#frozen]) {
      for (const [end, keys] of slots) {
        if (end > at) continue
        due.push(keys)
        slots.delete(end)
      }
    }
    const rows = await firstRows(this.#engine, { start: this.#cursor, end: expiryKey(at + 1, '') }, ROWS_AT_ONCE)
    if (rows.length > 0) this.#cursor = keyAfter(rows.at(-1)![0])
    return due.flat().concat(rows.map(([row]) => readExpiryKey(row).key))
  }
}
