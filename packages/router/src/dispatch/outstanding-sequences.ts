/**
 * Hands out the sequence numbers of writes and tracks which are unanswered. No future request
 * carries a number below {@link lowest}, so ranges may drop those from their dedup tables.
 */
export class OutstandingSequences {
  /** A ring buffer with one byte per number. Its length is a power of two. */
  #isAnswered = new Uint8Array(1024)
  /**
   * Invariants: `#lowest <= #next <= #lowest + #isAnswered.length`. All numbers below `#lowest` are
   * answered, and `#lowest` itself is not. Neither number ever falls.
   */
  #lowest = 1
  #next = 1

  get lowest(): number {
    return this.#lowest
  }

  take(): number {
    if (this.#next - this.#lowest === this.#isAnswered.length) this.#grow()
    this.#isAnswered[this.#next & (this.#isAnswered.length - 1)] = 0
    return this.#next++
  }

  onAnswered(sequence: number): void {
    const { length } = this.#isAnswered
    this.#isAnswered[sequence & (length - 1)] = 1
    while (this.#lowest < this.#next && this.#isAnswered[this.#lowest & (length - 1)] === 1) this.#lowest++
  }

  #grow(): void {
    const before = this.#isAnswered
    const grown = new Uint8Array(before.length * 2)
    for (let sequence = this.#lowest; sequence < this.#next; sequence++) {
      grown[sequence & (grown.length - 1)] = before[sequence & (before.length - 1)]!
    }
    this.#isAnswered = grown
  }
}
