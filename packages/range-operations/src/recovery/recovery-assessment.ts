import type { NodeId, RangeId } from '@cordillera/base'
import { type Descriptor, LOCKS_SPAN, spansOverlap } from '@cordillera/ranges'
import { isQuorumOf, newestOf } from '@cordillera/replicas'
import { type Infer, schema } from '@cordillera/rpc'
import * as v from 'valibot'

export type PolledReplica = Infer<typeof polledReplicaSchema>

export const polledReplicaSchema = v.object({
  nodeId: schema.nodeId,
  replicaId: schema.replicaId,
  descriptor: schema.descriptor,
  leads: v.boolean(),
  /** The replica votes and may lead. */
  isActive: v.boolean(),
  /** Its log is damaged, so only its applied state is left. */
  isDamaged: v.boolean(),
  /** Its data differed from that of a majority. */
  isDiverged: v.boolean(),
  /** An exception has stopped it until its node restarts. */
  isFailed: v.boolean(),
  lastTerm: schema.count,
  lastIndex: schema.count,
  commitIndex: schema.count,
  appliedIndex: schema.count,
})

export interface RecoveryPoll {
  /** Replicas that consider themselves members of the range. */
  readonly replicas: readonly PolledReplica[]
  readonly answered: ReadonlySet<NodeId>
  /** Nodes that any responding node can reach. */
  readonly reachable: ReadonlySet<NodeId>
  readonly nodes: readonly NodeId[]
  /** Other ranges that overlap this one, or that it has frozen. */
  readonly others: readonly Descriptor[]
}

export type RecoveryAssessment =
  | { readonly kind: 'refused'; readonly code: 'NOT_FOUND' | 'CONFLICT' | 'UNAVAILABLE'; readonly detail: string }
  | {
      readonly kind: 'possible'
      readonly survivor: PolledReplica
      readonly fingerprint: string
      /** Describes the survivor, and the risks of this range alone. */
      readonly detail: string
      /** The same for every range, so a list needs to say it only once. */
      readonly warning: string
    }

/**
 * Picks the survivor and describes the possible loss. Refuses if the range may still elect a
 * leader, or if its keys may belong to another live range. Also refuses unless the fingerprint is
 * the `confirmed` one. It changes with the survivor, its log, and every split, merge or recovery.
 */
export function assessRecovery(rangeId: RangeId, poll: RecoveryPoll, confirmed?: string): RecoveryAssessment {
  const { replicas } = poll
  const newest = newestOf(replicas)
  // A replica that was removed may be reported until it is destroyed.
  const members = replicas.filter(({ replicaId }) => newest?.replicas.some((member) => member.replicaId === replicaId))
  if (newest === undefined || members.length === 0) {
    const silent = [...poll.reachable].filter((node) => !poll.answered.has(node))
    if (silent.length > 0) return refuse(rangeId, notYet(`may be on ${listNodes(silent)}, which did not answer`))
    const detail = `no reachable node has a replica of range ${rangeId}`
    return { kind: 'refused', code: 'NOT_FOUND', detail }
  }
  const survivor = mostUpToDate(members)
  const fingerprint = [survivor.replicaId, newest.epoch.version, survivor.lastTerm, survivor.lastIndex].join('-')
  const refusal = refusalOf(newest, members, survivor, poll)
  if (refusal !== undefined) return refuse(rangeId, refusal)
  if ((confirmed ?? fingerprint) !== fingerprint)
    return refuse(rangeId, no('has changed since it was listed; list it again'))
  const detail = describeLoss(newest, survivor, poll)
  return { kind: 'possible', survivor, fingerprint, detail, warning: warningOf(poll) }
}

interface Refusal {
  readonly code: 'CONFLICT' | 'UNAVAILABLE'
  /** Continues the words "range 7". */
  readonly reason: string
}

const no = (reason: string): Refusal => ({ code: 'CONFLICT', reason })
const notYet = (reason: string): Refusal => ({ code: 'UNAVAILABLE', reason })

function refuse(rangeId: RangeId, { code, reason }: Refusal): RecoveryAssessment {
  return { kind: 'refused', code, detail: `range ${rangeId} ${reason}` }
}

/** Follows Raft's log order (section 5.4.1), except that diverged replicas come last. */
function mostUpToDate(members: readonly PolledReplica[]): PolledReplica {
  return members.reduce((best, one) => (compareLogs(one, best) > 0 ? one : best))
}

function compareLogs(a: PolledReplica, b: PolledReplica): number {
  if (a.isDiverged !== b.isDiverged) return a.isDiverged ? -1 : 1
  if (a.lastTerm !== b.lastTerm) return a.lastTerm - b.lastTerm
  if (a.lastIndex !== b.lastIndex) return a.lastIndex - b.lastIndex
  if (a.isActive !== b.isActive) return a.isActive ? 1 : -1
  return a.appliedIndex - b.appliedIndex
}

function refusalOf(
  newest: Descriptor,
  members: readonly PolledReplica[],
  survivor: PolledReplica,
  { replicas, answered, reachable, others }: RecoveryPoll,
): Refusal | undefined {
  const leader = replicas.find(({ leads }) => leads)
  if (leader !== undefined) return no(`has a leader on node ${leader.nodeId}; there is nothing to recover`)
  const active = members.filter(({ isActive }) => isActive)
  if (isQuorumOf(newest, (voter) => active.some(({ replicaId }) => replicaId === voter))) {
    return no('has most of its replicas and will soon elect a leader')
  }
  // The survivor would apply the same entries, and the intact logs of the others would be given up.
  const failed = members.filter(({ isFailed }) => isFailed).map(({ nodeId }) => nodeId)
  if (failed.length > 0) {
    return no(
      `has failed with an exception on ${listNodes(failed)}, which a recovery cannot repair. Keep the data directories, and run cordillera doctor`,
    )
  }
  const silent = newest.replicas.find(({ nodeId, type }) => {
    return type !== 'learner' && reachable.has(nodeId) && !answered.has(nodeId)
  })
  if (silent !== undefined)
    return notYet(`has a voter on node ${silent.nodeId}, which can be reached but did not answer`)
  if (newest.merge !== undefined) return no('is being merged, and the lost nodes may have completed the merge')
  const part = others.find((one) => {
    const isOther = one.rangeId !== newest.rangeId && spansOverlap(one, newest)
    return isOther && one.epoch.version > newest.epoch.version
  })
  if (part !== undefined) return no(`has keys that now belong to range ${part.rangeId}`)
  const isAsNew = survivor.descriptor.epoch.version === newest.epoch.version
  const committed = Math.max(...active.map(({ commitIndex }) => commitIndex), 0)
  const isLagging = survivor.isActive && survivor.appliedIndex < Math.min(committed, survivor.lastIndex)
  if (!isAsNew || isLagging) return notYet('has not applied all committed entries yet')
  return undefined
}

function describeLoss(newest: Descriptor, survivor: PolledReplica, { others }: RecoveryPoll): string {
  const { nodeId, replicaId, isDamaged, lastTerm, lastIndex, appliedIndex } = survivor
  const voters = newest.replicas.filter(({ type }) => type !== 'learner')
  const lost = voters.filter((member) => member.replicaId !== replicaId)
  const base = isDamaged
    ? `the data of replica ${replicaId} on node ${nodeId}, which has applied entry ${lastIndex} but has a damaged log`
    : `replica ${replicaId} on node ${nodeId}, whose log ends with entry ${lastIndex} of term ${lastTerm}`
  const without = lost.length === 0 ? '' : `, without ${listNodes(lost.map((member) => member.nodeId))}`
  const unapplied = lastIndex - appliedIndex
  const entries = unapplied === 1 ? '1 entry' : `${unapplied} entries`
  const frozen = others.filter(({ merge }) => merge?.kind === 'frozen' && merge.leftId === newest.rangeId)
  return [
    `range ${newest.rangeId} would continue from ${base}${without}.`,
    ...(survivor.isDiverged ? ['That replica differs from the others, so its data may be wrong.'] : []),
    ...(spansOverlap(newest, LOCKS_SPAN) ? ['A lock may have two holders until its time to live is over.'] : []),
    ...(unapplied > 0 ? [`Its last ${entries} may never have been acknowledged, but will take effect.`] : []),
    ...[...new Set(frozen.map(({ rangeId }) => rangeId))].map((rightId) => {
      return `Range ${rightId} is frozen by a merge with it. If the lost nodes completed the merge, their later writes to its keys are lost.`
    }),
  ].join(' ')
}

function warningOf({ answered, nodes }: RecoveryPoll): string {
  const loss =
    'Writes that were acknowledged without the surviving replica are lost, even if clients have read them. The other replicas are abandoned.'
  const gone = nodes.filter((node) => !answered.has(node))
  if (gone.length === 0) return loss
  return `${loss} Unreachable: ${listNodes(gone)}. If any of them comes back, its copies of recovered ranges are deleted.`
}

function listNodes(nodes: readonly NodeId[]): string {
  const sorted = [...new Set(nodes)].sort((a, b) => a - b)
  return `${sorted.length === 1 ? 'node' : 'nodes'} ${sorted.join(', ')}`
}
