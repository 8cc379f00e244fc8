import type { NodeId, RangeId, Version } from '@cordillera/base'
import { isFrozen } from '@cordillera/ranges'
import type { Replica } from '@cordillera/replicas'
import { IDLE_RANGES, type ReplicaActivityReport } from '../messages/watch-rpcs.js'
import type { WatchContext } from '../watch-context.js'

/** Keeps replies small, and the turns that make them short. */
const REPORTS_MAX = 512

/** Tells each caller which reports have changed since its last idle-range poll (decision 0002). */
export class IdleRangeReporter {
  readonly #context: WatchContext
  readonly #reports = new Map<RangeId, ReplicaActivityReport>()
  /** A caller that shows the ticket of its last reply has all reports but the unsent ones. */
  readonly #callers = new Map<NodeId, { readonly ticket: number; readonly unsent: Set<RangeId> }>()
  /** Shared by all leaders whose report says that they are idle. */
  readonly #maxReadTimestamp = { at: 0 }

  constructor(context: WatchContext) {
    this.#context = context
    context.rpc.handle(IDLE_RANGES, ({ through, ticket }, from) => this.#answer(from, through, ticket))
  }

  /** Bounds the memory for callers that stay away. */
  onSecond(): void {
    if (this.#maxReadTimestamp.at > 0) this.#refresh()
    for (const [node, { unsent }] of this.#callers) if (unsent.size > this.#reports.size) this.#callers.delete(node)
  }

  /** Must not yield, or a leader could propose after its report, but at or below `through`. */
  #answer(from: NodeId, through: Version, shown: number) {
    const { random } = this.#context
    this.#refresh()
    this.#maxReadTimestamp.at = Math.max(this.#maxReadTimestamp.at, through)
    const caller = this.#callers.get(from)
    const isFirst = caller?.ticket !== shown
    const unsent = isFirst ? new Set(this.#reports.keys()) : caller.unsent
    const reports: [RangeId, ReplicaActivityReport | null][] = []
    for (const rangeId of unsent) {
      unsent.delete(rangeId)
      if (reports.push([rangeId, this.#reports.get(rangeId) ?? null]) === REPORTS_MAX) break
    }
    const ticket = 1 + random.u32() * 2 ** 20 + random.below(2 ** 20)
    this.#callers.set(from, { ticket, unsent })
    return { ticket, isFirst, reports, hasMore: unsent.size > 0 }
  }

  #refresh(): void {
    const { replicas } = this.#context
    for (const rangeId of replicas.takeTouched()) {
      const replica = replicas.replica(rangeId)
      const report = replica && reportOf(replica)
      replica?.order.shareMaxReadTimestamp(report?.idle && this.#maxReadTimestamp)
      if (JSON.stringify(report) === JSON.stringify(this.#reports.get(rangeId))) continue
      if (report === undefined) this.#reports.delete(rangeId)
      else this.#reports.set(rangeId, report)
      for (const { unsent } of this.#callers.values()) unsent.add(rangeId)
    }
  }
}

function reportOf({
  replicaId,
  term,
  isReadyLeader,
  descriptor,
  core,
  state,
}: Replica): ReplicaActivityReport | undefined {
  const { recording, transactions } = state.metadata
  if (recording === undefined) return undefined
  const isJoint = descriptor.replicas.some(({ type }) => type === 'incoming' || type === 'outgoing')
  const isBusy = state.appliedIndex < core.lastIndex || transactions.hasIntents
  if (!isReadyLeader || isBusy || isJoint || isFrozen(descriptor)) return { replicaId, term }
  const voters = descriptor.replicas.filter(({ type }) => type === 'voter').map((member) => member.replicaId)
  const spans = recording.spans.map((span) => ({ ...span, since: Math.max(span.since, recording.lastChange) }))
  return { replicaId, term, idle: { voters, spans } }
}
