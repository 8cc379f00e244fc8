import { mapLimited } from '@cordillera/base'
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

/** No read outlives its call, even if another one fails. */
export function readEach<Item, Result>(items: readonly Item[], read: (item: Item) => Promise<Result>) {
  return mapLimited(items, CONCURRENT_READS, read)
}
