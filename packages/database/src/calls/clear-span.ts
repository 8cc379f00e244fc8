import { ignoreCoded, mapLimited, type Version } from '@cordillera/base'
import { type KeySpan, occupiedParts, type ScanBounds } from '@cordillera/ranges'
import type { DatabaseStore } from '../store/database-store.js'
import { type PageSource, ScanPageReader } from '../store/scan-page-reader.js'

export type ClearedStore = Pick<DatabaseStore, 'checkWritable' | 'splitByRange' | 'scan' | 'write'>

export interface ClearPlan {
  readonly span: KeySpan
  readonly reverse: boolean
  /** Maximum number of keys, or -1 for all. */
  readonly limit: number
  readonly version: () => Promise<Version>
  /** The snapshot's spans. They shrink, or flushes would keep every deleted value for it. */
  readonly held?: KeySpan[]
}

/** Applying a batch of this size blocks a replica for a few milliseconds. */
const BATCH_KEYS_MAX = 4096
/** A few parts at once hide the wait for each batch, and leave the router room for other calls. */
const CONCURRENCY = 4

/**
 * Deletes the keys that a snapshot sees in a span. Clears several ranges in parallel, unless a
 * limit makes the order matter. Settles only after all its writes have. A new snapshot for each
 * page could chase a writer for ever. Nor can one log entry delete a span, because entries apply
 * synchronously, and listing the keys needs the disk.
 */
export async function clearSpan(store: ClearedStore, plan: ClearPlan): Promise<void> {
  const { span, reverse, limit, version } = plan
  // Nodes check each delete, but a denied call should not delete the allowed part.
  if (store.checkWritable !== undefined) await store.checkWritable(span)
  let left = limit < 0 ? Number.POSITIVE_INFINITY : limit
  let unstarted = span
  const readers = new Set<ScanPageReader>()
  const keys: PageSource = {
    read: async (start, end, limit, bytesMax) =>
      store.scan({ start, end, reverse, values: false, limit, bytesMax, at: await version() }),
  }
  const clearPart = async (part: KeySpan): Promise<void> => {
    unstarted = reverse ? { start: span.start, end: part.start } : { start: part.end, end: span.end }
    const reader = new ScanPageReader(keys, { span: part, reverse, limit: left, pageEntries: BATCH_KEYS_MAX })
    readers.add(reader)
    try {
      for (let page = await reader.next(1); page.length > 0; page = await reader.next(1)) {
        left -= page.length
        plan.held?.splice(0, plan.held.length, unstarted, ...Array.from(readers, ({ remaining }) => remaining))
        await store.write(page.map(({ key }) => ({ key, value: undefined })))
      }
    } finally {
      await reader.close()
      readers.delete(reader)
    }
  }
  const parts = reverse ? store.splitByRange(span).reverse() : store.splitByRange(span)
  const scan = async (bounds: ScanBounds) => store.scan({ at: await version(), ...bounds }).catch(ignoreCoded)
  await mapLimited(await occupiedParts(parts, scan, { reverse, limit: left }), limit < 0 ? CONCURRENCY : 1, clearPart)
}
