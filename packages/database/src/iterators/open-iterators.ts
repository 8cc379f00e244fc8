interface Closable {
  close(): Promise<void>
}

/**
 * The open iterators of a database or sublevel, as one resource that closes with it. In the `Set` of
 * `abstract-level`, an abandoned table would keep each iterator until a full garbage collection.
 */
export class OpenIterators {
  isClosed = false
  readonly #slots: (Closable | undefined)[] = []
  readonly #freeSlots: number[] = []

  /** Returns the slot to pass to {@link delete}. */
  add(iterator: Closable): number {
    const slot = this.#freeSlots.pop() ?? this.#slots.length
    this.#slots[slot] = iterator
    return slot
  }

  delete(slot: number): void {
    this.#slots[slot] = undefined
    this.#freeSlots.push(slot)
  }

  async close(): Promise<void> {
    this.isClosed = true
    await Promise.all(this.#slots.map((iterator) => iterator?.close()))
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }
}
