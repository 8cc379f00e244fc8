import type { ServerResponse } from 'node:http'
import { SMALL_BYTES } from '../limits.js'
import type { MemoryBudget, Share } from './memory-budget.js'

/** A share of the budget for work that learns its size as it goes. */
export class Reservation {
  readonly #budget: MemoryBudget
  readonly #share: Share
  #bytes = 0

  constructor(budget: MemoryBudget, share: Share) {
    this.#share = share
    this.#budget = budget
  }

  tryGrowTo(bytes: number): boolean {
    const more = bytes - this.#bytes
    // The budget ignores small amounts, so let them add up first.
    if (more <= SMALL_BYTES) return true
    if (!this.#budget.tryReserve(more, this.#share)) return false
    this.#bytes = bytes
    return true
  }

  /** With `res`, its connection holds the bytes until the answer is sent. */
  release(res?: ServerResponse): void {
    this.#budget.release(this.#bytes, this.#share, res, this.#bytes)
    this.#bytes = 0
  }
}
