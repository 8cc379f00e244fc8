import { assert, type ReplicaId } from '@cordillera/base'
import {
  type ConfChangeStep,
  type Configuration,
  changeConfiguration,
  isJoint,
  isQuorum,
  leaveJoint,
} from '@cordillera/raft-core'
import {
  compareEpochs,
  type Descriptor,
  isNewerDescriptor,
  type ReplicaChange,
  type ReplicaDescriptor,
  type ReplicaType,
} from '@cordillera/ranges'

/**
 * Converts a descriptor to a Raft configuration; `withConfiguration` is the inverse. Descriptors
 * can thus reuse raft-core's rules for membership changes.
 */
export function configurationOf({ replicas }: Descriptor): Configuration {
  const idsOf = (...types: readonly ReplicaType[]): ReplicaId[] =>
    replicas.filter(({ type }) => types.includes(type)).map(({ replicaId }) => replicaId)
  const isJointNow = replicas.some(({ type }) => type === 'incoming' || type === 'outgoing')
  return {
    voters: idsOf('voter', 'incoming'),
    outgoing: isJointNow ? idsOf('voter', 'outgoing') : [],
    learners: idsOf('learner'),
  }
}

/** Applies changes that were validated when they were proposed. */
export function changeDescriptor(descriptor: Descriptor, changes: readonly ReplicaChange[]): Descriptor {
  const next = changeConfiguration(configurationOf(descriptor), stepsOf(changes))
  assert(typeof next !== 'string', 'a change that was proposed can be applied')
  const added = changes.flatMap(({ kind, replicaId, nodeId }) =>
    kind === 'add-learner' ? [{ replicaId, nodeId, type: 'learner' as const }] : [],
  )
  return withConfiguration({ ...descriptor, replicas: [...descriptor.replicas, ...added] }, next)
}

/** Leaves the joint configuration, if there is one. */
export function leaveDescriptor(descriptor: Descriptor): Descriptor {
  const configuration = configurationOf(descriptor)
  return isJoint(configuration) ? withConfiguration(descriptor, leaveJoint(configuration)) : descriptor
}

export function stepsOf(changes: readonly ReplicaChange[]): ConfChangeStep[] {
  return changes.map(({ kind, replicaId }) => ({ kind, replicaId }))
}

function withConfiguration(descriptor: Descriptor, configuration: Configuration): Descriptor {
  const replicas = descriptor.replicas.flatMap((member): ReplicaDescriptor[] => {
    const type = typeOf(configuration, member.replicaId)
    return type === undefined ? [] : [{ ...member, type }]
  })
  const { version, confVersion } = descriptor.epoch
  return { ...descriptor, epoch: { version, confVersion: confVersion + 1 }, replicas }
}

function typeOf(configuration: Configuration, replicaId: ReplicaId): ReplicaType | undefined {
  const { voters, outgoing, learners } = configuration
  const isIncoming = voters.includes(replicaId)
  const isOutgoing = outgoing.includes(replicaId)
  if (isIncoming) return isOutgoing || !isJoint(configuration) ? 'voter' : 'incoming'
  if (isOutgoing) return 'outgoing'
  return learners.includes(replicaId) ? 'learner' : undefined
}

/** A joint configuration needs a majority in both halves. */
export function isQuorumOf(descriptor: Descriptor, counts: (replicaId: ReplicaId) => boolean): boolean {
  return isQuorum(configurationOf(descriptor), counts)
}

/** Like {@link isQuorumOf}, for callers that judge replicas by their descriptors. */
export function isMajority(descriptor: Descriptor, counts: (member: ReplicaDescriptor) => boolean): boolean {
  return isQuorumOf(descriptor, (id) => descriptor.replicas.some((member) => member.replicaId === id && counts(member)))
}

/** The durable descriptor that an active replica has reported. */
export interface KnownDescriptor {
  readonly replicaId: ReplicaId
  readonly descriptor: Descriptor
  /** Some of the replica's data cannot be read. */
  readonly isDamaged?: boolean
}

/**
 * Whether a replica has been removed and its vote will never be needed again.
 *
 * The newest reported configuration must exclude the replica, must not be joint, and must be
 * durable on a quorum. Any future leader then belongs to that quorum or learns the configuration
 * from its votes (see `conf-change.ts` in raft-core).
 *
 * `known` must include the replica's own descriptor, if it has one. Otherwise reports from before
 * it joined would look like a removal.
 */
export function isSurelyRemoved(replicaId: ReplicaId, known: readonly KnownDescriptor[]): boolean {
  const newest = newestOf(known)
  if (newest === undefined || newest.replicas.some((member) => member.replicaId === replicaId)) return false
  const configuration = configurationOf(newest)
  if (isJoint(configuration)) return false
  const knowing = known.filter(({ descriptor }) => compareEpochs(descriptor.epoch, newest.epoch) === 0)
  return isQuorum(configuration, (voter) => knowing.some((one) => one.replicaId === voter))
}

export function newestOf(known: readonly KnownDescriptor[]): Descriptor | undefined {
  let newest: Descriptor | undefined
  for (const { descriptor } of known) {
    if (newest === undefined || isNewerDescriptor(descriptor, newest)) newest = descriptor
  }
  return newest
}
