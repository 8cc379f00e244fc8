import { CordilleraError, ignoreCoded, type Logger, type RangeId } from '@cordillera/base'
import {
  type AdminCommand,
  areAligned,
  type Descriptor,
  encodeDescriptor,
  type FrozenState,
  isFrozenBy,
  spanContains,
} from '@cordillera/ranges'
import type { Replica, Replicas } from '@cordillera/replicas'
import { type Calls, defineCall, type Infer, schema } from '@cordillera/rpc'
import type { StateStore } from '@cordillera/storage'
import * as v from 'valibot'
import { defineStep, type LeaderCalls, type Undecided } from './leader-calls.js'
import { DURABLE_RANGE, type RangeFinder } from './range-finder.js'

/**
 * Merges a range with its right neighbour, step by step (see `merge.ts` of ranges, which also says why there is one outcome).
 *
 * Whoever wants it asks the left's leader, again and again; each question moves it one step further, and where it stands is in
 * the two ranges. The left's leader has the right frozen, makes sure that it is frozen durably on all of its stores, which are the
 * left's as well, and only then commits the merge. It gives an attempt up that takes too long, whoever began it, and thaws the
 * right. So an attempt that nobody asks for any more ends by itself.
 */
export type MergeGoal = Infer<typeof MERGE.request>

export interface RangeMergingDeps {
  readonly replicas: Replicas
  readonly state: StateStore
  readonly calls: Calls
  readonly leaders: LeaderCalls
  readonly finder: RangeFinder
  readonly logger: Logger
}

/** `attempt` identifies one merge. Each attempt has a higher number than all earlier ones. */
const attemptSchema = v.object({ leftId: schema.rangeId, rightId: schema.rangeId, attempt: schema.id })
type Attempt = Infer<typeof attemptSchema>

/**
 * - `impossible`: the ranges are not neighbours on the same stores.
 * - `busy`: another merge is running.
 * - `unreachable`: a store is down, and a merge needs all of them.
 */
const OUTCOMES = ['done', 'aborted', 'impossible', 'busy', 'unreachable'] as const
type MergeAnswer = (typeof OUTCOMES)[number]
const STATES = ['absorbing', 'aborted', 'ended'] as const
type StateAnswer = (typeof STATES)[number]

const MERGE = defineStep({
  name: 'merge',
  // `key` is the first key of the right range.
  request: v.object({ ...attemptSchema.entries, key: v.string() }),
  outcomes: OUTCOMES,
  rangeOf: ({ leftId }) => leftId,
})
const atLeft = { request: attemptSchema, rangeOf: ({ leftId }: Attempt) => leftId }
const atRight = { request: attemptSchema, rangeOf: ({ rightId }: Attempt) => rightId }
const STATE = defineStep({ name: 'merge-state', ...atLeft, outcomes: STATES })
const ABORT = defineStep({ name: 'abort-merge', ...atLeft, outcomes: STATES })
const REFUSE = defineStep({ name: 'refuse-merge', ...atLeft, outcomes: STATES })
const FREEZE = defineStep({ name: 'freeze', ...atRight, outcomes: ['frozen', 'refused'] })
const THAW = defineStep({ name: 'thaw', ...atRight, outcomes: ['thawed', 'refused'] })

/** The right range if the attempt has durably frozen it on the node, or else null. */
const FROZEN = defineCall({
  name: 'frozen',
  request: attemptSchema,
  reply: v.nullable(schema.descriptor),
  encodeReply: (right) => right && encodeDescriptor(right),
  timeoutMs: 3_000,
})

/** What one range's leader asks of another's, within a step. */
const STEP_MS = 1_500
/** So many rounds an attempt may take, a second each, before the left's leader gives it up: clients of the right wait meanwhile. */
const ROUNDS_MAX = 4
/** After so many, a right that is still frozen asks whether its left has ever heard of the attempt. */
const FROZEN_ROUNDS_MAX = 8

export class RangeMerging {
  readonly #deps: RangeMergingDeps
  /** Lefts whose step is under way here. */
  readonly #busy = new Set<RangeId>()
  /** For how many rounds a range that is led here has been at its attempt. */
  readonly #rounds = new Map<RangeId, { readonly attempt: number; count: number }>()

  constructor(deps: RangeMergingDeps) {
    this.#deps = deps
    const { leaders, calls } = deps
    leaders.handle(MERGE, (left, goal) => this.#exclusively(left, () => this.#step(left, goal)))
    leaders.handle(STATE, (left, attempt) => this.#stateOf(left, attempt))
    leaders.handle(ABORT, (left, { attempt }) => this.#abort(left, attempt))
    leaders.handle(REFUSE, (left, attempt) => this.#refuse(left, attempt))
    leaders.handle(FREEZE, (right, attempt) => this.#freeze(right, attempt))
    leaders.handle(THAW, (right, attempt) => this.#thaw(right, attempt))
    calls.handle(FROZEN, (attempt) => this.#frozenHere(attempt))
  }

  /**
   * Resolves when the two are one. Rejects with `CONFLICT` when that cannot be, or was given up, in which case both are as they were;
   * with `UNAVAILABLE` when it is not done after `timeoutMs`: it may be all the same, and may be asked for again.
   */
  async merge(goal: MergeGoal, timeoutMs: number): Promise<void> {
    const answer = await this.#deps.leaders.run(MERGE, goal, timeoutMs)
    if (answer === 'done') return
    throw new CordilleraError(answer === 'unreachable' ? 'UNAVAILABLE' : 'CONFLICT', { detail: DETAILS[answer](goal) })
  }

  /** Gives the attempt up, if it is not too late; resolves when that has been said to its left. As {@link merge} otherwise. */
  async abort(goal: MergeGoal, timeoutMs: number): Promise<void> {
    await this.#deps.leaders.run(ABORT, goal, timeoutMs)
  }

  /** To be called about once a second: attempts of ranges that are led here come to an end. */
  onRound(): void {
    for (const replica of this.#deps.replicas.awake()) {
      const { rangeId, merge } = replica.descriptor
      if (merge === undefined || !replica.isUsable) {
        this.#rounds.delete(rangeId)
        continue
      }
      const known = this.#rounds.get(rangeId)
      const rounds = known?.attempt === merge.attempt ? known : { attempt: merge.attempt, count: 0 }
      this.#rounds.set(rangeId, rounds)
      const isLate = ++rounds.count > (merge.kind === 'frozen' ? FROZEN_ROUNDS_MAX : ROUNDS_MAX)
      if (merge.kind === 'frozen') {
        if (isLate) this.#askRefusal(rangeId, merge).catch(ignoreCoded)
      } else if (merge.kind === 'aborted')
        this.#exclusively(replica, () => this.#finishAbort(replica)).catch(ignoreCoded)
      else if (isLate) this.#abort(replica, merge.attempt).catch(ignoreCoded)
    }
  }

  async #exclusively<T>(replica: Replica, action: () => Promise<T>): Promise<T | 'running'> {
    const { rangeId } = replica.descriptor
    if (this.#busy.has(rangeId)) return 'running'
    this.#busy.add(rangeId)
    try {
      return await action()
    } finally {
      this.#busy.delete(rangeId)
    }
  }

  async #step(replica: Replica, goal: MergeGoal): Promise<MergeAnswer | Undecided> {
    const { merge, lastMerge = 0 } = replica.descriptor
    if (merge !== undefined && merge.attempt !== goal.attempt) {
      return lastMerge > goal.attempt ? this.#confirmed(replica, endOf(replica.descriptor, goal)) : 'busy'
    }
    if (merge === undefined) {
      if (lastMerge >= goal.attempt) return this.#confirmed(replica, endOf(replica.descriptor, goal))
      return this.#begin(replica, goal)
    }
    if (merge.kind === 'absorbing') await this.#absorb(replica, goal)
    else if (merge.kind === 'aborted') await this.#finishAbort(replica)
    return 'running'
  }

  async #begin(replica: Replica, { leftId, rightId, key, attempt }: MergeGoal): Promise<MergeAnswer | Undecided> {
    const { calls, finder, state } = this.#deps
    const { descriptor } = replica
    if (descriptor.end !== key) return this.#confirmed(replica, 'impossible')
    const right = await finder.find(rightId)
    if (right === undefined || right.start !== key || right.merge !== undefined) return 'impossible'
    if (!areAligned(descriptor, right)) return 'impossible'
    if (!this.#areReachable(right)) return 'unreachable'
    // What is flushed now need not be while the right is frozen.
    const others = right.replicas.filter(({ nodeId }) => nodeId !== calls.self)
    await Promise.all([state.flush(), ...others.map(({ nodeId }) => calls.tryAsk(nodeId, DURABLE_RANGE, leftId))])
    await this.#propose(replica, { kind: 'begin', version: descriptor.epoch.version, rightId, attempt })
    return 'running'
  }

  async #absorb(replica: Replica, { leftId, rightId, attempt }: MergeGoal): Promise<void> {
    const { leaders, logger } = this.#deps
    // On the same stores as the right: one that is gone will not say that it is frozen there.
    if (!this.#areReachable(replica.descriptor)) {
      await this.#propose(replica, { kind: 'abort', attempt })
      return
    }
    const answer = await leaders.run(FREEZE, { leftId, rightId, attempt }, STEP_MS)
    if (answer === 'refused') {
      await this.#propose(replica, { kind: 'abort', attempt })
      return
    }
    const right = await this.#frozenEverywhere(rightId, leftId, attempt)
    if (right === undefined) return
    if (areAligned(replica.descriptor, right)) {
      await this.#propose(replica, { kind: 'merge', epoch: replica.descriptor.epoch, attempt, right })
    } else {
      logger.info('merge-of-unlike', { leftId, rightId })
      await this.#propose(replica, { kind: 'abort', attempt })
    }
  }

  #areReachable({ replicas }: Descriptor): boolean {
    return replicas.every(({ nodeId }) => this.#deps.calls.canReach(nodeId))
  }

  /** As all of its stores have it durably; undefined while not all of them say so. */
  async #frozenEverywhere(rightId: RangeId, leftId: RangeId, attempt: number): Promise<Descriptor | undefined> {
    const { calls, finder } = this.#deps
    const known = await finder.find(rightId)
    if (known === undefined) return undefined
    const request = { leftId, rightId, attempt }
    const replies = await Promise.all(known.replicas.map(({ nodeId }) => calls.tryAsk(nodeId, FROZEN, request)))
    const frozen = replies.flatMap((reply) => reply ?? [])
    const [right] = frozen
    if (right === undefined || frozen.length < replies.length) return undefined
    // The replicas that were asked are those that it has: it has not changed since it was frozen.
    const isSame = ({ epoch, replicas }: Descriptor): boolean =>
      epoch.version === right.epoch.version &&
      epoch.confVersion === right.epoch.confVersion &&
      replicas.length === replies.length
    return frozen.every((one) => isSame(one) && isFrozenBy(one, leftId, attempt)) ? right : undefined
  }

  async #frozenHere({ leftId, rightId, attempt }: Attempt): Promise<Descriptor | null> {
    const { replicas, state } = this.#deps
    // One that is silenced is damaged, differs from the others, or was given up: it is to be replaced, and not merged.
    const held = replicas.replica(rightId)?.state
    if (held === undefined || !isFrozenBy(held.descriptor, leftId, attempt)) return null
    const { descriptor, appliedIndex } = held
    if (held.flushedIndex < appliedIndex) await state.flush()
    return descriptor
  }

  /** At the right's leader. The version is read before the left is asked: what was thawed since then is of another one. */
  async #freeze(replica: Replica, request: Attempt): Promise<'frozen' | 'refused' | Undecided> {
    const { leftId, attempt } = request
    if (isFrozenBy(replica.descriptor, leftId, attempt)) return this.#confirmed(replica, 'frozen')
    if (replica.descriptor.merge !== undefined) return 'refused'
    const { version } = replica.descriptor.epoch
    const state = await this.#deps.leaders.run(STATE, request, STEP_MS)
    if (state !== 'absorbing') return 'refused'
    await this.#propose(replica, { kind: 'freeze', version, leftId, attempt })
    return 'running'
  }

  /** At the right's leader, as {@link #freeze}. */
  async #thaw(replica: Replica, request: Attempt): Promise<'thawed' | 'refused' | Undecided> {
    const { leftId, attempt } = request
    const { epoch, merge } = replica.descriptor
    if ((await this.#deps.leaders.run(STATE, request, STEP_MS)) !== 'aborted') return 'refused'
    // A merge of its own does not raise its version before it ends: what may still freeze it would find it as it was.
    if (merge !== undefined && !isFrozenBy(replica.descriptor, leftId, attempt)) return 'running'
    const isThawed = await this.#propose(replica, { kind: 'thaw', version: epoch.version, leftId, attempt })
    return isThawed ? 'thawed' : 'running'
  }

  async #stateOf(replica: Replica, { leftId, attempt }: Attempt): Promise<StateAnswer | Undecided> {
    if (!(await this.#deps.replicas.confirm(leftId))) return 'running'
    return stateOf(replica.descriptor, attempt)
  }

  async #abort(replica: Replica, attempt: number): Promise<StateAnswer | Undecided> {
    const state = stateOf(replica.descriptor, attempt)
    if (state !== 'absorbing') return this.#confirmed(replica, state)
    await this.#propose(replica, { kind: 'abort', attempt })
    return 'running'
  }

  /** At the leader of a right that has been frozen for long: see `refuseMerge`. What comes of it, the left's leader sees to. */
  #askRefusal(rightId: RangeId, { leftId, attempt }: FrozenState): Promise<StateAnswer> {
    return this.#deps.leaders.run(REFUSE, { leftId, rightId, attempt }, STEP_MS)
  }

  /** At the left's leader. Without effect on an attempt that it knows of. */
  async #refuse(replica: Replica, { rightId, attempt }: Attempt): Promise<StateAnswer | Undecided> {
    const { merge, lastMerge = 0 } = replica.descriptor
    if (merge !== undefined || lastMerge >= attempt) {
      return this.#confirmed(replica, stateOf(replica.descriptor, attempt))
    }
    await this.#propose(replica, { kind: 'refuse', rightId, attempt })
    return 'running'
  }

  /** The attempt is aborted: the right is thawed, and then the left forgets it. Nobody else can have merged with it meanwhile. */
  async #finishAbort(replica: Replica): Promise<void> {
    const { leaders, finder } = this.#deps
    const { merge, rangeId: leftId } = replica.descriptor
    if (merge?.kind !== 'aborted') return
    const { rightId, attempt } = merge
    const answer = await leaders.run(THAW, { leftId, rightId, attempt }, STEP_MS).catch(async (error) => {
      // It may have moved to where this node does not know of it.
      await finder.find(rightId)
      throw error
    })
    if (answer === 'thawed') await this.#propose(replica, { kind: 'end', attempt })
  }

  async #confirmed<Answer extends string>(replica: Replica, answer: Answer): Promise<Answer | Undecided> {
    return (await this.#deps.replicas.confirm(replica.descriptor.rangeId)) ? answer : 'running'
  }

  #propose(replica: Replica, command: AdminCommand): Promise<boolean> {
    return new Promise((resolve) => replica.proposeAdmin(command, ({ kind }) => resolve(kind === 'written')))
  }
}

function stateOf({ merge }: Descriptor, attempt: number): StateAnswer {
  return merge === undefined || merge.kind === 'frozen' || merge.attempt !== attempt ? 'ended' : merge.kind
}

/** Of an attempt that is over. */
function endOf(left: Descriptor, { key, attempt }: MergeGoal): 'done' | 'aborted' {
  return left.lastMerged === attempt || spanContains(left, key) ? 'done' : 'aborted'
}

const DETAILS = {
  aborted: ({ leftId, rightId }) => `the merge of range ${leftId} with range ${rightId} was aborted`,
  impossible: ({ leftId, rightId }) =>
    `range ${rightId} is not the right neighbour of range ${leftId}, or their replicas are not on the same nodes`,
  unreachable: ({ rightId }) =>
    `a node with a replica of range ${rightId} cannot be reached; a merge needs all of them`,
  busy: ({ leftId }) => `range ${leftId} is already being merged`,
} satisfies Record<Exclude<MergeAnswer, 'done'>, (goal: MergeGoal) => string>
