import { CordilleraError, countWhile, sleep, WATCH_REFRESH_MS } from '@cordillera/base'
import { joinSpans, type KeySpan, subtractSpans } from '@cordillera/ranges'
import {
  type ChangePage,
  type ChangePageSource,
  OUTAGE,
  type PageRequest,
  type WatchedSpans,
  withoutRenewals,
} from '../messages/change-page.js'
import type { ChangeNotification } from '../messages/watch-rpcs.js'
import type { ChangePoller } from '../polling/change-poller.js'
import { RequestBatcher } from '../polling/request-batcher.js'
import { tryTimestamp } from '../try-timestamp.js'
import type { WatchContext } from '../watch-context.js'
import { ChangeNotificationListener } from './change-notification-listener.js'
import { FeedMemoryQuota } from './feed-memory-quota.js'
import { LostHistoryDetector } from './lost-history-detector.js'
import { ChangeBufferBudget } from './recent-change-buffer.js'
import { type FeedContext, SpanChangeFeed } from './span-change-feed.js'

/**
 * Calls for notifications carry these spans to every node. Joining more of them only causes
 * needless notifications.
 */
const LISTENED_SPANS_MAX = 64
/** How long a read pauses if the budget has no room for its feed. The watch then reads again. */
const NO_ROOM_PAUSE_MS = 250
/** No peer has this id, so the recent items take nobody's quota. */
const CACHE_USER = -1
/**
 * Each round may fetch a full page from the history, so this bounds the memory of readers that lag.
 */
const SLOW_ROUNDS = { callsMax: 8, requestsPerCallMax: 1 }

/**
 * Serves all watches of a node and of its clients, with one `SpanChangeFeed` for each watched span.
 */
export class ChangeFeed implements ChangePageSource {
  readonly #context: FeedContext
  readonly #listener: ChangeNotificationListener
  readonly #lostHistory: LostHistoryDetector
  readonly #feeds = new Map<string, SpanChangeFeed>()
  readonly #feedMemory: FeedMemoryQuota
  /** Saves a local watch from building its feed's name for every page. */
  readonly #names = new WeakMap<WatchedSpans['spans'], string>()
  #listened: readonly KeySpan[] = []
  /** True if `#listened` may cover more than the feeds need. It is rebuilt once a second. */
  #isListenedLoose = false
  #isListenDue = false
  #refreshedAtMs = 0
  #isClosed = false

  constructor(context: WatchContext, poller: ChangePoller) {
    const slowRounds: FeedContext['slowRounds'] = new RequestBatcher(context.clock, SLOW_ROUNDS, (rounds) =>
      Promise.all(rounds.map((round) => round())),
    )
    const memory = new ChangeBufferBudget(context.links.clientBudget.openWatch(CACHE_USER), context.memoryBytesMax)
    this.#context = { poller, slowRounds, memory, ...context }
    this.#feedMemory = new FeedMemoryQuota(context.links.clientBudget.pool.node)
    this.#lostHistory = new LostHistoryDetector(context)
    this.#listener = new ChangeNotificationListener(context, (notification) => this.#onNotification(notification))
  }

  get heldSpans(): number {
    return [...this.#feeds.values()].filter(({ heldBy }) => heldBy !== undefined).length
  }

  get bytes(): number {
    return this.#context.memory.held.bytes
  }

  async read(request: PageRequest): Promise<ChangePage> {
    const { since, wanted } = request
    // A range that is closed at a future timestamp would accept no write until then.
    if (wanted > this.#context.timestamps.newestKnown && (await tryTimestamp(this.#context, wanted)) === 0) {
      return { items: [], through: 0, heldBy: OUTAGE }
    }
    if (since !== null) {
      if (!this.#lostHistory.isLoaded && !(await this.#lostHistory.tryLoad()))
        return { items: [], through: 0, heldBy: OUTAGE }
      this.#lostHistory.check(since)
    }
    const feed = this.#tryFeedOf(request)
    if (feed === undefined) {
      await sleep(this.#context.clock, NO_ROOM_PAUSE_MS)
      return { items: [], through: 0, heldBy: OUTAGE }
    }
    feed.advanceTo(wanted)
    const page = await feed.read(since, wanted > 0)
    return request.renewals ? page : withoutRenewals(page)
  }

  onSecond(): void {
    if (this.#feeds.size === 0) return
    const { clock, stateStore, timestamps } = this.#context
    for (const [name, feed] of this.#feeds) {
      feed.onSecond()
      if (!feed.isClosed) continue
      this.#feeds.delete(name)
      this.#feedMemory.release(name)
      this.#isListenedLoose = true
    }
    if (this.#isListenedLoose) this.#listenSoon([...this.#feeds.values()].flatMap(({ watched }) => watched.spans))
    this.#isListenedLoose = false
    this.#listener.addNewNodes()
    if (clock.now() - this.#refreshedAtMs < Math.min(WATCH_REFRESH_MS, stateStore.changes.limits.watchHistoryMs / 4))
      return
    this.#refreshedAtMs = clock.now()
    this.#onNotification({ version: timestamps.newestKnown, keys: null })
  }

  close(): void {
    this.#isClosed = true
    this.#listener.listenTo([])
    for (const [name, feed] of this.#feeds) {
      feed.close(new CordilleraError('CLOSED'))
      this.#feedMemory.release(name)
    }
    this.#feeds.clear()
  }

  #tryFeedOf(request: PageRequest): SpanChangeFeed | undefined {
    const { spans, values } = request
    if (this.#isClosed) throw new CordilleraError('CLOSED')
    const name = this.#names.get(spans) ?? nameOf(request)
    this.#names.set(spans, name)
    if (!this.#feedMemory.tryHold(name, request)) return undefined
    const known = this.#feeds.get(name)
    if (known !== undefined && !known.isClosed) return known
    if (subtractSpans(spans, this.#listened).length > 0) {
      // Going through all feeds for each new one would take quadratic time.
      this.#listenSoon([...this.#listened, ...spans])
      this.#isListenedLoose ||= this.#listened.length === LISTENED_SPANS_MAX
    }
    const feed = new SpanChangeFeed(this.#context, { spans, values })
    this.#feeds.set(name, feed)
    return feed
  }

  /** Runs before the first query of a new feed, which has to wait for a timestamp. */
  #listenSoon(spans: readonly KeySpan[]): void {
    this.#listened = joinSpans(spans, LISTENED_SPANS_MAX)
    if (this.#isListenDue) return
    this.#isListenDue = true
    this.#context.clock.defer(() => {
      this.#isListenDue = false
      if (!this.#isClosed) this.#listener.listenTo(this.#listened)
    })
  }

  #onNotification({ version, keys }: ChangeNotification): SpanChangeFeed[] {
    if (version === 0) return []
    const sorted = keys?.toSorted()
    const isConcerned = ({ start, end }: KeySpan): boolean =>
      sorted === undefined || (sorted[countWhile(sorted, (key) => key < start)] ?? end) < end
    const concerned = [...this.#feeds.values()].filter(({ watched }) => watched.spans.some(isConcerned))
    for (const feed of concerned) feed.advanceTo(version)
    return concerned
  }
}

/** Avoids JSON, whose escapes can make a bound six times as long. */
function nameOf({ spans, values }: WatchedSpans): string {
  return [values, ...spans.flatMap(({ start, end }) => [start.length, start, end.length, end])].join()
}
