import { type Clock, CordilleraError, type NodeId, type RangeId, sleep } from '@cordillera/base'
import { encodeDescriptor, isSurvivor, type RangeRecovery, recoveredVersion, spansOverlap } from '@cordillera/ranges'
import { newestOf, type Replicas } from '@cordillera/replicas'
import type { IdAllocator } from '@cordillera/router'
import { type Calls, defineCall, type Infer, schema } from '@cordillera/rpc'
import type { StateStore } from '@cordillera/storage'
import * as v from 'valibot'
import type { KnownRecoveries, RecoveriesTable } from './recoveries.js'
import {
  assessRecovery,
  type RecoveryAssessment,
  type RecoverySurvey,
  type SurveyedReplica,
  surveyedReplicaSchema,
} from './recovery-assessment.js'
import type { RecoveryWatch } from './recovery-watch.js'

/**
 * Decides, by a person's word, which replica a range without a majority goes on from, and waits until it does.
 *
 * The decision is one record of the system range, written only over what its writer has seen; what follows is done by whoever
 * learns of it (`RecoveryWatch`). So whoever asks may die, or ask twice, or not be alone. As long as the replica that was decided on
 * can be reached there is no other decision; one that replaces it has a higher version, by which it is given up.
 */
export interface RangeRecoveringDeps {
  readonly nodeId: NodeId
  readonly replicas: Replicas
  readonly state: Pick<StateStore, 'replicas'>
  readonly calls: Calls
  readonly clock: Clock
  readonly table: RecoveriesTable
  readonly watch: RecoveryWatch
  /** Every node of the cluster, as far as is known. */
  nodes(): Iterable<NodeId>
  readonly replicaIds: Pick<IdAllocator, 'allocate'>
}

const SURVEY = defineCall({
  name: 'survey',
  request: v.object({ rangeId: schema.rangeId, span: v.optional(schema.span) }),
  reply: v.object({
    nodeId: schema.nodeId,
    replica: v.optional(surveyedReplicaSchema),
    reachable: v.array(schema.id),
    /** Other ranges on the node that overlap the span, or that this range has frozen. */
    others: v.array(schema.descriptor),
  }),
  encodeReply: ({ replica, others, ...reply }) => ({
    ...reply,
    replica: replica && { ...replica, descriptor: encodeDescriptor(replica.descriptor) },
    others: others.map(encodeDescriptor),
  }),
})
type SurveyRequest = Infer<typeof SURVEY.request>
type SurveyReply = Infer<typeof SURVEY.reply>

/** What was lost is looked for again after so long, before anything is decided. */
const WATCH_MS = 3_000

export class RangeRecovering {
  readonly #deps: RangeRecoveringDeps

  constructor(deps: RangeRecoveringDeps) {
    this.#deps = deps
    deps.calls.handle(SURVEY, (request) => this.#onSurvey(request))
  }

  /**
   * What may be lost, for a person, and what {@link recover} is to be told. Rejects with `NOT_FOUND`, and with `CONFLICT` when the
   * range must not be recovered.
   */
  async assess(rangeId: RangeId): Promise<{ readonly detail: string; readonly after: number }> {
    const { recoveries } = await this.#deps.table.read()
    const { detail } = possible(assessRecovery(rangeId, await this.#survey(rangeId)))
    return { detail, after: lastOf(recoveries, rangeId)?.version ?? 0 }
  }

  /** The replica that the range could go on from, and what was found. Rejects as {@link assess}. */
  async survivorOf(
    rangeId: RangeId,
  ): Promise<{ readonly survivor: SurveyedReplica; readonly detail: string; readonly survey: RecoverySurvey }> {
    const survey = await this.#survey(rangeId)
    const { survivor, detail } = possible(assessRecovery(rangeId, survey))
    return { survivor, detail, survey }
  }

  /**
   * One try. Resolves to where the range goes on, once it has a leader there. Rejects with `UNAVAILABLE` while that is on its way,
   * otherwise as {@link assess}, having done nothing. A decision that is newer than `after` is the one that was asked for.
   */
  async recover(rangeId: RangeId, after: number): Promise<object> {
    const { table, watch } = this.#deps
    const known = await table.read()
    watch.learn(known.recoveries)
    const decided = lastOf(known.recoveries, rangeId)
    const survey = await this.#survey(rangeId)
    if (decided !== undefined) {
      if (decided.version > after && isLed(survey, decided))
        return { nodeId: decided.nodeId, replicaId: decided.successor }
      // The replica that was decided on goes on by itself, as soon as its node knows of it.
      const isThere = survey.replicas.some(({ replicaId, descriptor }) => isSurvivor(replicaId, descriptor, decided))
      if (decided.version > after || isThere) throw inProgress(decided)
    }
    const recovery = await this.#decide(rangeId, known, possible(assessRecovery(rangeId, survey)).survivor)
    watch.learn(await table.add(known, recovery))
    throw inProgress(recovery)
  }

  #onSurvey({ rangeId, span }: SurveyRequest): SurveyReply {
    const { nodeId, replicas, calls, nodes } = this.#deps
    const others = [...replicas.descriptors()].filter((other) => {
      const isFrozenByIt = other.merge?.kind === 'frozen' && other.merge.leftId === rangeId
      return other.rangeId !== rangeId && (isFrozenByIt || (span !== undefined && spansOverlap(other, span)))
    })
    const reachable = [...nodes()].filter((node) => calls.canReach(node))
    return { nodeId, replica: this.#replicaHere(rangeId), reachable, others }
  }

  #replicaHere(rangeId: RangeId): SurveyedReplica | undefined {
    const { replicas, state: store, nodeId } = this.#deps
    const replica = replicas.replica(rangeId)
    if (replica !== undefined && !replica.isMember) return undefined
    if (replica?.isRestoring) throw new CordilleraError('UNAVAILABLE', { detail: 'a snapshot is being installed' })
    // Silenced, or about to go on as another one, or to go.
    const state = replica?.state ?? [...store.replicas.values()].find((one) => one.descriptor.rangeId === rangeId)
    // A replica whose state was lost cannot be the survivor.
    if (state === undefined || (replica === undefined && state.appliedIndex === 0)) return undefined
    const { replicaId, descriptor, appliedIndex, appliedTerm } = state
    const log = replica?.log ?? replicas.registry.quarantined.get(rangeId)?.log
    const isDiverged = replica === undefined && replicas.registry.quarantined.get(rangeId)?.reason === 'diverged'
    const lastIndex = log?.lastIndex ?? appliedIndex
    return {
      nodeId,
      replicaId,
      descriptor,
      leads: replica?.core.role === 'leader',
      takesPart: replica !== undefined,
      isDamaged: log === undefined,
      isDiverged,
      lastIndex,
      lastTerm: log?.termAt(lastIndex) ?? appliedTerm,
      commitIndex: replica?.core.commitIndex ?? appliedIndex,
      appliedIndex,
    }
  }

  async #survey(rangeId: RangeId): Promise<RecoverySurvey> {
    const { nodes } = this.#deps
    const first = await this.#ask({ rangeId })
    const newest = newestOf(first.flatMap(({ replica }) => replica ?? []))
    const reported =
      newest === undefined ? first : await this.#ask({ rangeId, span: { start: newest.start, end: newest.end } })
    return {
      replicas: reported.flatMap(({ replica }) => replica ?? []),
      answered: new Set(reported.map(({ nodeId }) => nodeId)),
      reachable: new Set([...first, ...reported].flatMap(({ nodeId, reachable }) => [nodeId, ...reachable])),
      nodes: [...nodes()],
      others: reported.flatMap(({ others }) => others),
    }
  }

  async #ask(request: SurveyRequest): Promise<SurveyReply[]> {
    const { calls, nodes } = this.#deps
    const asked = Array.from(new Set([calls.self, ...nodes()]), (node) => calls.tryAsk(node, SURVEY, request))
    return (await Promise.all(asked)).filter((reply) => reply !== undefined)
  }

  /** What was lost stays lost for a while; then the survivor is decided on, if it is the same. */
  async #decide(rangeId: RangeId, known: KnownRecoveries, survivor: SurveyedReplica): Promise<RangeRecovery> {
    const { clock, replicaIds } = this.#deps
    const { replicaId, nodeId, descriptor } = survivor
    const successor = await replicaIds.allocate(1)
    await sleep(clock, WATCH_MS)
    const again = possible(assessRecovery(rangeId, await this.#survey(rangeId))).survivor
    if (again.replicaId !== replicaId || again.descriptor.epoch.version !== descriptor.epoch.version) {
      throw new CordilleraError('UNAVAILABLE', { detail: `what is left of range ${rangeId} has changed meanwhile` })
    }
    const { start, end, epoch } = descriptor
    const version = recoveredVersion(epoch.version, known.recoveries)
    return { rangeId, start, end, from: epoch.version, version, survivor: replicaId, nodeId, successor }
  }
}

function lastOf(recoveries: readonly RangeRecovery[], rangeId: RangeId): RangeRecovery | undefined {
  return recoveries.findLast((one) => one.rangeId === rangeId)
}

function isLed({ replicas }: RecoverySurvey, { version }: RangeRecovery): boolean {
  return replicas.some(({ leads, descriptor }) => leads && descriptor.epoch.version >= version)
}

function possible(assessed: RecoveryAssessment): Extract<RecoveryAssessment, { kind: 'possible' }> {
  if (assessed.kind === 'refused') throw new CordilleraError(assessed.code, { detail: assessed.detail })
  return assessed
}

function inProgress({ rangeId, nodeId }: RangeRecovery): CordilleraError {
  return new CordilleraError('UNAVAILABLE', { detail: `range ${rangeId} is about to go on, on node ${nodeId}` })
}
