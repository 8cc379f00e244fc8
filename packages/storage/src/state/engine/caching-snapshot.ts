import type { Key } from '@cordillera/base'
import type { EngineSnapshot } from './state-engine.js'

/** The memory of a cached row besides its key and value. */
const ROW_OVERHEAD_BYTES = 320

/**
 * One engine snapshot for all slow reads between two batches, with a cache of its rows. A snapshot
 * never changes, so the cache needs no invalidation.
 */
export class CachingSnapshot {
  readonly #snapshot: EngineSnapshot
  readonly #cacheBytesMax: number
  /** Includes the creator, until it calls {@link retire}. */
  #users = 1
  /** Two generations approximate LRU. Null stands for a missing row. */
  #young = new Map<Key, Uint8Array | null>()
  #old = new Map<Key, Uint8Array | null>()
  #youngBytes = 0
  #isRetired = false

  constructor(snapshot: EngineSnapshot, cacheBytesMax: number) {
    this.#snapshot = snapshot
    this.#cacheBytesMax = cacheBytesMax
  }

  read(key: Key): Uint8Array | undefined | Promise<Uint8Array | undefined> {
    let row = this.#young.get(key)
    if (row === undefined) {
      row = this.#old.get(key)
      if (row === undefined) return this.#fetch(key)
      this.#cache(key, row)
    }
    return row ?? undefined
  }

  /** Keeps the snapshot open until the result is closed. Bypasses the cache. */
  borrow(): EngineSnapshot {
    this.#users++
    let isOpen = true
    const close = async (): Promise<void> => {
      if (isOpen) this.#release()
      isOpen = false
    }
    return { getMany: (keys) => this.#snapshot.getMany(keys), iterate: (span) => this.#snapshot.iterate(span), close }
  }

  /** Frees the cache now, and the snapshot after its last user. */
  retire(): void {
    this.#isRetired = true
    this.#young.clear()
    this.#old.clear()
    this.#release()
  }

  async #fetch(key: Key): Promise<Uint8Array | undefined> {
    this.#users++
    try {
      const [row] = await this.#snapshot.getMany([key])
      if (!this.#isRetired) this.#cache(key, row ?? null)
      return row
    } finally {
      this.#release()
    }
  }

  #cache(key: Key, row: Uint8Array | null): void {
    const bytes = ROW_OVERHEAD_BYTES + key.length + (row?.length ?? 0)
    if (bytes > this.#cacheBytesMax / 8) return
    if (this.#youngBytes + bytes > this.#cacheBytesMax / 2) {
      this.#old = this.#young
      this.#young = new Map()
      this.#youngBytes = 0
    }
    this.#young.set(key, row)
    this.#youngBytes += bytes
  }

  #release(): void {
    // If this fails, closing the engine frees the snapshot.
    if (--this.#users === 0) this.#snapshot.close().catch(() => {})
  }
}
