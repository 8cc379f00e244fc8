const ENTRIES_MIN = 256

/** A map from 32-bit hashes to positive 31-bit numbers, with linear probing in one typed array. */
export class HashIndex {
  /** Pairs of a hash and its number, or 0 if free. At most half of them are used. */
  #words = new Int32Array(2 * ENTRIES_MIN)
  #size = 0

  /** Returns 0 if the hash is missing. */
  get(hash: number): number {
    return this.#words[this.#find(hash) + 1]!
  }

  /** Returns the previous number, or 0. */
  set(hash: number, number: number): number {
    const words = this.#words
    const at = this.#find(hash)
    const previous = words[at + 1]!
    words[at] = hash
    words[at + 1] = number
    if (previous === 0 && 4 * ++this.#size > words.length) this.#resize(2 * words.length)
    return previous
  }

  /** Returns the previous number, or 0. */
  delete(hash: number): number {
    const words = this.#words
    const mask = words.length - 1
    let hole = this.#find(hash)
    const previous = words[hole + 1]!
    if (previous === 0) return 0
    // A search ends at a free entry, so later entries that were placed past the hole move into it.
    for (let at = (hole + 2) & mask; words[at + 1] !== 0; at = (at + 2) & mask) {
      if (((at - (words[at]! << 1)) & mask) < ((at - hole) & mask)) continue
      words[hole] = words[at]!
      words[hole + 1] = words[at + 1]!
      hole = at
    }
    words[hole + 1] = 0
    if (16 * --this.#size < words.length && words.length > 2 * ENTRIES_MIN) this.#resize(words.length / 2)
    return previous
  }

  clear(): void {
    this.#words = new Int32Array(2 * ENTRIES_MIN)
    this.#size = 0
  }

  /** The hash's entry, or the free one that it would take. */
  #find(hash: number): number {
    const words = this.#words
    const mask = words.length - 1
    let at = (hash << 1) & mask
    while (words[at + 1] !== 0 && words[at] !== hash) at = (at + 2) & mask
    return at
  }

  #resize(length: number): void {
    const before = this.#words
    this.#words = new Int32Array(length)
    this.#size = 0
    for (let at = 0; at < before.length; at += 2) if (before[at + 1] !== 0) this.set(before[at]!, before[at + 1]!)
  }
}
