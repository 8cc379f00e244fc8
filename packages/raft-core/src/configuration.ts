import type { ReplicaId } from '@cordillera/base'

/**
 * The members of a group (thesis, chapter 4). In a joint configuration, every decision needs a
 * majority of both `voters` and `outgoing`. Learners receive the log but do not count towards a
 * quorum. No list has duplicates, and a learner appears in neither list of voters.
 */
export interface Configuration {
  readonly voters: readonly ReplicaId[]
  /** The voters of the previous configuration. Empty unless the configuration is joint. */
  readonly outgoing: readonly ReplicaId[]
  readonly learners: readonly ReplicaId[]
}

/** Removal is permanent: replica ids are never reused. */
export interface ConfChangeStep {
  readonly kind: 'add-learner' | 'promote' | 'remove'
  readonly replicaId: ReplicaId
}

/** Why {@link changeConfiguration} found a change invalid. */
export type ConfChangeError = 'empty' | 'joint' | 'repeated' | 'present' | 'absent' | 'no-learner' | 'no-voters'

/**
 * Applies all `steps` at once. Any change of voters yields a joint configuration, even for a single
 * voter. This avoids single-server changes (thesis 4.1), whose proof had a flaw (raft-dev 2015).
 */
export function changeConfiguration(
  configuration: Configuration,
  steps: readonly ConfChangeStep[],
): Configuration | ConfChangeError {
  const { voters, learners } = configuration
  if (steps.length === 0) return 'empty'
  if (isJoint(configuration)) return 'joint'
  const nextVoters = new Set(voters)
  const nextLearners = new Set(learners)
  const named = new Set<ReplicaId>()
  for (const { kind, replicaId } of steps) {
    if (named.has(replicaId)) return 'repeated'
    named.add(replicaId)
    if (kind === 'add-learner') {
      if (nextVoters.has(replicaId) || nextLearners.has(replicaId)) return 'present'
      nextLearners.add(replicaId)
    } else if (kind === 'promote') {
      if (!nextLearners.delete(replicaId)) return 'no-learner'
      nextVoters.add(replicaId)
    } else if (!nextVoters.delete(replicaId) && !nextLearners.delete(replicaId)) return 'absent'
  }
  if (nextVoters.size === 0) return 'no-voters'
  const changesVoters = nextVoters.size !== voters.length || voters.some((id) => !nextVoters.has(id))
  return { voters: [...nextVoters], outgoing: changesVoters ? voters : [], learners: [...nextLearners] }
}

export function leaveJoint({ voters, learners }: Configuration): Configuration {
  return { voters, outgoing: [], learners }
}

export function isVoter(configuration: Configuration, replicaId: ReplicaId): boolean {
  return configuration.voters.includes(replicaId) || configuration.outgoing.includes(replicaId)
}

export function isJoint(configuration: Configuration): boolean {
  return configuration.outgoing.length > 0
}

/** All members except `self`, without duplicates. Voters come before learners. */
export function peersOf({ voters, outgoing, learners }: Configuration, self: ReplicaId): ReplicaId[] {
  const peers = new Set([...voters, ...outgoing, ...learners])
  peers.delete(self)
  return [...peers]
}
