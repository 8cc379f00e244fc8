import type { Version } from '@cordillera/base'
import type { KeySpan } from '@cordillera/ranges'
import type { Router } from '@cordillera/router'

/** Bounds the memory of lists that clients abandon. A forgotten list only has to count again. */
const LISTS_MAX = 1_024

/**
 * Counts keys. Each page of a list reports how many keys remain, which would take quadratic time.
 * So this remembers the last count of each list, and subtracts the keys that the list has passed
 * since. That also works if other gateways served the pages in between. A snapshot never changes,
 * so no count becomes stale.
 */
export class KeyCountCache {
  readonly #router: Pick<Router, 'count'>
  /** By snapshot and the bound at which the list ends. The least recently used comes first. */
  readonly #lists = new Map<string, KeySpan & { readonly count: number }>()

  constructor(router: Pick<Router, 'count'>) {
    this.#router = router
  }

  async count({ start, end }: KeySpan, at: Version, reverse: boolean, deadlineMs: () => number): Promise<number> {
    if (start >= end) return 0
    const list = reverse ? `${at}<${start}` : `${at}>${end}`
    const last = this.#lists.get(list)
    let count: number
    if (last !== undefined && last.start <= start && end <= last.end) {
      const passed = reverse ? { start: end, end: last.end, at } : { start: last.start, end: start, at }
      count = last.count - (await this.#router.count(passed, deadlineMs))
    } else count = await this.#router.count({ start, end, at }, deadlineMs)
    this.#lists.delete(list)
    this.#lists.set(list, { start, end, count })
    if (this.#lists.size > LISTS_MAX) this.#lists.delete(this.#lists.keys().next().value!)
    return count
  }
}
