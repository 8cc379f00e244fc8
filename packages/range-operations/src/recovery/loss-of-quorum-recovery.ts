import { CordilleraError, type RangeId, type ReplicaId, Semaphore, sleep, unavailable } from '@cordillera/base'
import { encodeDescriptor, isSurvivor, type RangeRecovery, recoveredVersion, spansOverlap } from '@cordillera/ranges'
import { newestOf } from '@cordillera/replicas'
import type { SystemTable } from '@cordillera/router'
import { defineRpc, type Infer, schema } from '@cordillera/rpc'
import * as v from 'valibot'
import type { OperationDeps } from '../range-leader-rpcs.js'
import { decideRecovery, RECOVERIES_KEY, readRecoveries } from './recoveries.js'
import {
  assessRecovery,
  type PolledReplica,
  polledReplicaSchema,
  type RecoveryAssessment,
  type RecoveryPoll,
} from './recovery-assessment.js'
import type { RecoveryDecisionApplier } from './recovery-decision-applier.js'

export interface LossOfQuorumRecoveryDeps extends OperationDeps {
  readonly table: SystemTable
  readonly applier: RecoveryDecisionApplier
}

const RECOVERY_POLL = defineRpc({
  name: 'recovery-poll',
  request: v.object({ rangeId: schema.rangeId, span: v.optional(schema.span) }),
  reply: v.object({
    nodeId: schema.nodeId,
    replica: v.optional(polledReplicaSchema),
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
type PollRequest = Infer<typeof RECOVERY_POLL.request>
type PollReply = Infer<typeof RECOVERY_POLL.reply>

/** The time that lost nodes get to return before the second poll. */
const GRACE_MS = 3_000

/**
 * Chooses the survivor of a range that lost its majority, when an administrator asks for it.
 *
 * The decision is one compare-and-set in the system range, and `RecoveryDecisionApplier` carries it
 * out. So callers may crash, retry or race. See decisions/0001-recovery-without-a-majority.md.
 *
 * CockroachDB's loss-of-quorum recovery and TiKV's unsafe recovery solve the same problem. Here the
 * survivor starts a new Raft group, and the lost nodes may return.
 */
export class LossOfQuorumRecovery {
  readonly #deps: LossOfQuorumRecoveryDeps
  /** All decisions share one row, so concurrent writers would make each other start over. */
  readonly #writing = new Semaphore(1)
  readonly #choices: { survivor: PolledReplica; successor: ReplicaId; knownCount: number }[] = []

  constructor(deps: LossOfQuorumRecoveryDeps) {
    this.#deps = deps
    deps.rpc.handle(RECOVERY_POLL, (request) => this.#onPoll(request))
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

  /** Polls the cluster and picks the survivor. Rejects like {@link assess}. */
  async survivorOf(rangeId: RangeId, fingerprint?: string): Promise<PossibleRecovery & { poll: RecoveryPoll }> {
    const poll = await this.#poll(rangeId)
    return { ...requirePossible(rangeId, poll, fingerprint), poll }
  }

  /**
   * Resolves once the recovered range has a leader, and rejects with `UNAVAILABLE` until then. A
   * decision newer than `after` belongs to this request. Also rejects like {@link assess}.
   */
  async recover(rangeId: RangeId, after: number, fingerprint?: string): Promise<object> {
    const { table, applier, clock, replicaIds } = this.#deps
    const known = await readRecoveries(table)
    applier.learn(known.recoveries)
    const decided = lastOf(known.recoveries, rangeId)
    const poll = await this.#poll(rangeId)
    if (decided !== undefined) {
      if (decided.version > after && hasLeader(poll, decided))
        return { nodeId: decided.nodeId, replicaId: decided.successor }
      // The chosen survivor takes over as soon as its node learns of the decision.
      const isThere = poll.replicas.some(({ replicaId, descriptor }) => isSurvivor(replicaId, descriptor, decided))
      if (decided.version > after || isThere) throw inProgress(decided)
    }
    const first = requirePossible(rangeId, poll, fingerprint)
    const successor = await replicaIds.allocate(1)
    await sleep(clock, GRACE_MS)
    const { survivor, fingerprint: again } = await this.survivorOf(rangeId)
    if (again !== first.fingerprint) throw unavailable(`the survivor of range ${rangeId} has changed; try again`)
    this.#choices.push({ survivor, successor, knownCount: known.recoveries.length })
    await this.#writing.run(() => this.#record())
    // The next attempt finds the decision, or starts over.
    throw inProgress({ rangeId, nodeId: survivor.nodeId })
  }

  #onPoll({ rangeId, span }: PollRequest): PollReply {
    const { nodeId, replicas, rpc, nodes } = this.#deps
    const others = [...replicas.descriptors()].filter((other) => {
      const isFrozenByIt = other.merge?.kind === 'frozen' && other.merge.leftId === rangeId
      return other.rangeId !== rangeId && (isFrozenByIt || (span !== undefined && spansOverlap(other, span)))
    })
    const reachable = [...nodes()].filter((node) => rpc.canReach(node))
    return { nodeId, replica: this.#replicaHere(rangeId), reachable, others }
  }

  #replicaHere(rangeId: RangeId): PolledReplica | undefined {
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

  async #poll(rangeId: RangeId): Promise<RecoveryPoll> {
    const { nodes, decommissioned } = this.#deps
    const first = await this.#callNodes({ rangeId })
    const newest = newestOf(first.flatMap(({ replica }) => replica ?? []))
    const reported =
      newest === undefined ? first : await this.#callNodes({ rangeId, span: { start: newest.start, end: newest.end } })
    return {
      replicas: reported.flatMap(({ replica }) => replica ?? []),
      answered: new Set(reported.map(({ nodeId }) => nodeId)),
      reachable: new Set([...first, ...reported].flatMap(({ nodeId, reachable }) => [nodeId, ...reachable])),
      nodes: [...nodes()].filter((node) => !decommissioned().includes(node)),
      others: reported.flatMap(({ others }) => others),
    }
  }

  async #callNodes(request: PollRequest): Promise<PollReply[]> {
    const { rpc, nodes } = this.#deps
    const asked = Array.from(new Set([rpc.self, ...nodes()]), (node) => rpc.tryCall(node, RECOVERY_POLL, request))
    return (await Promise.all(asked)).filter((reply) => reply !== undefined)
  }

  /** Records all waiting choices in one write, unless a newer decision covers some of their keys. */
  async #record(): Promise<void> {
    const { table, applier } = this.#deps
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
    applier.learn(recoveries)
  }
}

function lastOf(recoveries: readonly RangeRecovery[], rangeId: RangeId): RangeRecovery | undefined {
  return recoveries.findLast((one) => one.rangeId === rangeId)
}

function hasLeader({ replicas }: RecoveryPoll, { version }: RangeRecovery): boolean {
  return replicas.some(({ leads, descriptor }) => leads && descriptor.epoch.version >= version)
}

function requirePossible(rangeId: RangeId, poll: RecoveryPoll, fingerprint?: string): PossibleRecovery {
  const assessed = assessRecovery(rangeId, poll, fingerprint)
  if (assessed.kind === 'refused') throw new CordilleraError(assessed.code, { detail: assessed.detail })
  return assessed
}

function inProgress({ rangeId, nodeId }: Pick<RangeRecovery, 'rangeId' | 'nodeId'>): CordilleraError {
  return unavailable(`range ${rangeId} is being recovered on node ${nodeId}`)
}
