import { mapLimited } from '@cordillera/base'
import type { KeyValue } from '../messages.js'

/** The heap that the objects of an entry take, besides its key and value. */
export const ENTRY_OVERHEAD_BYTES = 256
/** A read takes memory before it can be charged, so a call has only this many in flight. */
export const CONCURRENT_READS = 32

export function bytesOf(kvs: readonly KeyValue[]): number {
  return kvs.reduce((bytes, { key, value }) => bytes + key.length + value.length + ENTRY_OVERHEAD_BYTES, 0)
}

/** No read outlives its call, even if another one fails. */
export function readEach<Item, Result>(items: readonly Item[], read: (item: Item) => Promise<Result>) {
  return mapLimited(items, CONCURRENT_READS, read)
}
