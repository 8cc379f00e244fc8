import { type Key, keyAfter, mapLimited, promised, type Version } from '@cordillera/base'
import { CLIENT_PAGE_BYTES_MAX, type ScanPlan, type Span, shortenBound } from '@cordillera/ranges'
import type { SnapshotSource } from '@cordillera/timestamps'
import type { PageResult } from '../dispatch/range-batch.js'
import { spanOfBuckets } from './merged-bucket-scan.js'
import { type PageSource, ScanReadAhead } from './scan-read-ahead.js'

export interface CountPlan extends Pick<ScanPlan, 'start' | 'end' | 'at'> {
  /** For a hashed keyspace. The span is counted under each prefix, as in `MergedBucketScanPlan`. */
  readonly prefixes?: readonly Key[]
}

/** A leader counts one page at a time, which bounds its memory and the length of a turn. */
const PAGE = { isCount: true, reverse: false, limit: 4_096, bytesMax: CLIENT_PAGE_BYTES_MAX, values: false }

/** Counts the keys of a span at one snapshot, which it holds meanwhile. See `Router.count`. */
export async function countSpan(
  snapshots: SnapshotSource,
  plan: CountPlan,
  pages: PageSource,
  nextDeadlineMs: () => number,
): Promise<number> {
  const { start, end, prefixes } = plan
  const spans = prefixes?.map((prefix) => spanOfBuckets({ prefixes: [prefix], start, end })) ?? [{ start, end }]
  const firstDeadlineMs = nextDeadlineMs()
  const at = await promised<Version>((done) => snapshots.open(plan.at, firstDeadlineMs, done, spans))
  let count = 0
  let hasFailed = false
  const countPages = async (span: Span): Promise<void> => {
    const ahead = new ScanReadAhead(pages, firstDeadlineMs, PAGE.bytesMax)
    let rest = nonEmpty(shortenBound(span.start), span.end === null ? null : shortenBound(span.end))
    try {
      while (rest !== undefined && !hasFailed) {
        const next: ScanPlan = { at, ...PAGE, ...rest }
        const result = await promised<PageResult>((done) => ahead.readNextPage(next, done))
        if (result === 'moved') continue
        count += result.page.count!
        rest = nonEmpty(result.page.more ? keyAfter(result.page.entries[0]!.key) : result.span.end, rest.end)
        if (rest !== undefined) ahead.deadlineMs = nextDeadlineMs()
      }
    } catch (error) {
      hasFailed = true
      throw error
    } finally {
      ahead.close()
    }
  }
  try {
    await mapLimited(spans, spans.length, countPages)
    return count
  } finally {
    snapshots.close(at, false, spans)
  }
}

/** A `start` of null lies after all keys. */
function nonEmpty(start: Key | null, end: Key | null): Span | undefined {
  return start !== null && (end === null || start < end) ? { start, end } : undefined
}
