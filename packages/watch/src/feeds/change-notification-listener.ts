import { ignoreCoded, type NodeId, sleep } from '@cordillera/base'
import type { KeySpan } from '@cordillera/ranges'
import { unpackAnswers } from '../messages/chunked-replies.js'
import { CHANGED, type ChangeNotification } from '../messages/watch-rpcs.js'
import type { WatchContext } from '../watch-context.js'
import type { SpanChangeFeed } from './span-change-feed.js'

/** Under load, the changes within this interval share a notification, and with it a query. */
const CALL_INTERVAL_MS = 2
/** Calls may run this far ahead of that pace, so that a short burst is not delayed. */
const BURST_MS = 50
/**
 * A call to a node that is down fails at once. After its return, its notifications are at most this
 * late.
 */
const FAILED_CALL_PAUSE_MS = 250
/** Every call repeats its standing queries, so only the feeds that changed last have one. */
const STANDING_MAX = 8

/** Wakes the feeds that a notification concerns, and returns them. */
type OnNotification = (notification: ChangeNotification) => readonly SpanChangeFeed[]

/** Long-polls every node for notifications. A lost notification only delays a watch. */
export class ChangeNotificationListener {
  readonly #context: WatchContext
  readonly #onNotification: OnNotification
  /** Each new list ends the loops of the one before. */
  #spans: readonly KeySpan[] = []
  readonly #listening = new Set<NodeId>()
  /** The nodes whose notifications have all arrived since the first call. */
  readonly #unbroken = new Set<NodeId>()

  constructor(context: WatchContext, onNotification: OnNotification) {
    this.#context = context
    this.#onNotification = onNotification
  }

  /** The calls leave at once, so they arrive before any later query. */
  listenTo(spans: readonly KeySpan[]): void {
    this.#spans = spans
    this.#listening.clear()
    this.addNewNodes()
  }

  addNewNodes(): void {
    if (this.#spans.length === 0) return
    for (const node of this.#context.nodes()) if (!this.#listening.has(node)) void this.#listen(node, this.#spans)
  }

  async #listen(node: NodeId, spans: readonly KeySpan[]): Promise<void> {
    const { rpc, clock, timestamps } = this.#context
    this.#listening.add(node)
    let dueMs = 0
    let feeds: readonly SpanChangeFeed[] = []
    while (this.#spans === spans) {
      dueMs = Math.max(dueMs, clock.now() - BURST_MS) + CALL_INTERVAL_MS
      const isFirst = !this.#unbroken.has(node)
      if (rpc.canReach(node)) this.#unbroken.add(node)
      const notification = await this.#tryCall(node, spans, isFirst, feeds)
      if (notification !== undefined)
        feeds = this.#pickStanding(node, [...this.#onNotification(notification), ...feeds])
      else if (this.#unbroken.delete(node)) this.#onNotification({ version: timestamps.newestKnown, keys: null })
      const pauseMs = notification === undefined ? FAILED_CALL_PAUSE_MS : dueMs - clock.now()
      if (pauseMs > 0) await sleep(clock, pauseMs)
    }
  }

  async #tryCall(
    node: NodeId,
    spans: readonly KeySpan[],
    isFirst: boolean,
    feeds: readonly SpanChangeFeed[],
  ): Promise<ChangeNotification | undefined> {
    const { rpc } = this.#context
    const standing = feeds.map((feed) => feed.standingQuery())
    const reply = await rpc.tryCall(node, CHANGED, { spans, isFirst, standing })
    const answers = reply?.answers && (await unpackAnswers(rpc, node, reply.answers).catch(ignoreCoded))
    for (const [i, answer] of answers?.entries() ?? []) feeds[i]?.onStandingAnswer(node, answer)
    return reply
  }

  /** Asking the local node takes no round trip, and a span over several ranges needs one anyway. */
  #pickStanding(node: NodeId, feeds: readonly SpanChangeFeed[]): SpanChangeFeed[] {
    if (node === this.#context.rpc.self) return []
    return [...new Set(feeds)].filter((feed) => feed.isInOneRange && !feed.isClosed).slice(0, STANDING_MAX)
  }
}
