import { CordilleraError, IDLE_INTERVAL_MS } from '@cordillera/base'
import { RESET_HISTORY } from '@cordillera/range-operations'
import { clipSpans } from '@cordillera/ranges'
import type { Replica } from '@cordillera/replicas'
import type { Watch, WatchPlan } from '@cordillera/router'
import { ClientWatchServer } from './clients/client-watch-server.js'
import { type CursorDeps, WatchCursor } from './cursors/watch-cursor.js'
import { ChangeFeed } from './feeds/change-feed.js'
import { ChunkedReplies } from './messages/chunked-replies.js'
import { CHANGED, CHANGES } from './messages/watch-rpcs.js'
import { ChangeNotifier } from './notifications/change-notifier.js'
import { ChangePoller } from './polling/change-poller.js'
import { WatchedKeyExpirer } from './recording/watched-key-expirer.js'
import { WatchedSpanRecorder } from './recording/watched-span-recorder.js'
import { ReplicaSpanIndex } from './replica-span-index.js'
import { ChangeQueryHandler } from './serving/change-query-handler.js'
import { IdleRangeReporter } from './serving/idle-range-reporter.js'
import type { WatchContext } from './watch-context.js'

/** Builds everything on a node that serves watches. The README explains the parts. */
export class WatchService {
  readonly cursors = new Set<WatchCursor>()
  readonly index: ReplicaSpanIndex
  readonly notifier: ChangeNotifier
  readonly poller: ChangePoller
  readonly feed: ChangeFeed
  readonly clients: ClientWatchServer
  readonly #context: WatchContext & CursorDeps
  readonly #expirer: WatchedKeyExpirer
  readonly #jobs: readonly { onSecond(): void }[]

  constructor(context: WatchContext) {
    const recorder = new WatchedSpanRecorder(context)
    const replies = new ChunkedReplies(context)
    this.index = new ReplicaSpanIndex(context.replicas)
    const handler = new ChangeQueryHandler(context, this.index, recorder)
    this.notifier = new ChangeNotifier(context)
    this.poller = new ChangePoller(context, handler, this.index)
    this.feed = new ChangeFeed(context, this.poller)
    this.clients = new ClientWatchServer(context, this.feed, replies)
    this.#context = { feed: this.feed, cursors: this.cursors, ...context }
    this.#expirer = new WatchedKeyExpirer(context, this.index)
    this.#jobs = [
      this.index,
      recorder,
      replies,
      this.notifier,
      this.feed,
      this.clients,
      this.#expirer,
      new IdleRangeReporter(context),
    ]
    context.rpc.handle(CHANGES, async ({ queries, terms }, from) =>
      replies.packAnswers(await handler.answer(queries, terms), from),
    )
    context.rpc.handle(CHANGED, async ({ spans, isFirst, standing }, from) => {
      recorder.onWatched(spans)
      const notification = await this.notifier.park(from, spans, isFirst)
      const answers = await handler.tryAnswerStanding(standing, notification)
      return {
        version: notification.version,
        keys: notification.keys,
        answers: answers && replies.packAnswers(answers, from),
      }
    })
    context.rpc.handle(RESET_HISTORY, ({ span, before }, _, login) => {
      const granted = login && (login.principal?.grants.spanAround('write', span.start) ?? span)
      const isReset = (one: Replica) => one.isReadyLeader && recorder.tryReset(one, span, before, granted)
      const done = this.index.within([span]).filter(isReset)
      return done.flatMap((one) => clipSpans([span], one.descriptor)).map(({ start, end }) => [start, end, 0] as const)
    })
  }

  open(plan: WatchPlan): Watch {
    return new WatchCursor(this.#context, plan)
  }

  /** True if an `expire` event is due so soon that idle mode would delay it. */
  get hasWork(): boolean {
    return this.#expirer.isDueWithin(IDLE_INTERVAL_MS)
  }

  onSecond(): void {
    const { stateStore, replicas, logger } = this.#context
    for (const job of this.#jobs) job.onSecond()
    if (stateStore.changes.bytes === 0 || replicas.storeMonitor.report.space === 'out') return
    stateStore.changes
      .collect(replicas.storeMonitor.isShort)
      .catch((error) => logger.debug('watch-history-not-collected', { error: String(error) }))
  }

  /** Ends this node's own watches and sends its clients away. It still answers other nodes. */
  close(): void {
    for (const cursor of this.cursors) cursor.fail(new CordilleraError('CLOSED'))
    this.feed.close()
    this.clients.close()
  }
}
