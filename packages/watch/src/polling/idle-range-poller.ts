import { type NodeId, type RangeId, Semaphore, type Version, waitAtMost } from '@cordillera/base'
import { IDLE_RANGES, type ReplicaActivityReport } from '../messages/watch-rpcs.js'
import type { WatchContext } from '../watch-context.js'
import { type IdleSpan, IdleSpanIndex } from './idle-span-index.js'

/**
 * After this long, idle-range polls go on without a node. Watches then ask about each of its
 * ranges. That costs more, so the wait is as long as the silence that drops a link.
 */
const ABSENT_MS = 1_000

/** A copy of one node's reports. */
class NodeReportCache {
  readonly reports = new Map<RangeId, ReplicaActivityReport>()
  ticket = 0
  /** All the reports held at one moment after this version was issued. 0 between pages. */
  through: Version = 0
  isAsked = false
  /** Idle-range polls do not wait for the node until it has answered in time again. */
  wasLate = false
  /** Whether the reports counted in the last idle-range poll. */
  isPresent = false
}

/** Closes all idle ranges of the cluster with one call to each node (decision 0002). */
export class IdleRangePoller {
  readonly #context: WatchContext
  readonly #copies = new Map<NodeId, NodeReportCache>()
  readonly #turns = new Semaphore(1)
  /** None of these spans ever gets a change after its `since` and up to `#through`. */
  readonly #idle = new IdleSpanIndex()
  #through: Version = 0
  #wanted: Version = 0
  /** The ranges that must be decided again before `#through` rises. */
  #undecided = new Set<RangeId>()

  constructor(context: WatchContext) {
    this.#context = context
  }

  /** Spans that are idle up to `target`, which must have been issued. See `IdleSpanIndex.list`. */
  async idleSpans(since: Version, target: Version): Promise<IdleSpan[]> {
    this.#wanted = Math.max(this.#wanted, target)
    if (this.#through < target) await this.#turns.run(async () => this.#through < target && this.#callAll(this.#wanted))
    return this.#idle.list(since)
  }

  async #callAll(through: Version): Promise<void> {
    const { clock, nodes } = this.#context
    const calls = nodes().map((node) => {
      const call = this.#call(node, through)
      return this.#copies.get(node)!.wasLate ? waitAtMost(clock, 0, call) : call
    })
    await waitAtMost(clock, ABSENT_MS, Promise.all(calls))
    for (const copy of this.#copies.values()) {
      const isPresent = copy.through === through
      if (isPresent !== copy.isPresent) for (const rangeId of copy.reports.keys()) this.#undecided.add(rangeId)
      copy.isPresent = isPresent
    }
    const present = [...this.#copies].filter(([, { isPresent }]) => isPresent)
    const rangeIds = [...this.#undecided]
    const spans = rangeIds.flatMap((rangeId) => decideIdle(rangeId, present))
    this.#undecided = new Set(this.#idle.replace(rangeIds, spans).map(({ rangeId }) => rangeId))
    this.#through = through
  }

  async #call(node: NodeId, through: Version): Promise<void> {
    const copy = this.#copies.getOrInsertComputed(node, () => new NodeReportCache())
    if (copy.isAsked) return
    copy.isAsked = true
    const lateAtMs = this.#context.clock.now() + ABSENT_MS
    while (copy.through < through) {
      const reply = await this.#context.rpc.tryCall(node, IDLE_RANGES, { through, ticket: copy.ticket })
      if (reply === undefined) break
      if (reply.isFirst) for (const rangeId of copy.reports.keys()) this.#note(copy, rangeId, null)
      for (const [rangeId, report] of reply.reports) this.#note(copy, rangeId, report)
      copy.ticket = reply.ticket
      copy.through = reply.hasMore ? 0 : through
    }
    copy.isAsked = false
    copy.wasLate = this.#context.clock.now() >= lateAtMs
  }

  #note({ reports }: NodeReportCache, rangeId: RangeId, report: ReplicaActivityReport | null): void {
    if (report === null) reports.delete(rangeId)
    else reports.set(rangeId, report)
    this.#undecided.add(rangeId)
  }
}

/** The spans of a range whose leader is idle, if a quorum is still in that leader's term. */
function decideIdle(rangeId: RangeId, copies: readonly [NodeId, NodeReportCache][]): IdleSpan[] {
  const holders = copies.filter(([, { reports }]) => reports.has(rangeId))
  const reports = holders.map(([, copy]) => copy.reports.get(rangeId)!)
  return reports.flatMap(({ term, idle }, i) => {
    const agreeing = reports.filter((peer) => peer.term === term && idle?.voters.includes(peer.replicaId))
    if (idle === undefined || 2 * agreeing.length <= idle.voters.length) return []
    return idle.spans.map((span) => ({ rangeId, leader: holders[i]![0], ...span }))
  })
}
