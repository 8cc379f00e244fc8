import type { LogIndex } from '@cordillera/base'

/**
 * The window of unacknowledged appends to one peer, limited in messages and in bytes. The last
 * message may exceed the byte limit, so an entry of any size can be sent.
 *
 * The ring buffer grows on demand. A large one is freed once it empties, to keep idle groups small.
 */
export class Inflights {
  #lastIndexes: number[] = NO_SLOTS
  #sizes: number[] = NO_SLOTS
  #start = 0
  #count = 0
  #bytes = 0

  isFull(messagesMax: number, bytesMax: number): boolean {
    return this.#count >= messagesMax || this.#bytes >= bytesMax
  }

  /** `lastIndex` is the message's last entry. It must increase with each call. */
  add(lastIndex: LogIndex, bytes: number): void {
    if (this.#count === this.#lastIndexes.length) this.#grow()
    const at = (this.#start + this.#count) % this.#lastIndexes.length
    this.#lastIndexes[at] = lastIndex
    this.#sizes[at] = bytes
    this.#count++
    this.#bytes += bytes
  }

  /** Forgets every message that ends at or before `index`. */
  freeTo(index: LogIndex): void {
    const capacity = this.#lastIndexes.length
    while (this.#count > 0 && this.#lastIndexes[this.#start]! <= index) {
      this.#bytes -= this.#sizes[this.#start]!
      this.#count--
      this.#start = this.#start + 1 === capacity ? 0 : this.#start + 1
    }
    if (this.#count === 0 && capacity > KEPT_SLOTS_MAX) this.clear()
  }

  /** Forgets every message that ends after `index`. */
  dropAfter(index: LogIndex): void {
    for (; this.#count > 0; this.#count--) {
      const at = (this.#start + this.#count - 1) % this.#lastIndexes.length
      if (this.#lastIndexes[at]! <= index) return
      this.#bytes -= this.#sizes[at]!
    }
  }

  clear(): void {
    this.#lastIndexes = NO_SLOTS
    this.#sizes = NO_SLOTS
    this.#start = 0
    this.#count = 0
    this.#bytes = 0
  }

  #grow(): void {
    const old = this.#lastIndexes.length
    const capacity = old === 0 ? FIRST_SLOTS : old * 2
    const lastIndexes = new Array<number>(capacity).fill(0)
    const sizes = new Array<number>(capacity).fill(0)
    for (let i = 0; i < this.#count; i++) {
      lastIndexes[i] = this.#lastIndexes[(this.#start + i) % old]!
      sizes[i] = this.#sizes[(this.#start + i) % old]!
    }
    this.#lastIndexes = lastIndexes
    this.#sizes = sizes
    this.#start = 0
  }
}

/** Small, because a leader has a ring for each peer, and most have few appends in flight. */
const FIRST_SLOTS = 4
/** A larger ring is dropped once it is empty, so that idle groups stay small after a burst. */
const KEPT_SLOTS_MAX = 16
/** Shared but never written, because `add` grows a full ring first. */
const NO_SLOTS: number[] = []
