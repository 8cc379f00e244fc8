import { type NodeId, sleep } from '@cordillera/base'
import type { KeySpan } from '@cordillera/ranges'
import { CHANGED, type Notice } from './watch-calls.js'
import type { WatchContext } from './watch-context.js'

/** Under load, the changes of this long share a notice, and with it a question. */
const CALL_INTERVAL_MS = 2
/** Calls may run this far ahead of that pace, so that a short burst is not delayed. */
const BURST_MS = 50
const RETRY_MS = 250

/** Keeps a `changed` call parked at every node. A lost notice only delays a watch. */
export class NoticeListener {
  readonly #context: WatchContext
  readonly #onNotice: (notice: Notice) => void
  /** Each new list ends the loops of the one before. */
  #spans: readonly KeySpan[] = []
  readonly #listening = new Set<NodeId>()
  /** The nodes whose notices have all arrived since the first call. */
  readonly #unbroken = new Set<NodeId>()

  constructor(context: WatchContext, onNotice: (notice: Notice) => void) {
    this.#context = context
    this.#onNotice = onNotice
  }

  /** The calls leave at once, so they arrive before any later question. */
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
    const { calls, clock, timestamps } = this.#context
    this.#listening.add(node)
    let dueMs = 0
    while (this.#spans === spans) {
      dueMs = Math.max(dueMs, clock.now() - BURST_MS) + CALL_INTERVAL_MS
      const isFirst = !this.#unbroken.has(node)
      if (calls.canReach(node)) this.#unbroken.add(node)
      const notice = await calls.tryAsk(node, CHANGED, { spans, isFirst })
      if (notice !== undefined) this.#onNotice(notice)
      else if (this.#unbroken.delete(node)) this.#onNotice({ version: timestamps.newestKnown, keys: null })
      const pauseMs = notice === undefined ? RETRY_MS : dueMs - clock.now()
      if (pauseMs > 0) await sleep(clock, pauseMs)
    }
  }
}
