import { ignoreCoded, type Version, waitAtMost } from '@cordillera/base'
import { byStart, clipSpans, joinSpans, type SpanSince, spanAt, subtractSpans } from '@cordillera/ranges'
import type { Replica } from '@cordillera/replicas'
import { bytesOf } from '../messages/change-page.js'
import {
  type AnswerPart,
  type CallerTerm,
  type ChangeNotification,
  type ChangeQuery,
  NO_ANSWER,
  PAGE_BYTES,
  type QueryAnswer,
  type StandingQuery,
} from '../messages/watch-rpcs.js'
import { type WatchedSpanRecorder, withAllLocks } from '../recording/watched-span-recorder.js'
import type { ReplicaSpanIndex } from '../replica-span-index.js'
import type { WatchContext } from '../watch-context.js'
import { ClosedTimestampTracker } from './closed-timestamp-tracker.js'
import { oldestIntent } from './oldest-intent.js'

/** A slower range must not delay the other answers. A later query finds its result. */
const PREPARE_MS = 100
/**
 * An estimate of one part of an answer, so that answers without changes count towards the limit
 * too.
 */
const PART_BYTES = 200

/** A part before the change log is read. */
type Draft = { -readonly [K in keyof AnswerPart]: AnswerPart[K] } & { readonly lastChange: Version }

/** Answers queries about the changes in this store's replicas. Every answer is final. */
export class ChangeQueryHandler {
  readonly #context: WatchContext
  readonly #index: ReplicaSpanIndex
  readonly #recorder: WatchedSpanRecorder
  readonly #closedTimestamps: ClosedTimestampTracker

  constructor(context: WatchContext, index: ReplicaSpanIndex, recorder: WatchedSpanRecorder) {
    this.#context = context
    this.#index = index
    this.#recorder = recorder
    this.#closedTimestamps = new ClosedTimestampTracker()
  }

  async answer(queries: readonly ChangeQuery[], terms: readonly CallerTerm[]): Promise<QueryAnswer[]> {
    const work = this.#prepare(queries, terms)
    if (work.length > 0) await waitAtMost(this.#context.clock, PREPARE_MS, Promise.all(work))
    return this.#answerAll(queries)
  }

  /** The notification waits for these answers, so they close no range and are left out if large. */
  async tryAnswerStanding(
    standing: readonly StandingQuery[],
    { version, keys }: ChangeNotification,
  ): Promise<QueryAnswer[] | undefined> {
    if (standing.length === 0 || version === 0) return undefined
    const queries = standing.map(({ spans, values }) => {
      const isConcerned = keys === null || keys.some((key) => spanAt(spans, key) !== undefined)
      return { spans: isConcerned ? spans : [], through: version, values, asksFollowers: false }
    })
    const answers = await this.#answerAll(queries).catch(ignoreCoded)
    const bytes = answers?.reduce((sum, { changes }) => sum + bytesOf(changes), 0) ?? 0
    return bytes < PAGE_BYTES ? answers : undefined
  }

  /** Once the answers are large, the remaining queries get none and must be asked again. */
  async #answerAll(queries: readonly ChangeQuery[]): Promise<QueryAnswer[]> {
    const answers: QueryAnswer[] = []
    let bytes = 0
    for (const query of queries) {
      const answer = bytes < 2 * PAGE_BYTES ? await this.#answer(query) : NO_ANSWER
      bytes += bytesOf(answer.changes) + answer.parts.length * PART_BYTES
      answers.push(answer)
    }
    return answers
  }

  /** Lets each leader record the spans and close its range. */
  #prepare(queries: readonly ChangeQuery[], terms: readonly CallerTerm[]): Promise<void>[] {
    const targets = new Map<Replica, Version>()
    for (const { spans, through } of queries) {
      for (const replica of this.#index.within(spans)) {
        if (replica.isReadyLeader) targets.set(replica, Math.max(through, targets.get(replica) ?? 0))
      }
    }
    const asked = withAllLocks(joinSpans(queries.flatMap(({ spans }) => spans)))
    const callers = new Map(terms.map((term) => [term[0], term]))
    const work: Promise<void>[] = []
    for (const [leader, through] of targets) {
      const step =
        this.#recorder.record(leader, asked) ??
        this.#closedTimestamps.tryClose(leader, through, callers.get(leader.descriptor.rangeId))
      if (step !== undefined) work.push(step)
    }
    return work
  }

  async #answer({ spans, through, values, asksFollowers }: ChangeQuery): Promise<QueryAnswer> {
    const replicas = this.#index.within(spans).filter(({ isReadyLeader }) => isReadyLeader || asksFollowers)
    const former = asksFollowers ? this.#formerDrafts(spans, through) : []
    const rest = former.length === 0 ? spans : subtractSpans(spans, former)
    const parts = replicas.flatMap((replica) => this.#draftsOf(replica, rest, through))
    if (former.length > 0) {
      parts.push(...former)
      parts.sort(byStart)
    }
    const changed = parts.filter((part) => part.since < Math.min(part.through, part.lastChange))
    if (changed.length === 0) return { parts, changes: [] }
    const log = this.#context.stateStore.changes
    const furthest = changed.reduce((highest, part) => Math.max(highest, part.through), 0)
    const found = await log.read({ spans: changed, through: furthest, values, bytesMax: PAGE_BYTES })
    for (const part of changed) {
      // The gaps of a former replica already limit its part.
      const unbroken = log.completeThrough(part, former.includes(part) ? [] : undefined)
      if (unbroken === part.since) part.status = 'missing'
      // The changes in a gap may still be on a node that the range has left.
      if (unbroken === part.since && !log.isCollected(part.since)) part.replicas++
      part.through = Math.min(part.through, found.through, unbroken)
    }
    return { parts, changes: found.changes.filter(({ key, version }) => version <= spanAt(changed, key)!.through) }
  }

  /** The parts that removed replicas can bring further, as a span list. */
  #formerDrafts(spans: readonly SpanSince[], target: Version): Draft[] {
    const log = this.#context.stateStore.changes
    const drafts: Draft[] = []
    for (const former of log.formerSpans) {
      for (const span of subtractSpans(clipSpans(spans, former), drafts)) {
        const { start, end, since } = span
        const through = Math.min(target, former.through, log.completeThrough(span, former.gaps))
        if (since < former.since || through <= since) continue
        const { rangeId, through: lastChange } = former
        // It does not know the range's replicas, so its `missing` must never be the last word.
        const replicas = this.#context.nodes().length + 1
        drafts.push({ start, end, since, through, status: 'complete', rangeId, replicas, isLeader: false, lastChange })
        drafts.sort(byStart)
      }
    }
    return drafts
  }

  #draftsOf(replica: Replica, spans: readonly SpanSince[], target: Version): Draft[] {
    const { recording, transactions } = replica.state.metadata
    if (recording === undefined || spans.length === 0) return []
    const { lastChange } = recording
    const { rangeId } = replica.descriptor
    const replicas = replica.descriptor.replicas.length
    const closedAt = Math.min(target, this.#closedTimestamps.closedAt(replica))
    return clipSpans(recording.spans, { start: spans[0]!.start, end: spans.at(-1)!.end }).flatMap((recorded) =>
      clipSpans(spans, recorded).map((span): Draft => {
        const { start, end, since } = span
        const reached = Math.min(closedAt, oldestIntent(transactions, span))
        const status = recorded.since > since ? 'unrecorded' : reached < closedAt ? 'locked' : 'complete'
        const through = status === 'unrecorded' ? since : reached
        return { start, end, since, through, status, rangeId, replicas, isLeader: replica.isReadyLeader, lastChange }
      }),
    )
  }
}
