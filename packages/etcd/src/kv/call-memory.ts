import type { Call } from '../call.js'
import type { KeyValue } from '../messages.js'

/** The heap that the objects of an entry take, besides its key and value. */
export const ENTRY_OVERHEAD_BYTES = 256
/** A read takes memory before it can be charged, so a call has only this many in flight. */
const CONCURRENT_READS = 32

/** Counts the bytes that a call holds, and reserves their peak. */
export class CallMemory {
  readonly #call: Call
  #held = 0
  #reserved = 0

  constructor(call: Call) {
    this.#call = call
  }

  /** Throws OVERLOADED if the node has no room. It also throws if the client has left. */
  hold(bytes: number): void {
    this.#held += bytes
    const more = Math.max(0, this.#held - this.#reserved)
    this.#call.reserve(more)
    this.#reserved += more
  }

  /** By default everything. */
  release(bytes = this.#held): void {
    this.#held -= bytes
  }
}

export function bytesOf(kvs: readonly KeyValue[]): number {
  return kvs.reduce((bytes, { key, value }) => bytes + key.length + value.length + ENTRY_OVERHEAD_BYTES, 0)
}

/**
 * Starts `read` for the items in order, a few at a time. Rejects with the error of the first item
 * that fails, but only once no read is running, so that none outlives its call.
 */
export async function readEach<Item, Result>(
  items: readonly Item[],
  read: (item: Item) => Promise<Result>,
): Promise<Result[]> {
  const results: Result[] = []
  for (let from = 0; from < items.length; from += CONCURRENT_READS) {
    for (const outcome of await Promise.allSettled(items.slice(from, from + CONCURRENT_READS).map(read))) {
      if (outcome.status === 'rejected') throw outcome.reason
      results.push(outcome.value)
    }
  }
  return results
}
