import type { Done, Key } from '@cordillera/base'
import { CLIENT_PAGE_BYTES_MAX, type ScanPlan } from '@cordillera/ranges'
import type { PageResult } from '../dispatch/range-batch.js'

/**
 * All scans of a router share this many pages that are read ahead. That bounds the requests that
 * may be in vain, however many scans there are.
 */
const PAGES_AHEAD_MAX = 512

export interface PageSource {
  /** The scans that are reading ahead. */
  readonly activeReadAheads: Set<ScanReadAhead>
  /** Reads a page from the first range of the span, or from the last one in a reverse scan. */
  readPage(span: ScanPlan, deadlineMs: number, done: Done<PageResult>): void
  /** The part of the span that {@link readPage} would read, if its range is known. */
  tryClip(span: ScanPlan): ScanPlan | undefined
  /** Lets the operations with these callbacks time out at the end of this turn. */
  abandon(dones: Iterable<object>): void
}

/**
 * Fetches the pages of one scan over a span, at one snapshot. The more ranges the scan has crossed,
 * the more it asks at once, so empty and sparse ranges do not cost a round trip each.
 *
 * The pages ahead share the bytes of one page. The scan never waits for a range that it has not
 * reached, and never sees its errors.
 */
export class ScanReadAhead {
  /** For the pages that are requested from now on. */
  deadlineMs: number
  readonly #source: PageSource
  readonly #bytesMax: number
  /** In the order of the scan. */
  readonly #pages: ReadAheadPage[] = []
  #crossed = 0

  constructor(source: PageSource, deadlineMs: number, bytesMax: number) {
    this.#source = source
    this.deadlineMs = deadlineMs
    this.#bytesMax = Math.min(bytesMax, CLIENT_PAGE_BYTES_MAX)
  }

  /** `rest` is the unread part of the span. A page that was read ahead may exceed its limits. */
  readNextPage(rest: ScanPlan, done: Done<PageResult>): void {
    const onPage: Done<PageResult> = (error, result) => {
      if (isWhole(result)) this.#crossed++
      done(error, result)
    }
    const readNow = (): void => this.#source.readPage(rest, this.deadlineMs, onPage)
    const ahead = this.#tryTake(rest)
    if (ahead === undefined) readNow()
    if (this.#crossed > 1) this.#readAhead(rest)
    ahead?.whenDone((error, result) => {
      // A count renews its deadline, so a page that timed out while it was ahead may still succeed.
      const isFinal = error === undefined ? isWhole(result) : ahead.deadlineMs === this.deadlineMs
      if (isFinal) onPage(error, result)
      else readNow()
    })
  }

  close(): void {
    if (this.#source.activeReadAheads.delete(this)) this.#drop(this.#pages.length)
  }

  #tryTake(rest: ScanPlan): ReadAheadPage | undefined {
    const pages = this.#pages
    // A merge lets the scan jump over pages.
    const isPassed = ({ span }: ReadAheadPage) => (rest.reverse ? span.end! > rest.end! : span.start < rest.start)
    while (pages.length > 0 && isPassed(pages[0]!)) this.#drop(1)
    return pages.length > 0 && nearBound(pages[0]!.span) === nearBound(rest) ? pages.shift() : undefined
  }

  #readAhead(rest: ScanPlan): void {
    const source = this.#source
    const width = Math.min(this.#crossed - 1, Math.floor(PAGES_AHEAD_MAX / source.activeReadAheads.add(this).size))
    let span = this.#pages.at(-1)?.span ?? source.tryClip(rest)
    while (span !== undefined && this.#pages.length < width) {
      const next = spanAfter(rest, span)
      span = next && source.tryClip({ isAhead: true, ...next, bytesMax: Math.ceil(this.#bytesMax / width) })
      if (span === undefined) return
      const page = new ReadAheadPage(span, this.deadlineMs)
      this.#pages.push(page)
      source.readPage(span, this.deadlineMs, page.done)
    }
  }

  #drop(count: number): void {
    const unanswered = this.#pages.splice(0, count).filter(({ outcome }) => outcome === undefined)
    this.#source.abandon(unanswered.map(({ done }) => done))
  }
}

class ReadAheadPage {
  outcome: Parameters<Done<PageResult>> | undefined
  #onDone: Done<PageResult> | undefined

  constructor(
    readonly span: ScanPlan,
    readonly deadlineMs: number,
  ) {}

  readonly done: Done<PageResult> = (...outcome) => {
    this.outcome = outcome
    this.#onDone?.(...outcome)
  }

  whenDone(onDone: Done<PageResult>): void {
    if (this.outcome === undefined) this.#onDone = onDone
    else onDone(...this.outcome)
  }
}

function isWhole(result: PageResult): boolean {
  return result !== 'moved' && !result.page.more
}

function nearBound({ start, end, reverse }: ScanPlan): Key | null {
  return reverse ? end : start
}

/** The part of `rest` that the scan reaches after `covered`, unless it is empty. */
function spanAfter(rest: ScanPlan, covered: ScanPlan): ScanPlan | undefined {
  if (rest.reverse) return covered.start === rest.start ? undefined : { ...rest, end: covered.start }
  return covered.end === rest.end ? undefined : { ...rest, start: covered.end! }
}
