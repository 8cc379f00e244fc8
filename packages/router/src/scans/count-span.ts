import { type Key, keyAfter, promised, type Version } from '@cordillera/base'
import { CLIENT_PAGE_BYTES_MAX, type ScanPlan, shortenBound } from '@cordillera/ranges'
import type { SnapshotSource } from '@cordillera/timestamps'
import type { PageResult } from '../dispatch/range-batch.js'
import { type PageSource, ScanReadAhead } from './scan-read-ahead.js'

export type CountPlan = Pick<ScanPlan, 'start' | 'end' | 'at'>

/** A leader counts one page at a time, which bounds its memory and the length of a turn. */
const PAGE = { isCount: true, reverse: false, limit: 4_096, bytesMax: CLIENT_PAGE_BYTES_MAX, values: false }

/** Counts the keys of a span range by range, and holds one snapshot meanwhile. */
export async function countSpan(
  snapshots: SnapshotSource,
  plan: CountPlan,
  pages: PageSource,
  deadlineMs: () => number,
): Promise<number> {
  const end = plan.end === null ? null : shortenBound(plan.end)
  const spans = [plan]
  const at = await promised<Version>((done) => snapshots.open(plan.at, deadlineMs(), done, spans))
  const ahead = new ScanReadAhead(pages, 0, PAGE.bytesMax)
  try {
    let count = 0
    let start: Key | null = shortenBound(plan.start)
    while (start !== null && (end === null || start < end)) {
      ahead.deadlineMs = deadlineMs()
      const rest: ScanPlan = { start, end, at, ...PAGE }
      const result = await promised<PageResult>((done) => ahead.readNextPage(rest, done))
      if (result === 'moved') continue
      count += result.page.count!
      start = result.page.more ? keyAfter(result.page.entries[0]!.key) : result.span.end
    }
    return count
  } finally {
    ahead.close()
    snapshots.close(at, false, spans)
  }
}
