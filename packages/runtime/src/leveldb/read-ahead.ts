import type { EngineIterator } from '@cordillera/storage'

type Chunk = ReturnType<EngineIterator['next']>

/** Most scans end before this many rows, and would waste a chunk that was read ahead. */
const LONG_SCAN_ROWS = 512

/** In a long scan, LevelDB's thread reads the next chunk while the caller works on this one. */
export function readAhead(iterator: EngineIterator): EngineIterator {
  let ahead: Chunk | undefined
  let rowsRead = 0
  const next = async (count: number): Chunk => {
    const rows = await (ahead ?? iterator.next(count))
    if (rows.length > count) {
      ahead = Promise.resolve(rows.slice(count))
      return rows.slice(0, count)
    }
    rowsRead += rows.length
    ahead = rows.length === count && rowsRead >= LONG_SCAN_ROWS ? iterator.next(count) : undefined
    // The caller gets a failure when it asks for that chunk, or closes the iterator.
    ahead?.catch(() => {})
    return rows
  }
  const close = async (): Promise<void> => {
    await ahead?.catch(() => {})
    await iterator.close()
  }
  return { next, close }
}
