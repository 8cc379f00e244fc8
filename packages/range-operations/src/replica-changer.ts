import { type CordilleraError, conflict, type NodeId, type RangeId, type ReplicaId } from '@cordillera/base'
import type { ReplicaChange, ReplicaDescriptor } from '@cordillera/ranges'
import type { Replica } from '@cordillera/replicas'
import { schema } from '@cordillera/rpc'
import * as v from 'valibot'
import { PerKeyTryLock } from './per-key-try-lock.js'
import { defineStep, type OperationDeps } from './range-leader-rpcs.js'
import {
  decideAddition,
  decideRemoval,
  decideReplacement,
  isSuperseded,
  type ReplacementGoal,
  type ReplicaChangeStep,
  type VoterCondition,
} from './replica-change-steps.js'

const outcomes = ['done', 'impossible', 'unsafe', 'superseded'] as const
type Progress = (typeof outcomes)[number] | 'running' | 'copying'

const rangeOf = ({ rangeId }: { readonly rangeId: RangeId }): RangeId => rangeId
const rangeAndNode = v.object({ rangeId: schema.rangeId, nodeId: schema.nodeId })
const leaving = { replicaId: schema.replicaId, from: v.exactOptional(schema.nodeId) }
const removal = v.object({ rangeId: schema.rangeId, ...leaving, votersLeft: schema.id })
const replacement = v.object({ ...rangeAndNode.entries, ...leaving })
const ADD = defineStep({ name: 'add-replica', request: rangeAndNode, outcomes, rangeOf })
const REMOVE = defineStep({ name: 'remove-replica', request: removal, outcomes, rangeOf })
const REPLACE = defineStep({ name: 'replace', request: replacement, outcomes, rangeOf })
const TRANSFER = defineStep({ name: 'transfer', request: rangeAndNode, outcomes, rangeOf })

const SUPERSEDED: ReplicaChangeStep = { kind: 'superseded' }

/**
 * Adds, removes and replaces replicas, and transfers leaderships. If the caller stops asking, a
 * change stops halfway, which does the range no harm. Impossible changes reject with `CONFLICT`.
 *
 * A caller that wants a replica off its node names that node as `from`. The change then fails if a
 * repair replaces the replica in place first.
 */
export class ReplicaChanger {
  readonly #deps: OperationDeps
  readonly #adding = new PerKeyTryLock<RangeId>()

  constructor(deps: OperationDeps) {
    this.#deps = deps
    const { leaders, rpc } = deps
    const canReach = (node: NodeId) => rpc.canReach(node)
    // The target need not be reachable yet, because it gets no vote until it has caught up.
    const healthFor = (target: NodeId) => (node: NodeId) =>
      (node === target || canReach(node)) && deps.replicas.storeMonitor.isHealthy(node)
    const conditionOf = (leader: Replica, { nodeId, replicaId }: ReplicaDescriptor): VoterCondition => {
      if (!deps.replicas.storeMonitor.isHealthy(nodeId)) return 'unhealthy'
      return leader.lag.isCaughtUp(replicaId) ? 'fit' : 'behind'
    }
    leaders.handle(ADD, (leader, { nodeId }) =>
      this.#step(leader, () =>
        decideAddition(leader.descriptor, nodeId, (peer) => isCaughtUp(leader, peer), healthFor(nodeId)),
      ),
    )
    leaders.handle(REMOVE, (leader, { replicaId, from, votersLeft }) =>
      this.#step(leader, () =>
        isSuperseded(leader.descriptor, replicaId, from)
          ? SUPERSEDED
          : decideRemoval(leader.descriptor, {
              replicaId,
              leader: leader.replicaId,
              votersLeft,
              isReachable: canReach,
              conditionOf: (member) => conditionOf(leader, member),
            }),
      ),
    )
    leaders.handle(REPLACE, async (leader, goal) => {
      if (isActiveOnTarget(leader, goal)) {
        // A quiescent leader would never notice a quarantine. The replica's node asks again.
        leader.wake()
        return 'impossible'
      }
      const decide = () =>
        isSuperseded(leader.descriptor, goal.replicaId, goal.from)
          ? SUPERSEDED
          : decideReplacement(leader.descriptor, goal, (peer) => isCaughtUp(leader, peer), healthFor(goal.nodeId))
      return this.#step(leader, decide, 'replica-added')
    })
    leaders.handle(TRANSFER, (leader, { nodeId }) => this.#transfer(leader, nodeId))
  }

  /** Resolves once the range has a voter on the node. */
  async add(rangeId: RangeId, nodeId: NodeId, timeoutMs: number): Promise<void> {
    const outcome = await this.#deps.leaders.run(ADD, { rangeId, nodeId }, timeoutMs)
    if (outcome === 'unsafe') throw unhealthyTarget(rangeId, nodeId)
  }

  /** Removes the replica if at least `votersLeft` voters remain, and most of them are reachable. */
  async remove(
    rangeId: RangeId,
    replicaId: ReplicaId,
    votersLeft: number,
    timeoutMs: number,
    from?: NodeId,
  ): Promise<void> {
    const request = { rangeId, replicaId, votersLeft, ...(from !== undefined && { from }) }
    const outcome = await this.#deps.leaders.run(REMOVE, request, timeoutMs)
    if (outcome === 'done') return
    if (outcome === 'superseded') throw superseded(rangeId, replicaId)
    const problem =
      outcome === 'unsafe'
        ? 'no reachable majority of healthy nodes; bring its nodes back, or add a replica first'
        : `fewer than ${votersLeft} voters`
    throw conflict(`without replica ${replicaId}, range ${rangeId} would have ${problem}`)
  }

  /** Replaces the replica with a new one on the node. Resolves once the old one is removed. */
  async replace(
    rangeId: RangeId,
    replicaId: ReplicaId,
    nodeId: NodeId,
    timeoutMs: number,
    from?: NodeId,
  ): Promise<void> {
    const request = { rangeId, replicaId, nodeId, ...(from !== undefined && { from }) }
    const outcome = await this.#deps.leaders.run(REPLACE, request, timeoutMs)
    if (outcome === 'superseded') throw superseded(rangeId, replicaId)
    if (outcome === 'unsafe') throw unhealthyTarget(rangeId, nodeId)
    if (outcome !== 'done') throw conflict(`node ${nodeId} already has a voter of range ${rangeId}`)
  }

  /** Resolves once the node leads the range. */
  async transfer(rangeId: RangeId, nodeId: NodeId, timeoutMs: number): Promise<void> {
    const outcome = await this.#deps.leaders.run(TRANSFER, { rangeId, nodeId }, timeoutMs)
    if (outcome !== 'done') throw conflict(`range ${rangeId} has no voter on node ${nodeId}`)
  }

  async #step(leader: Replica, decide: () => ReplicaChangeStep, event = 'replicas-resized'): Promise<Progress> {
    const { replicas, replicaIds } = this.#deps
    const { rangeId } = leader.descriptor
    const step = decide()
    switch (step.kind) {
      case 'done':
      case 'impossible':
      case 'unsafe':
      case 'superseded':
        // A deposed leader may have a stale descriptor.
        return (await replicas.confirm(rangeId)) && decide().kind === step.kind ? step.kind : 'running'
      case 'add':
        await this.#adding.run(rangeId, async () => {
          const replicaId = await replicaIds.allocate(1)
          // If another leader added a learner meanwhile, either it shows here or Raft refuses ours.
          if (decide().kind !== 'add') return
          this.#propose(leader, event, [{ kind: 'add-learner', replicaId, nodeId: step.nodeId }])
        })
        break
      case 'change':
        this.#propose(leader, event, step.changes)
        break
      case 'swap': {
        // Try to hand over first, because removing a leader can cost an election timeout.
        const isLeaving = step.changes.some(({ replicaId }) => replicaId === leader.replicaId)
        if (isLeaving && replicas.leaderships.move(leader, 'leaving') === 'moving') break
        this.#propose(leader, 'replica-swapped', step.changes)
        break
      }
      case 'hand-over':
        replicas.leaderships.move(leader, 'leaving')
        break
      case 'wait':
        if (replicas.isCopying(leader)) return 'copying'
    }
    return 'running'
  }

  #propose(leader: Replica, event: string, changes: readonly ReplicaChange[]): void {
    const result = leader.proposeChanges(changes)
    this.#deps.logger.info(event, {
      rangeId: leader.descriptor.rangeId,
      changes: changes.map(({ kind, replicaId }) => `${kind} ${replicaId}`),
      outcome: result.kind === 'refused' ? result.reason : `at ${result.index}`,
    })
  }

  async #transfer(leader: Replica, target: NodeId): Promise<Progress> {
    const { replicas, leaders, nodeId: self } = this.#deps
    if (target === self) return leaders.confirmed(leader, 'done')
    const hasVoter = leader.descriptor.replicas.some(({ nodeId, type }) => nodeId === target && type === 'voter')
    if (!hasVoter) return leaders.confirmed(leader, 'impossible')
    replicas.leaderships.move(leader, 'operator', target)
    return 'running'
  }
}

/** An active replica leaves no room for a successor on its own node. */
function isActiveOnTarget(leader: Replica, { replicaId, nodeId }: ReplacementGoal): boolean {
  const isThere = leader.descriptor.replicas.some(
    (member) => member.replicaId === replicaId && member.nodeId === nodeId,
  )
  return isThere && (replicaId === leader.replicaId || leader.isResponsive(replicaId))
}

/** A quiescent leader keeps the progress of a peer that it has lost, so the peer must reply again. */
function isCaughtUp(leader: Replica, peer: ReplicaId): boolean {
  if (peer === leader.replicaId) return true
  const progress = leader.core.progressOf(peer)
  if (progress?.state !== 'replicate') return false
  if (!progress.recentlyActive) leader.wake()
  return progress.recentlyActive && leader.lag.isCaughtUp(peer)
}

function unhealthyTarget(rangeId: RangeId, nodeId: NodeId): CordilleraError {
  return conflict(
    `node ${nodeId} is unhealthy, and range ${rangeId} would lose its healthy majority; choose another node`,
  )
}

function superseded(rangeId: RangeId, replicaId: ReplicaId): CordilleraError {
  return conflict(`a repair has replaced replica ${replicaId} of range ${rangeId} on the same node; try again`)
}
