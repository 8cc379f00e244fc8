import type { Key } from '@cordillera/base'

/** The limits of one generation of keys. The counter keeps two generations. */
const KEYS_MAX = 100_000
const BYTES_MAX = 8 << 20

/** Counts keys that occur again. It forgets old keys, so the count is a lower bound. */
export class RepeatCounter {
  count = 0
  /** The number of the first record that was seen to repeat a key. */
  first: number | undefined
  #older = new Set<Key>()
  #newer = new Set<Key>()
  #newerBytes = 0

  add(key: Key, number: number): void {
    const isInNewer = this.#newer.has(key)
    if (isInNewer || this.#older.has(key)) {
      this.count++
      this.first ??= number
    }
    if (isInNewer) return
    this.#newer.add(key)
    this.#newerBytes += key.length
    if (this.#newer.size < KEYS_MAX && this.#newerBytes < BYTES_MAX) return
    this.#older = this.#newer
    this.#newer = new Set()
    this.#newerBytes = 0
  }
}
