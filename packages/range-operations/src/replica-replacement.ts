import { CordilleraError, type Logger, type NodeId, type RangeId, type ReplicaId } from '@cordillera/base'
import type { Replica, Replicas } from '@cordillera/replicas'
import type { IdAllocator } from '@cordillera/router'
import { schema } from '@cordillera/rpc'
import * as v from 'valibot'
import { defineStep, type LeaderCalls, type Undecided } from './leader-calls.js'
import { decideReplacement, type ReplacementGoal, type ReplacementStep } from './replacement.js'

/**
 * Replaces a replica of a range by one on another node, or on the same, step by step (see `decideReplacement`).
 *
 * Whoever wants it asks the range's leader, again and again, until it is done; each question moves it one step further. The
 * leader keeps nothing: where it stands is in the range's descriptor, so it goes on under any leader, and who asks may be
 * someone else as well. That it stops half-way when nobody asks any more is the price; the range is none the worse.
 */
export interface ReplicaReplacementDeps {
  readonly replicas: Replicas
  readonly leaders: LeaderCalls
  readonly logger: Logger
  readonly replicaIds: Pick<IdAllocator, 'allocate'>
}

/** `impossible`: another voter of the range is there. */
type Answer = 'done' | 'impossible'

const REPLACE = defineStep({
  name: 'replace',
  request: v.object({ rangeId: schema.rangeId, replicaId: schema.replicaId, nodeId: schema.nodeId }),
  outcomes: ['done', 'impossible'],
  rangeOf: ({ rangeId }) => rangeId,
})

/** A successor that lacks no more than this is swapped in. */
const LAG_ENTRIES_MAX = 1_024

export class ReplicaReplacement {
  readonly #deps: ReplicaReplacementDeps
  /** Ranges for which an id is being allocated. */
  readonly #adding = new Set<RangeId>()

  constructor(deps: ReplicaReplacementDeps) {
    this.#deps = deps
    deps.leaders.handle(REPLACE, (leader, goal) => this.#step(leader, goal))
  }

  /**
   * Resolves when the range does not have the replica any more. Rejects with `CONFLICT` when another voter of the range is on
   * the node, and with `UNAVAILABLE` when it is not done after `timeoutMs`: it may go on all the same.
   */
  async replace(rangeId: RangeId, replicaId: ReplicaId, nodeId: NodeId, timeoutMs: number): Promise<void> {
    const answer = await this.#deps.leaders.run(REPLACE, { rangeId, replicaId, nodeId }, timeoutMs)
    if (answer === 'done') return
    throw new CordilleraError('CONFLICT', { detail: `node ${nodeId} already has a voter of range ${rangeId}` })
  }

  async #step(replica: Replica, goal: ReplacementGoal): Promise<Answer | Undecided> {
    const { rangeId } = replica.descriptor
    if (isHealthyHere(replica, goal)) return 'impossible'
    const step = decide(replica, goal)
    if (step.kind === 'done' || step.kind === 'impossible') {
      // A deposed leader may know of less: who still leads has applied what was committed when it was asked.
      if (!(await this.#deps.replicas.confirm(rangeId)) || decide(replica, goal).kind !== step.kind) return 'running'
      return step.kind
    }
    if (step.kind === 'add') await this.#add(replica, goal)
    if (step.kind === 'swap' && !this.#tryHandOver(replica, goal))
      this.#propose(replica, 'replica-swapped', step.changes)
    return 'running'
  }

  /** A leader hands over before it is replaced, because removing a leader can cost an election timeout. */
  #tryHandOver(replica: Replica, goal: ReplacementGoal): boolean {
    return goal.replicaId === replica.replicaId && this.#deps.replicas.leaderships.move(replica, 'leaving') === 'moving'
  }

  async #add(replica: Replica, goal: ReplacementGoal): Promise<void> {
    const { rangeId } = replica.descriptor
    if (this.#adding.has(rangeId)) return
    this.#adding.add(rangeId)
    try {
      const replicaId = await this.#deps.replicaIds.allocate(1)
      // Meanwhile another leader may have been asked, and have added one: that is applied here, or this is refused.
      if (decide(replica, goal).kind !== 'add') return
      this.#propose(replica, 'replica-added', [{ kind: 'add-learner', replicaId, nodeId: goal.nodeId }])
    } finally {
      this.#adding.delete(rangeId)
    }
  }

  #propose(replica: Replica, event: string, changes: Parameters<Replica['proposeChanges']>[0]): void {
    const { rangeId } = replica.descriptor
    const result = replica.proposeChanges(changes)
    const outcome = result.kind === 'refused' ? result.reason : `at ${result.index}`
    this.#deps.logger.info(event, {
      rangeId,
      changes: changes.map(({ kind, replicaId }) => `${kind} ${replicaId}`),
      outcome,
    })
  }
}

/** What takes part leaves no room for a successor on its own node. */
function isHealthyHere(replica: Replica, { replicaId, nodeId }: ReplacementGoal): boolean {
  const isHere = replica.descriptor.replicas.some((place) => place.replicaId === replicaId && place.nodeId === nodeId)
  return isHere && (replicaId === replica.replicaId || replica.core.progressOf(replicaId)?.recentlyActive === true)
}

function decide(replica: Replica, goal: ReplacementGoal): ReplacementStep {
  return decideReplacement(replica.descriptor, goal, (peer) => isCaughtUp(replica, peer))
}

/** Whether the peer lacks no more than what it gets while it is swapped in. */
export function isCaughtUp({ core, replicaId }: Replica, peer: ReplicaId): boolean {
  if (peer === replicaId) return true
  const progress = core.progressOf(peer)
  return progress?.state === 'replicate' && core.lastIndex - progress.matchIndex <= LAG_ENTRIES_MAX
}
