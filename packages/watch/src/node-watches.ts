import { CordilleraError, IDLE_INTERVAL_MS } from '@cordillera/base'
import { RESET_HISTORY } from '@cordillera/range-operations'
import { clipSpans } from '@cordillera/ranges'
import type { Replica } from '@cordillera/replicas'
import type { Watch, WatchPlan } from '@cordillera/router'
import { ChangeSource } from './answers/change-source.js'
import { ReplicaReports } from './answers/replica-reports.js'
import { ClientWatches } from './clients/client-watches.js'
import { type CursorDeps, WatchCursor } from './cursors/watch-cursor.js'
import { ChangeFeed } from './feeds/change-feed.js'
import { Parcels } from './messages/parcels.js'
import { CHANGED, CHANGES } from './messages/watch-calls.js'
import { NoticeBoard } from './notices/notice-board.js'
import { Questioner } from './questions/questioner.js'
import { PromptExpiry } from './recording/prompt-expiry.js'
import { SpanRecorder } from './recording/span-recorder.js'
import { ReplicaIndex } from './replica-index.js'
import type { WatchContext } from './watch-context.js'

/** Builds everything on a node that serves watches. The README explains the parts. */
export class NodeWatches {
  readonly cursors = new Set<WatchCursor>()
  readonly index: ReplicaIndex
  readonly notices: NoticeBoard
  readonly questioner: Questioner
  readonly feed: ChangeFeed
  readonly clients: ClientWatches
  readonly #context: WatchContext & CursorDeps
  readonly #expiry: PromptExpiry
  readonly #jobs: readonly { onSecond(): void }[]

  constructor(context: WatchContext) {
    const recorder = new SpanRecorder(context)
    const parcels = new Parcels(context)
    this.index = new ReplicaIndex(context.replicas)
    const source = new ChangeSource(context, this.index, recorder)
    this.notices = new NoticeBoard(context)
    this.questioner = new Questioner(context, source, this.index)
    this.feed = new ChangeFeed(context, this.questioner)
    this.clients = new ClientWatches(context, this.feed, parcels)
    this.#context = { feed: this.feed, cursors: this.cursors, ...context }
    this.#expiry = new PromptExpiry(context, this.index)
    this.#jobs = [
      this.index,
      recorder,
      parcels,
      this.notices,
      this.feed,
      this.clients,
      this.#expiry,
      new ReplicaReports(context),
    ]
    context.rpc.handle(CHANGES, async ({ questions, terms }, from) =>
      parcels.packAnswers(await source.answer(questions, terms), from),
    )
    context.rpc.handle(CHANGED, async ({ spans, isFirst, standing }, from) => {
      recorder.onWatched(spans)
      const notice = await this.notices.park(from, spans, isFirst)
      const answers = await source.tryAnswerStanding(standing, notice)
      return { version: notice.version, keys: notice.keys, answers: answers && parcels.packAnswers(answers, from) }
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
    return this.#expiry.isDueWithin(IDLE_INTERVAL_MS)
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
