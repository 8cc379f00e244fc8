import type { Done, Key } from '@cordillera/base'
import { CLIENT_PAGE_BYTES_MAX, type ScanPlan } from '@cordillera/ranges'
import type { PageResult } from '../dispatch/batch.js'

/**
 * All walks of a router share this many pages that are read ahead. That bounds the requests that
 * may be in vain, however many walks there are.
 */
const PAGES_AHEAD_MAX = 512

export interface PageSource {
  /** The walks that are reading ahead. */
  readonly wideWalks: Set<ReadAhead>
  /** Reads a page from the first range of the span, or from the last one in a reverse scan. */
  askPage(span: ScanPlan, deadlineMs: number, done: Done<PageResult>): void
  /** The part of the span that {@link askPage} would read, if its range is known. */
  tryClip(span: ScanPlan): ScanPlan | undefined
  /** Lets the operations with these callbacks time out at the end of this turn. */
  abandon(dones: Iterable<object>): void
}

/**
 * Fetches the pages of one walk over a span, at one snapshot. The more ranges the walk has crossed,
 * the more it asks at once, so empty and sparse ranges do not cost a round trip each.
 *
 * The pages ahead share the bytes of one page. The walk never waits for a range that it has not
 * reached, and never sees its errors. See decision 0008.
 */
export class ReadAhead {
  /** For the pages that are asked from now on. */
  deadlineMs: number
  readonly #source: PageSource
  readonly #bytesMax: number
  /** In the order of the walk. */
  readonly #pages: PageAhead[] = []
  #crossed = 0

  constructor(source: PageSource, deadlineMs: number, bytesMax: number) {
    this.#source = source
    this.deadlineMs = deadlineMs
    this.#bytesMax = Math.min(bytesMax, CLIENT_PAGE_BYTES_MAX)
  }

  /** `rest` is the unread part of the span. A page that was read ahead may exceed its limits. */
  ask(rest: ScanPlan, done: Done<PageResult>): void {
    const onPage: Done<PageResult> = (error, result) => {
      if (isWhole(result)) this.#crossed++
      done(error, result)
    }
    const askNow = (): void => this.#source.askPage(rest, this.deadlineMs, onPage)
    const ahead = this.#tryTake(rest)
    if (ahead === undefined) askNow()
    if (this.#crossed > 1) this.#askAhead(rest)
    ahead?.whenDone((error, result) => (error !== undefined || isWhole(result) ? onPage(error, result) : askNow()))
  }

  close(): void {
    if (this.#source.wideWalks.delete(this)) this.#drop(this.#pages.length)
  }

  #tryTake(rest: ScanPlan): PageAhead | undefined {
    const pages = this.#pages
    // A merge lets the walk jump over pages.
    const isPassed = ({ span }: PageAhead) => (rest.reverse ? span.end! > rest.end! : span.start < rest.start)
    while (pages.length > 0 && isPassed(pages[0]!)) this.#drop(1)
    return pages.length > 0 && nearBound(pages[0]!.span) === nearBound(rest) ? pages.shift() : undefined
  }

  #askAhead(rest: ScanPlan): void {
    const source = this.#source
    const width = Math.min(this.#crossed - 1, Math.floor(PAGES_AHEAD_MAX / source.wideWalks.add(this).size))
    let span = this.#pages.at(-1)?.span ?? source.tryClip(rest)
    while (span !== undefined && this.#pages.length < width) {
      const next = spanAfter(rest, span)
      span = next && source.tryClip({ isAhead: true, ...next, bytesMax: Math.ceil(this.#bytesMax / width) })
      if (span === undefined) return
      const page = new PageAhead(span)
      this.#pages.push(page)
      source.askPage(span, this.deadlineMs, page.done)
    }
  }

  #drop(count: number): void {
    const unanswered = this.#pages.splice(0, count).filter(({ outcome }) => outcome === undefined)
    this.#source.abandon(unanswered.map(({ done }) => done))
  }
}

class PageAhead {
  outcome: Parameters<Done<PageResult>> | undefined
  #onDone: Done<PageResult> | undefined

  constructor(readonly span: ScanPlan) {}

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

/** The part of `rest` that the walk reaches after `covered`, unless it is empty. */
function spanAfter(rest: ScanPlan, covered: ScanPlan): ScanPlan | undefined {
  if (rest.reverse) return covered.start === rest.start ? undefined : { ...rest, end: covered.start }
  return covered.end === rest.end ? undefined : { ...rest, start: covered.end! }
}
