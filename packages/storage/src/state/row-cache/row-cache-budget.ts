import type { RowPage } from './row-page.js'

/** A cache keeps its pages in a sorted array, which must stay cheap to change. */
const PAGES_MAX = 1 << 16
/** Eviction frees whole pages, so a full budget is a little below its limit. */
const FULL_FRACTION = 0.95

/** The cache that a page belongs to. */
export interface PageOwner {
  /** Must call {@link RowCacheBudget.remove}. */
  evict(page: RowPage): void
}

/**
 * A limit on the memory of one or more row caches. It reserves nothing. At the limit, the CLOCK
 * algorithm evicts pages that no scan has read lately, whichever store they belong to.
 */
export class RowCacheBudget {
  /** 0 turns the caches off. */
  readonly bytesMax: number
  #bytes = 0
  readonly #pages: RowPage[] = []
  readonly #owners: PageOwner[] = []
  #hand = 0

  constructor(bytesMax: number) {
    this.bytesMax = bytesMax
  }

  get bytes(): number {
    return this.#bytes
  }

  get isFull(): boolean {
    return this.#bytes >= FULL_FRACTION * this.bytesMax
  }

  /** Evicts nothing, so call {@link shrink} afterwards. */
  add(page: RowPage, owner: PageOwner): void {
    page.bytes = Math.max(page.bytes, Math.ceil(this.bytesMax / PAGES_MAX))
    page.slot = this.#pages.push(page) - 1
    this.#owners.push(owner)
    this.#bytes += page.bytes
  }

  /** Like {@link add}, for a page that has grown. */
  charge(page: RowPage, bytes: number): void {
    page.bytes += bytes
    this.#bytes += bytes
  }

  remove(page: RowPage): void {
    this.#bytes -= page.bytes
    const last = this.#pages.pop()!
    const owner = this.#owners.pop()!
    if (last === page) return
    last.slot = page.slot
    this.#pages[page.slot] = last
    this.#owners[page.slot] = owner
  }

  shrink(bytesMax = this.bytesMax): void {
    while (this.#bytes > bytesMax && this.#pages.length > 0) this.#advanceHand()
  }

  /** Like {@link shrink}, but spares the pages that were read since the hand last passed them. */
  shrinkUnused(bytesMax: number): void {
    for (let steps = this.#pages.length; steps > 0 && this.#bytes > bytesMax; steps--) this.#advanceHand()
  }

  /** Moves downwards, so the page that takes the place of an evicted one waits for a full round. */
  #advanceHand(): void {
    this.#hand = (Math.min(this.#hand, this.#pages.length) || this.#pages.length) - 1
    const page = this.#pages[this.#hand]!
    if (page.isUsed) page.isUsed = false
    else this.#owners[this.#hand]!.evict(page)
  }
}
