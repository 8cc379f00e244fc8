import type { NodeId, RangeId } from '@cordillera/base'
import { type Descriptor, LOCKS_SPAN, spansOverlap } from '@cordillera/ranges'
import { isQuorumOf, newestOf } from '@cordillera/replicas'
import { type Infer, schema } from '@cordillera/rpc'
import * as v from 'valibot'

export type SurveyedReplica = Infer<typeof surveyedReplicaSchema>

export const surveyedReplicaSchema = v.object({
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
  lastTerm: schema.count,
  lastIndex: schema.count,
  commitIndex: schema.count,
  appliedIndex: schema.count,
})

export interface RecoverySurvey {
  /** Replicas that consider themselves members of the range. */
  readonly replicas: readonly SurveyedReplica[]
  readonly answered: ReadonlySet<NodeId>
  /** Nodes that any responding node can reach. */
  readonly reachable: ReadonlySet<NodeId>
  readonly nodes: readonly NodeId[]
  /** Other ranges that overlap this one, or that it has frozen. */
  readonly others: readonly Descriptor[]
}

export type RecoveryAssessment =
  | { readonly kind: 'refused'; readonly code: 'NOT_FOUND' | 'CONFLICT'; readonly detail: string }
  | {
      readonly kind: 'possible'
      readonly survivor: SurveyedReplica
      readonly fingerprint: string
      readonly detail: string
    }

/**
 * Picks the survivor and describes the possible loss. Refuses if the range may still elect a
 * leader, or if its keys may belong to another live range. Also refuses unless the fingerprint is
 * the `confirmed` one. It changes with the survivor, its log, and every split, merge or recovery.
 */
export function assessRecovery(rangeId: RangeId, survey: RecoverySurvey, confirmed?: string): RecoveryAssessment {
  const { replicas } = survey
  const newest = newestOf(replicas)
  // A replica that was removed may be reported until it is destroyed.
  const members = replicas.filter(({ replicaId }) => newest?.replicas.some((place) => place.replicaId === replicaId))
  if (newest === undefined || members.length === 0) {
    const detail = `no reachable node has a replica of range ${rangeId}`
    return { kind: 'refused', code: 'NOT_FOUND', detail }
  }
  const survivor = mostUpToDate(members)
  const fingerprint = [survivor.replicaId, newest.epoch.version, survivor.lastTerm, survivor.lastIndex].join('-')
  const change = (confirmed ?? fingerprint) === fingerprint ? undefined : 'has changed since it was listed; try again'
  const refusal = refusalOf(newest, members, survivor, survey) ?? change
  if (refusal !== undefined) return { kind: 'refused', code: 'CONFLICT', detail: `range ${rangeId} ${refusal}` }
  return { kind: 'possible', survivor, fingerprint, detail: describeLoss(newest, survivor, survey) }
}

/** Follows Raft's log order (section 5.4.1), except that diverged replicas come last. */
function mostUpToDate(members: readonly SurveyedReplica[]): SurveyedReplica {
  return members.reduce((best, one) => (compareLogs(one, best) > 0 ? one : best))
}

function compareLogs(a: SurveyedReplica, b: SurveyedReplica): number {
  if (a.isDiverged !== b.isDiverged) return a.isDiverged ? -1 : 1
  if (a.lastTerm !== b.lastTerm) return a.lastTerm - b.lastTerm
  if (a.lastIndex !== b.lastIndex) return a.lastIndex - b.lastIndex
  if (a.isActive !== b.isActive) return a.isActive ? 1 : -1
  return a.appliedIndex - b.appliedIndex
}

function refusalOf(
  newest: Descriptor,
  members: readonly SurveyedReplica[],
  survivor: SurveyedReplica,
  { replicas, answered, reachable, others }: RecoverySurvey,
): string | undefined {
  const leader = replicas.find(({ leads }) => leads)
  if (leader !== undefined) return `has a leader on node ${leader.nodeId}; there is nothing to recover`
  const active = members.filter(({ isActive }) => isActive)
  if (isQuorumOf(newest, (voter) => active.some(({ replicaId }) => replicaId === voter))) {
    return 'has most of its replicas and will soon elect a leader'
  }
  const silent = newest.replicas.find(({ nodeId, type }) => {
    return type !== 'learner' && reachable.has(nodeId) && !answered.has(nodeId)
  })
  if (silent !== undefined)
    return `has a voter on node ${silent.nodeId}, which can be reached but did not answer; try again`
  if (newest.merge !== undefined) return 'is being merged, and the lost nodes may have completed the merge'
  const part = others.find((one) => {
    const isOther = one.rangeId !== newest.rangeId && spansOverlap(one, newest)
    return isOther && one.epoch.version > newest.epoch.version
  })
  if (part !== undefined) return `has keys that now belong to range ${part.rangeId}`
  const isAsNew = survivor.descriptor.epoch.version === newest.epoch.version
  const committed = Math.max(...active.map(({ commitIndex }) => commitIndex), 0)
  const isLagging = survivor.isActive && survivor.appliedIndex < Math.min(committed, survivor.lastIndex)
  if (!isAsNew || isLagging) return 'has not applied all committed entries yet; try again in a moment'
  return undefined
}

function describeLoss(
  newest: Descriptor,
  survivor: SurveyedReplica,
  { answered, nodes, others }: RecoverySurvey,
): string {
  const { nodeId, replicaId, isDamaged, lastTerm, lastIndex, appliedIndex } = survivor
  const voters = newest.replicas.filter(({ type }) => type !== 'learner')
  const lost = voters.filter((place) => place.replicaId !== replicaId)
  const gone = nodes.filter((node) => !answered.has(node))
  const base = isDamaged
    ? `the data of replica ${replicaId} on node ${nodeId}, which has applied entry ${lastIndex}; its log is damaged`
    : `replica ${replicaId} on node ${nodeId}, whose log ends with entry ${lastIndex} of term ${lastTerm}`
  const unapplied = lastIndex - appliedIndex
  const entries = unapplied === 1 ? '1 entry' : `${unapplied} entries`
  const frozen = others.filter(({ merge }) => merge?.kind === 'frozen' && merge.leftId === newest.rangeId)
  return [
    `range ${newest.rangeId} would continue from ${base}.`,
    ...(survivor.isDiverged ? ['That replica differs from the others, so its data may be wrong.'] : []),
    'Writes that were acknowledged without it are lost, even if clients have read them.',
    ...(spansOverlap(newest, LOCKS_SPAN) ? ['A lock may have two holders until its time to live is over.'] : []),
    ...(unapplied > 0 ? [`Its last ${entries} may never have been acknowledged, but will take effect.`] : []),
    ...[...new Set(frozen.map(({ rangeId }) => rangeId))].map((rightId) => {
      return `Range ${rightId} is frozen by a merge with it. If the lost nodes completed the merge, their later writes to its keys are lost.`
    }),
    `The replicas on ${listNodes(lost.map((place) => place.nodeId))} are abandoned.`,
    ...(gone.length === 0
      ? []
      : [`Unreachable: ${listNodes(gone)}. If any of them comes back, its copy of this range is deleted.`]),
  ].join(' ')
}

function listNodes(nodes: readonly NodeId[]): string {
  const sorted = [...new Set(nodes)].sort((a, b) => a - b)
  return `${sorted.length === 1 ? 'node' : 'nodes'} ${sorted.join(', ')}`
}
