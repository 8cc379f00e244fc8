import type { RebalanceCopy } from '@cordillera/api'
import { isoTime, type NodeId, type RangeId } from '@cordillera/base'
import { schema } from '@cordillera/rpc'
import * as v from 'valibot'
import type { ActivePlacementDriver } from '../driver/active-placement-driver.js'
import { command } from '../driver/commands.js'
import type { PlacementContext } from '../placement-context.js'
import { copiedBytes } from '../rules/cluster-state.js'

type CopyProgress = Pick<RebalanceCopy, 'stage' | 'bytesSent'>

/** Short, because a status waits for the slowest leader. */
const TIMEOUT_MS = 500
const UNKNOWN: CopyProgress = { stage: 'unknown', bytesSent: 0 }

const PROGRESS = command(
  'copy-progress',
  v.array(v.object({ rangeId: schema.rangeId, to: schema.nodeId })),
  v.array(v.object({ stage: v.picklist(['waiting', 'sending', 'finishing', 'unknown']), bytesSent: schema.amount })),
  TIMEOUT_MS,
)

/**
 * Lists the replicas that operators are copying. Only a range's leader knows how far its snapshot
 * is, so the driver asks the leaders when somebody wants to know. Heartbeats carry none of it.
 */
export class SnapshotProgressLookup {
  readonly #deps: Pick<PlacementContext, 'rpc' | 'replicas'>

  constructor(deps: Pick<PlacementContext, 'rpc' | 'replicas'>) {
    this.#deps = deps
    deps.rpc.handle(PROGRESS, (copies) => copies.map(({ rangeId, to }) => this.#progressOf(rangeId, to)))
  }

  /** Oldest first. Makes one call to each node that sends a copy. */
  async list(active: Pick<ActivePlacementDriver, 'operators' | 'reportedRanges'>): Promise<RebalanceCopy[]> {
    const running = new Map<RangeId, Omit<RebalanceCopy, 'bytes' | keyof CopyProgress>>()
    for (const { operatorId, state, task, startedAtMs } of active.operators.list()) {
      if (state !== 'running' || task.kind !== 'change-replicas' || task.add === undefined) continue
      const { rangeId, from = null, add: to } = task
      running.set(rangeId, { operatorId, rangeId, from, to, startedAt: isoTime(startedAtMs) })
    }
    if (running.size === 0) return []

    const byLeader = new Map<NodeId, RebalanceCopy[]>()
    for (const range of active.reportedRanges()) {
      const copy = running.get(range.descriptor.rangeId)
      if (copy === undefined) continue
      byLeader.getOrInsertComputed(range.leader, () => []).push({ ...copy, bytes: copiedBytes(range), ...UNKNOWN })
    }
    const answers = await Promise.all([...byLeader].map(([leader, copies]) => this.#withProgress(leader, copies)))
    return answers.flat().sort((a, b) => a.operatorId - b.operatorId)
  }

  async #withProgress(leader: NodeId, copies: readonly RebalanceCopy[]): Promise<RebalanceCopy[]> {
    const request = copies.map(({ rangeId, to }) => ({ rangeId, to }))
    const progress = await this.#deps.rpc.tryCall(leader, PROGRESS, request)
    return copies.map((copy, i) => ({ ...copy, ...progress?.[i] }))
  }

  #progressOf(rangeId: RangeId, to: NodeId): CopyProgress {
    const { replicas } = this.#deps
    const replica = replicas.replica(rangeId)
    if (replica === undefined) return UNKNOWN
    const bytesSent = replicas.snapshotBytesSent(replica, to) ?? 0
    if (bytesSent > 0) return { stage: 'sending', bytesSent }
    // A repair in place adds its learner beside the damaged voter.
    const members = replica.descriptor.replicas.filter(({ nodeId }) => nodeId === to)
    const learner = members.find(({ type }) => type === 'learner')
    if (learner === undefined && members.length > 0) return { stage: 'finishing', bytesSent }
    if (replica.core.role !== 'leader') return UNKNOWN
    const isInstalled = learner !== undefined && (replica.core.progressOf(learner.replicaId)?.matchIndex ?? 0) > 0
    return { stage: isInstalled ? 'finishing' : 'waiting', bytesSent }
  }
}
