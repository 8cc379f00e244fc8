import {
  assert,
  CordilleraError,
  Deferred,
  hasCode,
  prefixEnd,
  type Random,
  sleep,
  type Timer,
  type Version,
} from '@cordillera/base'
import { joinSpans, type KeySpan, shortenBound } from '@cordillera/ranges'
import { type HeldBy, type Router, spanOfBuckets, type Watch, type WatchItem, type WatchPlan } from '@cordillera/router'
import { type ChangePage, type ChangePageSource, NO_PROGRESS, OUTAGE } from '../messages/change-page.js'
import { type TimestampDeps, tryOpenSnapshot, tryTimestamp } from '../try-timestamp.js'
import { WatchInitialScan } from './watch-initial-scan.js'

export interface CursorDeps extends TimestampDeps {
  readonly feed: ChangePageSource
  readonly router: Router
  readonly random: Random
  /** The open watches of the node or client. Each adds and removes itself. */
  readonly cursors: Set<WatchCursor>
  readonly cursorsMax?: number
}

/** Watches that lose their history together do not all scan at the same moment. */
const RESTART_SPREAD_MS = 1_000

/** One watch. A loop reads a page whenever the consumer asks for one, and hands it over. */
export class WatchCursor implements Watch {
  /** The consumer has all changes up to here. It falls, to 0, only if `initial` starts over. */
  version: Version = 0
  readonly #deps: CursorDeps
  readonly #plan: WatchPlan
  readonly #spans: readonly KeySpan[]
  readonly #started = new Deferred<Version>()
  /** The pending call of `next()`. */
  #consumer: Deferred<readonly WatchItem[] | undefined> | undefined
  #onConsumer: (() => void) | undefined
  #progressTimer: Timer | undefined
  /** Ends the wait for a page. */
  #interrupt: ((page: ChangePage) => void) | undefined
  /** The versions of `sync()` calls that no item has reached yet, ascending. */
  #syncs: Version[] = []
  #initialScan: WatchInitialScan | undefined
  #held: { readonly by: HeldBy; readonly sinceMs: number } | undefined
  /** Set once. From then on, the cursor is not in `cursors` and no call of `next()` is pending. */
  #end: { readonly error: unknown; readonly isClosed: boolean } | undefined

  constructor(deps: CursorDeps, plan: WatchPlan) {
    this.#deps = deps
    this.#plan = plan
    this.#spans = spansOf(plan)
    deps.cursors.add(this)
    this.#run().catch((error) => this.fail(error))
  }

  get started(): Promise<Version> {
    return this.#started.promise
  }

  next(): Promise<readonly WatchItem[] | undefined> {
    if (this.#end !== undefined)
      return this.#end.isClosed ? Promise.resolve(undefined) : Promise.reject(this.#end.error)
    assert(this.#consumer === undefined, 'only one call of next() is pending')
    this.#consumer = new Deferred()
    this.#scheduleProgress()
    this.#onConsumer?.()
    return this.#consumer.promise
  }

  async sync(): Promise<Version> {
    const version = await this.#timestamp()
    this.#syncs.push(version)
    // A read for an earlier call ends soon. Restarting it for every call could starve the watch.
    if (this.#syncs.length === 1) this.#interrupt?.(NO_PROGRESS)
    return version
  }

  close(): void {
    this.#takeConsumer()?.resolve(undefined)
    this.#stop(new CordilleraError('CLOSED', { detail: 'the watch is closed' }), { isClosed: true })
  }

  fail(error: unknown): void {
    const { version } = this
    if (!(error instanceof CordilleraError) || error.code === 'COMPACTED' || version === 0) this.#stop(error)
    else {
      const details = { version, ...error.details }
      this.#stop(new CordilleraError(error.code, { detail: error.message, details }))
    }
  }

  #stop(error: unknown, { isClosed = false } = {}): void {
    if (this.#end !== undefined) return
    this.#end = { error, isClosed }
    this.#deps.cursors.delete(this)
    this.#initialScan?.release()
    this.#started.reject(error)
    this.#takeConsumer()?.reject(error)
  }

  async #run(): Promise<void> {
    const { clock, random, cursors, cursorsMax = Number.POSITIVE_INFINITY } = this.#deps
    if (cursors.size > cursorsMax) {
      const detail = `${cursorsMax} watches are already open; close some, or watch a common prefix`
      throw new CordilleraError('OVERLOADED', { detail })
    }
    for (let { since } = this.#plan; ; since = undefined) {
      try {
        await (since === undefined ? this.#begin() : this.#resume(since))
        for (;;) await this.#advance()
      } catch (error) {
        if (!this.#plan.initial || !(hasCode(error, 'COMPACTED') || hasCode(error, 'SNAPSHOT_EXPIRED'))) throw error
      }
      if (this.version > 0) await sleep(clock, random.below(RESTART_SPREAD_MS))
    }
  }

  /** The watch begins at a timestamp that was taken after all ranges began to record. */
  async #begin(): Promise<void> {
    await this.#readUntilProgress(null, 0)
    if (this.#plan.initial) return this.#yieldInitialScan()
    this.version = await this.#timestamp()
    this.#started.resolve(this.version)
  }

  /** Reads the first page at once, so that `started` tells whether the history suffices. */
  async #resume(since: Version): Promise<void> {
    const now = await this.#timestamp()
    if (!Number.isSafeInteger(since) || since < 0) {
      throw new CordilleraError('BAD_REQUEST', { detail: `"since" is ${since}, which is not a version` })
    }
    if (since >= now) {
      // The version comes from another database, so the caller's copy is worthless.
      if (this.#plan.initial) return this.#begin()
      throw new CordilleraError('BAD_REQUEST', {
        detail: `"since" is ${since}, which is newer than any version of this database; start over with "initial"`,
      })
    }
    const page = await this.#readUntilProgress(since, now)
    this.version = since
    this.#started.resolve(since)
    await this.#yield(page.items, page.through)
  }

  async #yieldInitialScan(): Promise<void> {
    const spans = [spanOfBuckets(this.#plan)]
    const at = await this.#timestamp((deps) => tryOpenSnapshot(deps, spans))
    const initialScan = new WatchInitialScan(this.#deps, this.#plan, at, spans)
    this.#initialScan = initialScan
    this.#started.resolve(at)
    try {
      for (let isLast = false; !isLast;) {
        await this.#untilAsked()
        const item = await initialScan.tryRead()
        this.#noteHeld(item === undefined ? OUTAGE : undefined)
        isLast = item !== undefined && !item.more
        if (item !== undefined) await this.#yield([item], isLast ? at : 0)
      }
    } finally {
      initialScan.release()
    }
  }

  async #advance(): Promise<void> {
    if (this.#consumer === undefined) await this.#untilAsked()
    const isSyncDue = this.#syncs.length > 0 && this.#syncs[0]! <= this.version
    const page = isSyncDue ? NO_PROGRESS : await this.#read(this.version, this.#syncs.at(-1) ?? 0)
    await this.#yield(page.items, Math.max(this.version, page.through))
  }

  async #yield(items: readonly WatchItem[], through: Version): Promise<void> {
    while (this.#consumer === undefined) await this.#untilAsked()
    this.version = through
    const isSynced = this.#syncs.length > 0 && this.#syncs[0]! <= through
    if (isSynced) this.#syncs = this.#syncs.filter((version) => version > through)
    const all = isSynced && items.at(-1)?.version !== through ? [...items, { version: through, events: [] }] : items
    if (all.length > 0) this.#takeConsumer()?.resolve(all)
  }

  async #readUntilProgress(since: Version | null, wanted: Version): Promise<ChangePage> {
    for (;;) {
      const page = await this.#read(since, wanted)
      if (page.through > 0) return page
    }
  }

  async #read(since: Version | null, wanted: Version): Promise<ChangePage> {
    this.#throwIfEnded()
    const page = await new Promise<ChangePage>((resolve, reject) => {
      this.#interrupt = resolve
      const { values, renewals = false, user } = this.#plan
      this.#deps.feed.read({ spans: this.#spans, values, since, wanted, renewals, user }).then(resolve, reject)
    })
    // The function would keep the page in memory.
    this.#interrupt = undefined
    this.#noteHeld(page.heldBy)
    return page
  }

  async #timestamp(tryGet = tryTimestamp): Promise<Version> {
    for (;;) {
      this.#throwIfEnded()
      const version = await tryGet(this.#deps)
      if (version > 0) return version
      this.#noteHeld(OUTAGE)
    }
  }

  #noteHeld(by: HeldBy | undefined): void {
    if (by === undefined) {
      this.#held = undefined
      return
    }
    const nowMs = this.#deps.clock.now()
    this.#held = { by, sinceMs: this.#held?.sinceMs ?? nowMs }
    if (nowMs - this.#held.sinceMs < (this.#plan.stallMs ?? Number.POSITIVE_INFINITY)) return
    const detail = 'the watch is making no progress; resume it later or on another node'
    this.fail(new CordilleraError('UNAVAILABLE', { detail, details: { heldBy: by } }))
  }

  /** Stays pending if the watch ends meanwhile. */
  async #untilAsked(): Promise<void> {
    this.#throwIfEnded()
    if (this.#consumer !== undefined) return
    await new Promise<void>((resolve) => {
      this.#onConsumer = resolve
    })
  }

  #scheduleProgress(): void {
    const { progressMs } = this.#plan
    if (progressMs === undefined) return
    this.#progressTimer = this.#deps.clock.after(progressMs, () => {
      const { version } = this
      if (version === 0) this.#scheduleProgress()
      else this.#takeConsumer()?.resolve([{ version, events: [], ...(this.#held && { heldBy: this.#held.by }) }])
    })
  }

  #takeConsumer(): Deferred<readonly WatchItem[] | undefined> | undefined {
    const consumer = this.#consumer
    this.#consumer = undefined
    this.#progressTimer?.cancel()
    return consumer
  }

  #throwIfEnded(): void {
    if (this.#end !== undefined) throw this.#end.error
  }
}

function spansOf({ prefixes, start, end }: WatchPlan): KeySpan[] {
  const spans = prefixes.map((prefix) => ({
    start: shortenBound(prefix + start),
    end: end === null ? prefixEnd(prefix)! : shortenBound(prefix + end),
  }))
  return joinSpans(spans.filter((span) => span.start < span.end))
}
