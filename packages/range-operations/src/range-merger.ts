import {
  assert,
  CordilleraError,
  conflict,
  logInternalError,
  type NodeId,
  type RangeId,
  sleep,
  waitAtMost,
} from '@cordillera/base'
import {
  type AdminCommand,
  areAligned,
  type Descriptor,
  describeMergeObstacle,
  encodeDescriptor,
  isFrozenBy,
  type MergeObstacle,
  spanContains,
} from '@cordillera/ranges'
import type { Replica } from '@cordillera/replicas'
import { defineRpc, type Infer, type RpcMethod, schema } from '@cordillera/rpc'
import * as v from 'valibot'
import { PerKeyTryLock } from './per-key-try-lock.js'
import {
  defineStep,
  type LeaderStep,
  type OperationDeps,
  STEP_TIMEOUT_MS,
  UNDECIDED,
  type UndecidedStatus,
} from './range-leader-rpcs.js'

/** `attempt` identifies one merge. Each attempt has a higher number than all earlier ones. */
const attemptSchema = v.object({ leftId: schema.rangeId, rightId: schema.rangeId, attempt: schema.id })
type Attempt = Infer<typeof attemptSchema>

/**
 * - `impossible`: the ranges are not neighbours on the same stores.
 * - `busy`: another merge is running.
 * - `unreachable`: a store is down, and a merge needs all of them.
 */
const OUTCOMES = ['done', 'aborted', 'impossible', 'busy', 'unreachable'] as const
type MergeOutcome = (typeof OUTCOMES)[number]
type Progress = MergeOutcome | MergeObstacle | UndecidedStatus
const STATES = ['absorbing', 'aborted', 'ended'] as const
type AttemptState = (typeof STATES)[number]

/** `key` is the first key of the right range. */
const goalSchema = v.object({ ...attemptSchema.entries, key: v.string() })
type MergeGoal = Infer<typeof goalSchema>
const obstacleSchema = v.object({ kind: v.picklist(['unhealthy', 'lagging']), nodeId: schema.nodeId })

/** Unlike the other steps, it can name a node in its outcome. */
const MERGE: LeaderStep<MergeGoal, MergeOutcome | MergeObstacle> = {
  name: 'merge',
  request: goalSchema,
  reply: v.union([v.picklist([...OUTCOMES, ...UNDECIDED]), obstacleSchema]),
  timeoutMs: STEP_TIMEOUT_MS,
  rangeOf: ({ leftId }) => leftId,
}

const atLeft = { request: attemptSchema, rangeOf: ({ leftId }: Attempt) => leftId }
const atRight = { request: attemptSchema, rangeOf: ({ rightId }: Attempt) => rightId }
const STATE = defineStep({ name: 'merge-state', ...atLeft, outcomes: STATES })
const ABORT = defineStep({ name: 'abort-merge', ...atLeft, outcomes: STATES })
const REFUSE = defineStep({ name: 'refuse-merge', ...atLeft, outcomes: STATES })
const FREEZE = defineStep({ name: 'freeze', ...atRight, outcomes: ['frozen', 'refused'] })
const THAW = defineStep({ name: 'thaw', ...atRight, outcomes: ['thawed', 'refused'] })

/** How long a store may take for each of the two flushes before a merge. Both fit into one step. */
const FLUSH_MS = 2_000
/**
 * The stores have this long to confirm a freeze, plus twice the time that the same work took just
 * before it. So a distant or busy cluster gets more time than a quick one.
 */
const FREEZE_TIMEOUT_MS_MIN = 500
/** The interval at which a merge looks whether a store has applied an entry. */
const POLL_MS = 20

/** The right range if the attempt has durably frozen it on the node, or else null. */
const FROZEN = defineRpc({
  name: 'frozen',
  request: attemptSchema,
  reply: v.nullable(schema.descriptor),
  encodeReply: (right, protocol) => right && encodeDescriptor(right, protocol),
  timeoutMs: 3_000,
})

/**
 * Has a store apply a range's log up to `index`, and flush. The reply is the applied index, or null
 * if the store did not get that far in time.
 */
const FLUSH = defineRpc({
  name: 'flush',
  request: v.object({ rangeId: schema.rangeId, index: schema.count }),
  reply: v.nullable(schema.count),
  timeoutMs: FLUSH_MS,
})

/**
 * Timeout for calls between the two leaders. It is short because the freeze blocks clients, and a
 * later round tries again.
 */
const STEP_MS = 1_500
/** The left leader aborts after this many rounds at the latest, even if its caller has gone. */
const ROUNDS_MAX = 4
/**
 * After this many rounds, a frozen range checks that the left range knows of the attempt. It is
 * twice {@link ROUNDS_MAX}, so the left leader normally acts first.
 */
const FROZEN_ROUNDS_MAX = 8

/**
 * Merges a range with its right neighbour. `merge.ts` in `ranges` has the protocol and its proof.
 *
 * The left leader freezes the right range, waits until the freeze is durable on every store, and
 * then commits. Because the freeze blocks clients, it first checks that every store is healthy and
 * keeps up. If a store is late all the same, it aborts and thaws the right range.
 *
 * As in CockroachDB, the replicas of both ranges must be on the same stores, and the left range
 * absorbs the right one. But the steps are plain log entries, and not a distributed transaction.
 */
export class RangeMerger {
  readonly #deps: OperationDeps
  readonly #busy = new PerKeyTryLock<RangeId>()
  /** The age in rounds of the current attempt, for each range that this node leads. */
  readonly #rounds = new Map<RangeId, { readonly attempt: number; count: number }>()
  /** How long the last check took, for each left range. See {@link FREEZE_TIMEOUT_MS_MIN}. */
  readonly #checkMs = new WeakMap<Replica, number>()

  constructor(deps: OperationDeps) {
    this.#deps = deps
    const { leaders, rpc, replicas } = deps
    leaders.handle(MERGE, (left, goal) => this.#busy.run(goal.leftId, () => this.#step(left, goal)))
    leaders.handle(STATE, async (left, { leftId, attempt }) =>
      (await replicas.confirm(leftId)) ? stateOf(left.descriptor, attempt) : 'running',
    )
    leaders.handle(ABORT, (left, { attempt }) => this.#abort(left, attempt))
    leaders.handle(REFUSE, (left, attempt) => this.#refuse(left, attempt))
    leaders.handle(FREEZE, (right, attempt) => this.#freeze(right, attempt))
    leaders.handle(THAW, (right, attempt) => this.#thaw(right, attempt))
    rpc.handle(FLUSH, ({ rangeId, index }) => this.#flushHere(rangeId, index))
    rpc.handle(FROZEN, (attempt) => this.#frozenHere(attempt))
  }

  /** Rejects with `CONFLICT` if the merge is refused or aborted, leaving both ranges intact. */
  async merge(goal: MergeGoal, timeoutMs: number): Promise<void> {
    const outcome = await this.#deps.leaders.run(MERGE, goal, timeoutMs)
    if (outcome === 'done') return
    if (typeof outcome === 'object') throw conflict(describeMergeObstacle(outcome))
    throw new CordilleraError(outcome === 'unreachable' ? 'UNAVAILABLE' : 'CONFLICT', {
      detail: DETAILS[outcome](goal),
    })
  }

  /** Aborts the attempt unless it has already committed. */
  async abort(goal: MergeGoal, timeoutMs: number): Promise<void> {
    await this.#deps.leaders.run(ABORT, goal, timeoutMs)
  }

  /** Ends attempts that are aborted or overdue. */
  onRound(): void {
    for (const replica of this.#deps.replicas.awake()) {
      const { rangeId, merge } = replica.descriptor
      if (merge === undefined || !replica.isReadyLeader) {
        this.#rounds.delete(rangeId)
        continue
      }
      const known = this.#rounds.get(rangeId)
      const rounds = known?.attempt === merge.attempt ? known : { attempt: merge.attempt, count: 0 }
      this.#rounds.set(rangeId, rounds)
      rounds.count++
      if (merge.kind === 'aborted') {
        this.#busy.run(rangeId, () => this.#finishAbort(replica)).catch(this.#onError)
      } else if (merge.kind === 'absorbing' && rounds.count > ROUNDS_MAX) {
        this.#abort(replica, merge.attempt).catch(this.#onError)
      } else if (merge.kind === 'frozen' && rounds.count > FROZEN_ROUNDS_MAX) {
        const request = { leftId: merge.leftId, rightId: rangeId, attempt: merge.attempt }
        this.#deps.leaders.run(REFUSE, request, STEP_MS).catch(this.#onError)
      }
    }
  }

  /** A later round tries again. */
  readonly #onError = (error: unknown): void => {
    if (!(error instanceof CordilleraError)) logInternalError(this.#deps.logger, error, { task: 'merge' })
  }

  async #step(left: Replica, goal: MergeGoal): Promise<Progress> {
    const { merge, lastMerge = 0 } = left.descriptor
    if (merge !== undefined && merge.attempt !== goal.attempt) {
      return lastMerge > goal.attempt ? this.#deps.leaders.confirmed(left, finalOutcome(left.descriptor, goal)) : 'busy'
    }
    if (merge === undefined) {
      if (lastMerge >= goal.attempt) return this.#deps.leaders.confirmed(left, finalOutcome(left.descriptor, goal))
      return this.#begin(left, goal)
    }
    if (merge.kind === 'absorbing') return this.#absorb(left, goal)
    if (merge.kind === 'aborted') await this.#finishAbort(left)
    return 'running'
  }

  async #begin(left: Replica, { rightId, key, attempt }: MergeGoal): Promise<Progress> {
    const { clock, finder, replicas } = this.#deps
    const { descriptor } = left
    if (descriptor.end !== key) return this.#deps.leaders.confirmed(left, 'impossible')
    const right = await finder.find(rightId)
    const fits = (one: Descriptor | undefined): boolean =>
      one?.start === key && one.merge === undefined && areAligned(descriptor, one)
    if (right === undefined) return 'impossible'
    // The local replica may not have applied the move that aligned the ranges yet.
    if (!fits(right)) return fits(await finder.newest(rightId)) ? 'running' : 'impossible'
    if (!this.#areReachable(right)) return 'unreachable'
    const checked = this.#findUnhealthy(right) ?? (await this.#checkStores(right))
    if ('kind' in checked) {
      if (!this.#areReachable(right)) return 'unreachable'
      // A later leader may have begun the attempt meanwhile.
      const isLeading = await replicas.confirm(descriptor.rangeId)
      return isLeading && (left.descriptor.lastMerge ?? 0) < attempt ? checked : 'running'
    }
    await propose(left, { kind: 'begin', version: descriptor.epoch.version, rightId, attempt })
    // This includes a commit, because an idle store has nothing to flush, and so shows no sync time.
    this.#checkMs.set(left, clock.now() - checked.startedAtMs)
    return 'running'
  }

  /**
   * Has every store do what a freeze will ask of it, while the range still serves. The first flush
   * empties the memtables, however long that takes. The second one shows which keep up.
   */
  async #checkStores(right: Descriptor): Promise<MergeObstacle | { readonly startedAtMs: number }> {
    const { clock, replicas } = this.#deps
    const { rangeId } = right
    const applied = await this.#callStores(right, FLUSH, { rangeId, index: 0 }, FLUSH_MS)
    const startedAtMs = clock.now()
    const index = Math.max(replicas.replica(rangeId)?.state.appliedIndex ?? 0, ...applied.values())
    const flushed = await this.#callStores(right, FLUSH, { rangeId, index }, FLUSH_MS)
    return findLagging(right, flushed) ?? this.#findUnhealthy(right) ?? { startedAtMs }
  }

  async #flushHere(rangeId: RangeId, index: number): Promise<number | null> {
    const { clock, replicas, stateStore } = this.#deps
    const appliedIndex = (): number => replicas.replica(rangeId)?.state.appliedIndex ?? -1
    const deadlineMs = clock.now() + FLUSH_MS
    while (appliedIndex() < index) {
      if (clock.now() >= deadlineMs) return null
      await sleep(clock, POLL_MS)
    }
    await stateStore.flush()
    return appliedIndex() < index ? null : appliedIndex()
  }

  async #absorb(left: Replica, { leftId, rightId, attempt }: MergeGoal): Promise<Progress> {
    const { leaders, logger } = this.#deps
    const request = { leftId, rightId, attempt }
    // Both ranges use the same stores, and an unreachable store cannot confirm the freeze.
    if (!this.#areReachable(left.descriptor)) return this.#giveUp(left, attempt)
    if ((await leaders.run(FREEZE, request, STEP_MS)) === 'refused') return this.#giveUp(left, attempt)
    const right = await this.#awaitFrozen(left, request)
    if (right === undefined) return 'running'
    if ('kind' in right) {
      logger.info('merge-replica-late', { leftId, rightId, nodeId: right.nodeId })
      return this.#giveUp(left, attempt, right)
    }
    if (stateOf(left.descriptor, attempt) === 'absorbing')
      assert(left.descriptor.end === right.start, 'ranges stay neighbours while they merge')
    if (!areAligned(left.descriptor, right)) {
      logger.info('merge-replicas-misaligned', { leftId, rightId })
      return this.#giveUp(left, attempt)
    }
    await propose(left, { kind: 'merge', epoch: left.descriptor.epoch, attempt, right })
    return 'running'
  }

  /** Aborts and thaws without waiting for the next step. Reports the obstacle once both are done. */
  async #giveUp(left: Replica, attempt: number, obstacle?: MergeObstacle): Promise<Progress> {
    await propose(left, { kind: 'abort', attempt })
    if (stateOf(left.descriptor, attempt) !== 'aborted') return 'running'
    await this.#finishAbort(left)
    return obstacle !== undefined && stateOf(left.descriptor, attempt) === 'ended' ? obstacle : 'running'
  }

  #areReachable({ replicas }: Descriptor): boolean {
    return replicas.every(({ nodeId }) => this.#deps.rpc.canReach(nodeId))
  }

  #findUnhealthy({ replicas }: Descriptor): MergeObstacle | undefined {
    const member = replicas.find(({ nodeId }) => !this.#deps.replicas.storeMonitor.isHealthy(nodeId))
    return member && { kind: 'unhealthy', nodeId: member.nodeId }
  }

  /** The replies that came in time and are not null. The limit holds for the local store too. */
  async #callStores<Request, Reply>(
    { replicas }: Descriptor,
    call: RpcMethod<Request, Reply | null>,
    request: NoInfer<Request>,
    waitMs: number,
  ): Promise<Map<NodeId, Reply>> {
    const { rpc, clock } = this.#deps
    const replies = new Map<NodeId, Reply>()
    const asked = replicas.map(async ({ nodeId }) => {
      const reply = await waitAtMost(clock, waitMs, rpc.tryCall(nodeId, call, request))
      if (reply !== undefined && reply !== null) replies.set(nodeId, reply)
    })
    await Promise.all(asked)
    return replies
  }

  /**
   * Resolves to the right range's descriptor once all of its stores report a durable freeze, or to a
   * store that is late. Undefined means that the next step must look again.
   */
  async #awaitFrozen(left: Replica, request: Attempt): Promise<Descriptor | MergeObstacle | undefined> {
    const { clock, finder } = this.#deps
    const { rightId, attempt } = request
    const deadlineMs = clock.now() + FREEZE_TIMEOUT_MS_MIN + 2 * (this.#checkMs.get(left) ?? 0)
    // The deadline may cut the last pass short, so the earlier ones tell which store is late.
    const confirmed = new Set<NodeId>()
    while (stateOf(left.descriptor, attempt) === 'absorbing') {
      const known = await finder.find(rightId)
      if (known === undefined) return undefined
      const frozen = await this.#callStores(known, FROZEN, request, Math.max(0, deadlineMs - clock.now()))
      for (const nodeId of frozen.keys()) confirmed.add(nodeId)
      if (frozen.size === known.replicas.length) return agreedFreeze([...frozen.values()], request)
      if (clock.now() + POLL_MS >= deadlineMs) return findLagging(known, confirmed) ?? findLagging(known, frozen)
      await sleep(clock, POLL_MS)
    }
    return undefined
  }

  async #frozenHere({ leftId, rightId, attempt }: Attempt): Promise<Descriptor | null> {
    const { replicas, stateStore } = this.#deps
    // A quarantined replica does not count: its data must not enter the merged range.
    const held = replicas.replica(rightId)?.state
    if (held === undefined || !isFrozenBy(held.descriptor, leftId, attempt)) return null
    const { descriptor, appliedIndex } = held
    if (held.flushedIndex < appliedIndex) await stateStore.flush()
    return descriptor
  }

  /** Reads the version before asking the left range, so that a thaw in between voids the freeze. */
  async #freeze(right: Replica, request: Attempt): Promise<'frozen' | 'refused' | UndecidedStatus> {
    const { leftId, attempt } = request
    if (isFrozenBy(right.descriptor, leftId, attempt)) return this.#deps.leaders.confirmed(right, 'frozen')
    if (right.descriptor.merge !== undefined) return 'refused'
    const { version } = right.descriptor.epoch
    const state = await this.#deps.leaders.run(STATE, request, STEP_MS)
    if (state !== 'absorbing') return 'refused'
    await propose(right, { kind: 'freeze', version, leftId, attempt })
    return 'running'
  }

  async #thaw(right: Replica, request: Attempt): Promise<'thawed' | 'refused' | UndecidedStatus> {
    const { leftId, attempt } = request
    const { epoch, merge } = right.descriptor
    if ((await this.#deps.leaders.run(STATE, request, STEP_MS)) !== 'aborted') return 'refused'
    // Wait for the other merge to end. Until the version rises, a late freeze could still apply.
    if (merge !== undefined && !isFrozenBy(right.descriptor, leftId, attempt)) return 'running'
    const isThawed = await propose(right, { kind: 'thaw', version: epoch.version, leftId, attempt })
    return isThawed ? 'thawed' : 'running'
  }

  async #abort(left: Replica, attempt: number): Promise<AttemptState | UndecidedStatus> {
    const state = stateOf(left.descriptor, attempt)
    if (state !== 'absorbing') return this.#deps.leaders.confirmed(left, state)
    await propose(left, { kind: 'abort', attempt })
    return 'running'
  }

  /** Aborts an attempt that the left range has never seen. See `refuseMerge`. */
  async #refuse(left: Replica, { rightId, attempt }: Attempt): Promise<AttemptState | UndecidedStatus> {
    const { merge, lastMerge = 0 } = left.descriptor
    if (merge !== undefined || lastMerge >= attempt) {
      return this.#deps.leaders.confirmed(left, stateOf(left.descriptor, attempt))
    }
    await propose(left, { kind: 'refuse', rightId, attempt })
    return 'running'
  }

  /** Thaws the right range, then ends the attempt. No other merge can take that range meanwhile. */
  async #finishAbort(left: Replica): Promise<void> {
    const { leaders, finder } = this.#deps
    const { merge, rangeId: leftId } = left.descriptor
    if (merge?.kind !== 'aborted') return
    const { rightId, attempt } = merge
    const outcome = await leaders.run(THAW, { leftId, rightId, attempt }, STEP_MS).catch(async (error) => {
      // The right range may have moved.
      await finder.find(rightId)
      throw error
    })
    if (outcome === 'thawed') await propose(left, { kind: 'end', attempt })
  }
}

function propose(leader: Replica, command: AdminCommand): Promise<boolean> {
  return new Promise((resolve) => leader.proposeAdmin(command, ({ kind }) => resolve(kind === 'written')))
}

/** A frozen range cannot change its replicas, so this checks that all of them were asked. */
function agreedFreeze(frozen: readonly Descriptor[], { leftId, attempt }: Attempt): Descriptor | undefined {
  const [right] = frozen
  const isSame = ({ epoch, replicas }: Descriptor): boolean =>
    epoch.version === right?.epoch.version &&
    epoch.confVersion === right.epoch.confVersion &&
    replicas.length === frozen.length
  return frozen.every((one) => isSame(one) && isFrozenBy(one, leftId, attempt)) ? right : undefined
}

function findLagging({ replicas }: Descriptor, replied: Pick<Set<NodeId>, 'has'>): MergeObstacle | undefined {
  const member = replicas.find(({ nodeId }) => !replied.has(nodeId))
  return member && { kind: 'lagging', nodeId: member.nodeId }
}

function stateOf({ merge, lastMerged = 0 }: Descriptor, attempt: number): AttemptState {
  if (merge === undefined || merge.kind === 'frozen' || merge.attempt !== attempt) return 'ended'
  // The answer `aborted` lets the right range thaw, and serve keys that the left one has taken.
  assert(lastMerged < attempt, 'an attempt that has merged never runs again')
  return merge.kind
}

function finalOutcome(left: Descriptor, { key, attempt }: MergeGoal): 'done' | 'aborted' {
  return left.lastMerged === attempt || spanContains(left, key) ? 'done' : 'aborted'
}

const DETAILS = {
  aborted: ({ leftId, rightId }) => `the merge of range ${leftId} with range ${rightId} was aborted`,
  impossible: ({ leftId, rightId }) =>
    `range ${rightId} is not the right neighbour of range ${leftId}, or their replicas are not on the same nodes`,
  unreachable: ({ rightId }) =>
    `a merge needs every replica, but a node of range ${rightId} cannot be reached; run cordillera doctor`,
  busy: ({ leftId }) => `range ${leftId} is already being merged`,
} satisfies Record<Exclude<MergeOutcome, 'done'>, (goal: MergeGoal) => string>
