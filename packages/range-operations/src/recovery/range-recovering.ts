import { CordilleraError, type RangeId, type ReplicaId, Semaphore, sleep, unavailable } from '@cordillera/base'
import { encodeDescriptor, isSurvivor, type RangeRecovery, recoveredVersion, spansOverlap } from '@cordillera/ranges'
import { newestOf } from '@cordillera/replicas'
import type { SystemTable } from '@cordillera/router'
import { defineRpc, type Infer, schema } from '@cordillera/rpc'
import * as v from 'valibot'
import type { OperationDeps } from '../leader-calls.js'
import { decideRecovery, RECOVERIES_KEY, readRecoveries } from './recoveries.js'
import {
  assessRecovery,
  type RecoveryAssessment,
  type RecoverySurvey,
  type SurveyedReplica,
  surveyedReplicaSchema,
} from './recovery-assessment.js'
import type { RecoveryMonitor } from './recovery-monitor.js'

export interface RangeRecoveringDeps extends OperationDeps {
  readonly table: SystemTable
  readonly monitor: RecoveryMonitor
}

const SURVEY = defineRpc({
  name: 'survey',
  request: v.object({ rangeId: schema.rangeId, span: v.optional(schema.span) }),
  reply: v.object({
    nodeId: schema.nodeId,
    replica: v.optional(surveyedReplicaSchema),
    reachable: v.array(schema.id),
    /** Other ranges on the node that overlap the span, or that this range has frozen. */
    others: v.array(schema.descriptor),
  }),
  encodeReply: ({ replica, others, ...reply }, protocol) => ({
    ...reply,
    replica: replica && { ...replica, descriptor: encodeDescriptor(replica.descriptor, protocol) },
    others: others.map((one) => encodeDescriptor(one, protocol)),
  }),
})
export type PossibleRecovery = Extract<RecoveryAssessment, { kind: 'possible' }>
type SurveyRequest = Infer<typeof SURVEY.request>
type SurveyReply = Infer<typeof SURVEY.reply>

/** The time that lost nodes get to return before the second survey. */
const GRACE_MS = 3_000

/**
 * Chooses the survivor of a range that lost its majority, when an administrator asks for it.
 *
 * The decision is one compare-and-set in the system range, and `RecoveryMonitor` carries it out. So
 * callers may crash, retry or race. See decisions/0001-recovery-without-a-majority.md.
 */
export class RangeRecovering {
  readonly #deps: RangeRecoveringDeps
  /** All decisions share one row, so concurrent writers would make each other start over. */
  readonly #writing = new Semaphore(1)
  readonly #choices: { survivor: SurveyedReplica; successor: ReplicaId; knownCount: number }[] = []

  constructor(deps: RangeRecoveringDeps) {
    this.#deps = deps
    deps.rpc.handle(SURVEY, (request) => this.#onSurvey(request))
  }

  /**
   * Describes the possible loss, and returns the `after` for {@link recover}. Rejects with
   * `NOT_FOUND`, or with `CONFLICT` if the range must not be recovered or has another fingerprint.
   * Rejects with `UNAVAILABLE` if a node that is up has not answered, or has not caught up.
   */
  async assess(rangeId: RangeId, fingerprint?: string): Promise<{ readonly detail: string; readonly after: number }> {
    const { recoveries } = await readRecoveries(this.#deps.table)
    const { detail, warning } = await this.survivorOf(rangeId, fingerprint)
    return { detail: `${detail} ${warning}`, after: lastOf(recoveries, rangeId)?.version ?? 0 }
  }

  /** Surveys the cluster and picks the survivor. Rejects like {@link assess}. */
  async survivorOf(rangeId: RangeId, fingerprint?: string): Promise<PossibleRecovery & { survey: RecoverySurvey }> {
    const survey = await this.#survey(rangeId)
    return { ...requirePossible(rangeId, survey, fingerprint), survey }
  }

  /**
   * Resolves once the recovered range has a leader, and rejects with `UNAVAILABLE` until then. A
   * decision newer than `after` belongs to this request. Also rejects like {@link assess}.
   */
  async recover(rangeId: RangeId, after: number, fingerprint?: string): Promise<object> {
    const { table, monitor, clock, replicaIds } = this.#deps
    const known = await readRecoveries(table)
    monitor.learn(known.recoveries)
    const decided = lastOf(known.recoveries, rangeId)
    const survey = await this.#survey(rangeId)
    if (decided !== undefined) {
      if (decided.version > after && hasLeader(survey, decided))
        return { nodeId: decided.nodeId, replicaId: decided.successor }
      // The chosen survivor takes over as soon as its node learns of the decision.
      const isThere = survey.replicas.some(({ replicaId, descriptor }) => isSurvivor(replicaId, descriptor, decided))
      if (decided.version > after || isThere) throw inProgress(decided)
    }
    const first = requirePossible(rangeId, survey, fingerprint)
    const successor = await replicaIds.allocate(1)
    await sleep(clock, GRACE_MS)
    const { survivor, fingerprint: again } = await this.survivorOf(rangeId)
    if (again !== first.fingerprint) throw unavailable(`the survivor of range ${rangeId} has changed; try again`)
    this.#choices.push({ survivor, successor, knownCount: known.recoveries.length })
    await this.#writing.run(() => this.#record())
    // The next attempt finds the decision, or starts over.
    throw inProgress({ rangeId, nodeId: survivor.nodeId })
  }

  #onSurvey({ rangeId, span }: SurveyRequest): SurveyReply {
    const { nodeId, replicas, rpc, nodes } = this.#deps
    const others = [...replicas.descriptors()].filter((other) => {
      const isFrozenByIt = other.merge?.kind === 'frozen' && other.merge.leftId === rangeId
      return other.rangeId !== rangeId && (isFrozenByIt || (span !== undefined && spansOverlap(other, span)))
    })
    const reachable = [...nodes()].filter((node) => rpc.canReach(node))
    return { nodeId, replica: this.#replicaHere(rangeId), reachable, others }
  }

  #replicaHere(rangeId: RangeId): SurveyedReplica | undefined {
    const { replicas, stateStore: store, nodeId } = this.#deps
    const replica = replicas.replica(rangeId)
    if (replica !== undefined && !replica.isMember) return undefined
    if (replica?.isRestoring) throw new CordilleraError('UNAVAILABLE', { detail: 'a snapshot is being installed' })
    // A state without an active replica is quarantined, or is being recovered or destroyed.
    const state = replica?.state ?? [...store.replicas.values()].find((one) => one.descriptor.rangeId === rangeId)
    // A replica whose state was lost cannot be the survivor.
    if (state === undefined || (replica === undefined && state.appliedIndex === 0)) return undefined
    const { replicaId, descriptor, appliedIndex, appliedTerm } = state
    const log = replica?.log ?? replicas.registry.quarantined.get(rangeId)?.log
    const reason = replica === undefined ? replicas.registry.quarantined.get(rangeId)?.reason : undefined
    const lastIndex = log?.lastIndex ?? appliedIndex
    return {
      nodeId,
      replicaId,
      descriptor,
      leads: replica?.core.role === 'leader',
      isActive: replica !== undefined,
      isDamaged: log === undefined,
      isDiverged: reason === 'diverged',
      isFailed: reason === 'failed',
      lastIndex,
      lastTerm: log?.termAt(lastIndex) ?? appliedTerm,
      commitIndex: replica?.core.commitIndex ?? appliedIndex,
      appliedIndex,
    }
  }

  async #survey(rangeId: RangeId): Promise<RecoverySurvey> {
    const { nodes, decommissioned } = this.#deps
    const first = await this.#ask({ rangeId })
    const newest = newestOf(first.flatMap(({ replica }) => replica ?? []))
    const reported =
      newest === undefined ? first : await this.#ask({ rangeId, span: { start: newest.start, end: newest.end } })
    return {
      replicas: reported.flatMap(({ replica }) => replica ?? []),
      answered: new Set(reported.map(({ nodeId }) => nodeId)),
      reachable: new Set([...first, ...reported].flatMap(({ nodeId, reachable }) => [nodeId, ...reachable])),
      nodes: [...nodes()].filter((node) => !decommissioned().includes(node)),
      others: reported.flatMap(({ others }) => others),
    }
  }

  async #ask(request: SurveyRequest): Promise<SurveyReply[]> {
    const { rpc, nodes } = this.#deps
    const asked = Array.from(new Set([rpc.self, ...nodes()]), (node) => rpc.tryCall(node, SURVEY, request))
    return (await Promise.all(asked)).filter((reply) => reply !== undefined)
  }

  /** Records all waiting choices in one write, unless a newer decision covers some of their keys. */
  async #record(): Promise<void> {
    const { table, monitor } = this.#deps
    const choices = this.#choices.splice(0)
    if (choices.length === 0) return
    const known = await readRecoveries(table)
    const recoveries = [...known.recoveries]
    for (const { survivor, successor, knownCount } of choices) {
      if (recoveries.slice(knownCount).some((newer) => spansOverlap(newer, survivor.descriptor))) continue
      const version = recoveredVersion(survivor.descriptor.epoch.version, recoveries)
      recoveries.push(decideRecovery(survivor, { successor, version }, recoveries))
    }
    // Rejects with `VERSION_MISMATCH` if another driver has written the row.
    if (recoveries.length > known.recoveries.length) await table.put(RECOVERIES_KEY, recoveries, known.recordVersion)
    monitor.learn(recoveries)
  }
}

function lastOf(recoveries: readonly RangeRecovery[], rangeId: RangeId): RangeRecovery | undefined {
  return recoveries.findLast((one) => one.rangeId === rangeId)
}

function hasLeader({ replicas }: RecoverySurvey, { version }: RangeRecovery): boolean {
  return replicas.some(({ leads, descriptor }) => leads && descriptor.epoch.version >= version)
}

function requirePossible(rangeId: RangeId, survey: RecoverySurvey, fingerprint?: string): PossibleRecovery {
  const assessed = assessRecovery(rangeId, survey, fingerprint)
  if (assessed.kind === 'refused') throw new CordilleraError(assessed.code, { detail: assessed.detail })
  return assessed
}

function inProgress({ rangeId, nodeId }: Pick<RangeRecovery, 'rangeId' | 'nodeId'>): CordilleraError {
  return unavailable(`range ${rangeId} is being recovered on node ${nodeId}`)
}
