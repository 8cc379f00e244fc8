import { badRequest, type CordilleraError, type Key, type Version } from '@cordillera/base'
import {
  CLIENT_PAGE_BYTES_MAX,
  type Descriptor,
  type ScanEntry,
  type ScanPlan,
  type ScanResult,
  shortenBound,
} from '@cordillera/ranges'
import { type PageSource, ScanReadAhead } from './scan-read-ahead.js'

export interface ScanDeps<Plan = ScanPlan> {
  readonly plan: Plan
  /** An open snapshot. */
  readonly at: Version
  readonly deadlineMs: number
  readonly pages: PageSource
  readonly onEnd: (outcome: ScanResult | CordilleraError) => void
}

/**
 * Scans a span range by range at one snapshot. `limit` and `bytesMax` apply to the whole result. If
 * they end the scan at a range boundary, it looks for one more key, so that `more` is exact.
 */
export class MultiRangeScan {
  readonly #options: ScanDeps
  readonly #pages: ScanReadAhead
  readonly #entries: ScanEntry[] = []
  #bytes = 0
  #isFull = false
  #start: Key
  #end: Key | null

  constructor(options: ScanDeps) {
    this.#options = options
    const { start, end, bytesMax } = options.plan
    this.#pages = new ScanReadAhead(options.pages, options.deadlineMs, bytesMax)
    this.#start = shortenBound(start)
    this.#end = end === null ? null : shortenBound(end)
  }

  begin(): void {
    if (this.#end !== null && this.#start >= this.#end) this.#finish(false)
    else this.#readNextPage()
  }

  #readNextPage(): void {
    const { plan, at } = this.#options
    const span: ScanPlan = {
      start: this.#start,
      end: this.#end,
      reverse: plan.reverse,
      limit: this.#isFull ? 1 : plan.limit - this.#entries.length,
      bytesMax: this.#isFull ? 1 : plan.bytesMax - this.#bytes,
      values: plan.values && !this.#isFull,
      at,
    }
    this.#pages.readNextPage(plan.isBackground ? { isBackground: true, ...span } : span, (error, result) => {
      if (error !== undefined) this.#report(error)
      else if (result === 'moved') this.#readNextPage()
      else this.#onPage(result.span, result.page.entries, result.page.more)
    })
  }

  #onPage(covered: ScanPlan, entries: readonly ScanEntry[], more: boolean): void {
    const isRefused = entries.some((entry) => !this.#tryAdd(entry))
    const { limit, bytesMax } = this.#options.plan
    this.#isFull = this.#entries.length >= limit || this.#bytes >= bytesMax
    const mayHaveRoom = !this.#isFull && covered.bytesMax > CLIENT_PAGE_BYTES_MAX
    if (isRefused || (more && !mayHaveRoom)) {
      this.#finish(true)
      return
    }
    const hasNext = more ? this.#advancePastKey(entries[entries.length - 1]!.key) : this.#advancePastRange(covered)
    if (hasNext) this.#readNextPage()
    else this.#finish(false)
  }

  #tryAdd(entry: ScanEntry): boolean {
    const bytes = entry.key.length + entry.value.length
    const { limit, bytesMax } = this.#options.plan
    const isFirst = this.#entries.length === 0
    if (this.#isFull || this.#entries.length >= limit || (!isFirst && this.#bytes + bytes > bytesMax)) return false
    this.#entries.push(entry)
    this.#bytes += bytes
    return true
  }

  /** Returns false if the span is exhausted. */
  #advancePastKey(key: Key): boolean {
    if (this.#options.plan.reverse) this.#end = key
    else this.#start = `${key}\x00`
    return this.#end === null || this.#start < this.#end
  }

  /** Returns false if this was the last range of the span. */
  #advancePastRange(covered: ScanPlan): boolean {
    if (this.#options.plan.reverse) {
      this.#end = covered.start
      return this.#start < covered.start
    }
    if (covered.end === null || (this.#end !== null && covered.end >= this.#end)) return false
    this.#start = covered.end
    return true
  }

  #finish(more: boolean): void {
    this.#report({ at: this.#options.at, entries: this.#entries, more })
  }

  #report(outcome: ScanResult | CordilleraError): void {
    this.#pages.close()
    this.#options.onEnd(outcome)
  }
}

export function clip(span: ScanPlan, within: Descriptor): ScanPlan {
  const start = span.start > within.start ? span.start : within.start
  const end = within.end === null || (span.end !== null && span.end < within.end) ? span.end : within.end
  return start === span.start && end === span.end ? span : { ...span, start, end }
}

export function refusePage(plan: ScanPlan): CordilleraError | undefined {
  if (!Number.isSafeInteger(plan.limit) || plan.limit < 1) return badRequest('limit must be a positive integer')
  return plan.bytesMax >= 1 ? refuseSnapshot(plan.at) : badRequest('bytesMax must be at least 1')
}

export function refuseSnapshot(at: Version): CordilleraError | undefined {
  return Number.isSafeInteger(at) && at >= 0 ? undefined : badRequest('the snapshot must be a valid timestamp')
}
