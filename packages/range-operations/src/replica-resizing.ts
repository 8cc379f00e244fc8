import { CordilleraError, type Logger, type NodeId, type RangeId, type ReplicaId } from '@cordillera/base'
import type { Replica, Replicas } from '@cordillera/replicas'
import type { IdAllocator } from '@cordillera/router'
import { type Calls, schema } from '@cordillera/rpc'
import * as v from 'valibot'
import { defineStep, type LeaderCalls, type Undecided } from './leader-calls.js'
import { isCaughtUp } from './replica-replacement.js'
import { decideAddition, decideRemoval, type ResizingStep } from './resizing.js'

/**
 * Gives a range a replica more, or takes one away, and hands its leadership over: like `ReplicaReplacement`, each question to the
 * range's leader moves it one step further, and where it stands is in the range.
 */
export interface ReplicaResizingDeps {
  readonly nodeId: NodeId
  readonly replicas: Replicas
  readonly calls: Calls
  readonly leaders: LeaderCalls
  readonly logger: Logger
  readonly replicaIds: Pick<IdAllocator, 'allocate'>
}

type Answer = 'done' | 'impossible' | 'unsafe'

const outcomes: readonly Answer[] = ['done', 'impossible', 'unsafe']
const rangeOf = ({ rangeId }: { readonly rangeId: RangeId }): RangeId => rangeId
const rangeAndNode = v.object({ rangeId: schema.rangeId, nodeId: schema.nodeId })
const removal = v.object({ rangeId: schema.rangeId, replicaId: schema.replicaId, votersLeft: schema.id })
const ADD = defineStep({ name: 'add-replica', request: rangeAndNode, outcomes, rangeOf })
const REMOVE = defineStep({ name: 'remove-replica', request: removal, outcomes, rangeOf })
const TRANSFER = defineStep({ name: 'transfer', request: rangeAndNode, outcomes, rangeOf })

export class ReplicaResizing {
  readonly #deps: ReplicaResizingDeps
  /** For which an id is being allocated. */
  readonly #adding = new Set<RangeId>()

  constructor(deps: ReplicaResizingDeps) {
    this.#deps = deps
    const { leaders, calls } = deps
    leaders.handle(ADD, async (leader, { nodeId }) => {
      const decide = () => decideAddition(leader.descriptor, nodeId, (peer) => isCaughtUp(leader, peer))
      if (decide().kind !== 'add') return this.#step(leader, decide)
      await this.#add(leader, nodeId, decide)
      return 'running'
    })
    leaders.handle(REMOVE, (leader, { replicaId, votersLeft }) => {
      const canReach = (node: NodeId) => calls.canReach(node)
      return this.#step(leader, () =>
        decideRemoval(leader.descriptor, replicaId, leader.replicaId, votersLeft, canReach),
      )
    })
    leaders.handle(TRANSFER, (leader, { nodeId }) => this.#handOver(leader, nodeId))
  }

  /** Resolves when the range has a voter on the node. Rejects with `UNAVAILABLE` when it has not after `timeoutMs`. */
  async add(rangeId: RangeId, nodeId: NodeId, timeoutMs: number): Promise<void> {
    await this.#deps.leaders.run(ADD, { rangeId, nodeId }, timeoutMs)
  }

  /**
   * Resolves when the range does not have the replica. Rejects with `CONFLICT` when fewer than `votersLeft` voters would be left
   * of it, or could decide on nothing because they cannot be reached; as {@link add}.
   */
  async remove(rangeId: RangeId, replicaId: ReplicaId, votersLeft: number, timeoutMs: number): Promise<void> {
    const answer = await this.#deps.leaders.run(REMOVE, { rangeId, replicaId, votersLeft }, timeoutMs)
    if (answer === 'unsafe') {
      const detail = `without replica ${replicaId}, range ${rangeId} would have no reachable majority; bring its nodes back, or add a replica first`
      throw new CordilleraError('CONFLICT', { detail })
    }
    if (answer === 'impossible') {
      const detail = `without replica ${replicaId} range ${rangeId} has fewer than ${votersLeft} voters`
      throw new CordilleraError('CONFLICT', { detail })
    }
  }

  /** Resolves when the range is led on the node. Rejects with `CONFLICT` when it has no voter there; as {@link add}. */
  async transfer(rangeId: RangeId, nodeId: NodeId, timeoutMs: number): Promise<void> {
    const answer = await this.#deps.leaders.run(TRANSFER, { rangeId, nodeId }, timeoutMs)
    if (answer === 'impossible') {
      throw new CordilleraError('CONFLICT', { detail: `range ${rangeId} has no voter on node ${nodeId}` })
    }
  }

  async #step(replica: Replica, decide: () => ResizingStep): Promise<Answer | Undecided> {
    const { replicas } = this.#deps
    const { rangeId } = replica.descriptor
    const step = decide()
    if (step.kind === 'done' || step.kind === 'impossible' || step.kind === 'unsafe') {
      // A deposed leader may know of less.
      return (await replicas.confirm(rangeId)) && decide().kind === step.kind ? step.kind : 'running'
    }
    if (step.kind === 'change') this.#propose(replica, step.changes)
    else if (step.kind === 'hand-over') replicas.leaderships.move(replica, 'leaving')
    return 'running'
  }

  async #add(replica: Replica, nodeId: NodeId, decide: () => ResizingStep): Promise<void> {
    const { rangeId } = replica.descriptor
    if (this.#adding.has(rangeId)) return
    this.#adding.add(rangeId)
    try {
      const replicaId = await this.#deps.replicaIds.allocate(1)
      if (decide().kind === 'add') this.#propose(replica, [{ kind: 'add-learner', replicaId, nodeId }])
    } finally {
      this.#adding.delete(rangeId)
    }
  }

  #propose(replica: Replica, changes: Parameters<Replica['proposeChanges']>[0]): void {
    const result = replica.proposeChanges(changes)
    const outcome = result.kind === 'refused' ? result.reason : `at ${result.index}`
    const { rangeId } = replica.descriptor
    this.#deps.logger.info('replicas-resized', { rangeId, changes: changes.map(({ kind }) => kind), outcome })
  }

  async #handOver(replica: Replica, nodeId: NodeId): Promise<Answer | Undecided> {
    const { replicas, nodeId: self } = this.#deps
    const { rangeId, replicas: places } = replica.descriptor
    const hasVoter = places.some((place) => place.nodeId === nodeId && place.type === 'voter')
    const answer = nodeId === self ? 'done' : hasVoter ? undefined : 'impossible'
    if (answer === undefined) replicas.leaderships.move(replica, 'operator', nodeId)
    else if (await replicas.confirm(rangeId)) return answer
    return 'running'
  }
}
