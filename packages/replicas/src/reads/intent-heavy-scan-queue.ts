import type { ReplicaContext } from '../context.js'
import type { WaitingRead } from './read-index-queue.js'

/**
 * New scans are refused once one has waited this long for its turn. The caller then has most of
 * HTTP's default timeout of 5 s left.
 */
const BACKLOG_MS = 1_000

/**
 * A scan visits all intents in its span, which can take 100 ms for a large batch. Dozens in a row
 * would cost the leadership. So they take turns, and leave half of the time to other work.
 */
export class IntentHeavyScanQueue {
  /** Oldest first. A timer is set while there are any. */
  readonly queue: { readonly read: WaitingRead; readonly sinceMs: number }[] = []

  constructor(
    readonly replica: ReplicaContext,
    readonly answer: (read: WaitingRead) => void,
  ) {}

  /** A scan queues again once its intents are decided. If that could fail, none might finish. */
  add(read: WaitingRead): void {
    const { clock } = this.replica.shared
    const sinceMs = clock.now()
    const hasBacklog = sinceMs - (this.queue[0]?.sinceMs ?? sinceMs) >= BACKLOG_MS
    if (hasBacklog && read.outcomes === undefined) read.reply(this.replica.refused('overloaded'))
    else if (this.queue.push({ read, sinceMs }) === 1) clock.after(0, () => this.#answerNext())
  }

  #answerNext(): void {
    const { shared, isServing, isClosed } = this.replica
    const startMs = shared.clock.now()
    const { read } = this.queue[0]!
    if (isServing) this.answer(read)
    else read.reply(this.replica.refused(isClosed ? 'closing' : 'not-ready'))
    this.queue.shift()
    if (this.queue.length > 0) shared.clock.after(shared.clock.now() - startMs, () => this.#answerNext())
  }
}
