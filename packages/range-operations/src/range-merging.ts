import { assert, CordilleraError, type RangeId } from '@cordillera/base'
import {
  type AdminCommand,
  areAligned,
  type Descriptor,
  encodeDescriptor,
  isFrozenBy,
  spanContains,
} from '@cordillera/ranges'
import type { Replica } from '@cordillera/replicas'
import { defineCall, type Infer, schema } from '@cordillera/rpc'
import * as v from 'valibot'
import { InFlight } from './in-flight.js'
import { defineStep, type OperationDeps, type Undecided } from './leader-calls.js'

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
const STATES = ['absorbing', 'aborted', 'ended'] as const
type AttemptState = (typeof STATES)[number]

const MERGE = defineStep({
  name: 'merge',
  // `key` is the first key of the right range.
  request: v.object({ ...attemptSchema.entries, key: v.string() }),
  outcomes: OUTCOMES,
  rangeOf: ({ leftId }) => leftId,
})
type MergeGoal = Infer<typeof MERGE.request>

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
  encodeReply: (right, protocol) => right && encodeDescriptor(right, protocol),
  timeoutMs: 3_000,
})

const FLUSH = defineCall({ name: 'flush', request: v.null(), reply: schema.nothing })

/**
 * Timeout for calls between the two leaders. It is short because the freeze blocks clients, and a
 * later round tries again.
 */
const STEP_MS = 1_500
/** The left leader aborts after this many rounds, because the freeze blocks clients. */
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
 * then commits. If that takes too long, it aborts and thaws the right range, even without a caller.
 */
export class RangeMerging {
  readonly #deps: OperationDeps
  readonly #busy = new InFlight<RangeId>()
  /** The age in rounds of the current attempt, for each range that this node leads. */
  readonly #rounds = new Map<RangeId, { readonly attempt: number; count: number }>()

  constructor(deps: OperationDeps) {
    this.#deps = deps
    const { leaders, calls, replicas } = deps
    leaders.handle(MERGE, (left, goal) => this.#busy.run(goal.leftId, () => this.#step(left, goal)))
    leaders.handle(STATE, async (left, { leftId, attempt }) =>
      (await replicas.confirm(leftId)) ? stateOf(left.descriptor, attempt) : 'running',
    )
    leaders.handle(ABORT, (left, { attempt }) => this.#abort(left, attempt))
    leaders.handle(REFUSE, (left, attempt) => this.#refuse(left, attempt))
    leaders.handle(FREEZE, (right, attempt) => this.#freeze(right, attempt))
    leaders.handle(THAW, (right, attempt) => this.#thaw(right, attempt))
    calls.handle(FLUSH, async () => void (await deps.stateStore.flush()))
    calls.handle(FROZEN, (attempt) => this.#frozenHere(attempt))
  }

  /** Rejects with `CONFLICT` if the merge is impossible or aborted, leaving both ranges intact. */
  async merge(goal: MergeGoal, timeoutMs: number): Promise<void> {
    const outcome = await this.#deps.leaders.run(MERGE, goal, timeoutMs)
    if (outcome === 'done') return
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
      if (merge === undefined || !replica.isUsable) {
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

  /** Coded errors are retried in a later round. */
  readonly #onError = (error: unknown): void => {
    if (!(error instanceof CordilleraError)) this.#deps.replicas.onFatal(error)
  }

  async #step(left: Replica, goal: MergeGoal): Promise<MergeOutcome | Undecided> {
    const { merge, lastMerge = 0 } = left.descriptor
    if (merge !== undefined && merge.attempt !== goal.attempt) {
      return lastMerge > goal.attempt ? this.#deps.leaders.confirmed(left, finalOutcome(left.descriptor, goal)) : 'busy'
    }
    if (merge === undefined) {
      if (lastMerge >= goal.attempt) return this.#deps.leaders.confirmed(left, finalOutcome(left.descriptor, goal))
      return this.#begin(left, goal)
    }
    if (merge.kind === 'absorbing') await this.#absorb(left, goal)
    else if (merge.kind === 'aborted') await this.#finishAbort(left)
    return 'running'
  }

  async #begin(left: Replica, { rightId, key, attempt }: MergeGoal): Promise<MergeOutcome | Undecided> {
    const { calls, finder, stateStore } = this.#deps
    const { descriptor } = left
    if (descriptor.end !== key) return this.#deps.leaders.confirmed(left, 'impossible')
    const right = await finder.find(rightId)
    const fits = (one: Descriptor | undefined): boolean =>
      one?.start === key && one.merge === undefined && areAligned(descriptor, one)
    if (right === undefined) return 'impossible'
    // The local replica may not have applied the move that aligned the ranges yet.
    if (!fits(right)) return fits(await finder.newest(rightId)) ? 'running' : 'impossible'
    if (!this.#areReachable(right)) return 'unreachable'
    // Flush all stores now to keep the freeze short.
    const others = right.replicas.filter(({ nodeId }) => nodeId !== calls.self)
    await Promise.all([stateStore.flush(), ...others.map(({ nodeId }) => calls.tryAsk(nodeId, FLUSH, null))])
    await propose(left, { kind: 'begin', version: descriptor.epoch.version, rightId, attempt })
    return 'running'
  }

  async #absorb(left: Replica, { leftId, rightId, attempt }: MergeGoal): Promise<void> {
    const { leaders, logger } = this.#deps
    // Both ranges use the same stores, and an unreachable store cannot confirm the freeze.
    const isReachable = this.#areReachable(left.descriptor)
    if (!isReachable || (await leaders.run(FREEZE, { leftId, rightId, attempt }, STEP_MS)) === 'refused') {
      await propose(left, { kind: 'abort', attempt })
      return
    }
    const right = await this.#frozenEverywhere(rightId, leftId, attempt)
    if (right === undefined) return
    if (stateOf(left.descriptor, attempt) === 'absorbing')
      assert(left.descriptor.end === right.start, 'ranges stay neighbours while they merge')
    if (areAligned(left.descriptor, right)) {
      await propose(left, { kind: 'merge', epoch: left.descriptor.epoch, attempt, right })
    } else {
      logger.info('merge-replicas-misaligned', { leftId, rightId })
      await propose(left, { kind: 'abort', attempt })
    }
  }

  #areReachable({ replicas }: Descriptor): boolean {
    return replicas.every(({ nodeId }) => this.#deps.calls.canReach(nodeId))
  }

  /** The right range's descriptor, if all of its stores report a durable freeze. */
  async #frozenEverywhere(rightId: RangeId, leftId: RangeId, attempt: number): Promise<Descriptor | undefined> {
    const { calls, finder } = this.#deps
    const known = await finder.find(rightId)
    if (known === undefined) return undefined
    const request = { leftId, rightId, attempt }
    const replies = await Promise.all(known.replicas.map(({ nodeId }) => calls.tryAsk(nodeId, FROZEN, request)))
    const frozen = replies.flatMap((reply) => reply ?? [])
    const [right] = frozen
    if (right === undefined || frozen.length < replies.length) return undefined
    // A frozen range cannot change its replicas. Check that all of them were asked.
    const isSame = ({ epoch, replicas }: Descriptor): boolean =>
      epoch.version === right.epoch.version &&
      epoch.confVersion === right.epoch.confVersion &&
      replicas.length === replies.length
    return frozen.every((one) => isSame(one) && isFrozenBy(one, leftId, attempt)) ? right : undefined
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
  async #freeze(right: Replica, request: Attempt): Promise<'frozen' | 'refused' | Undecided> {
    const { leftId, attempt } = request
    if (isFrozenBy(right.descriptor, leftId, attempt)) return this.#deps.leaders.confirmed(right, 'frozen')
    if (right.descriptor.merge !== undefined) return 'refused'
    const { version } = right.descriptor.epoch
    const state = await this.#deps.leaders.run(STATE, request, STEP_MS)
    if (state !== 'absorbing') return 'refused'
    await propose(right, { kind: 'freeze', version, leftId, attempt })
    return 'running'
  }

  async #thaw(right: Replica, request: Attempt): Promise<'thawed' | 'refused' | Undecided> {
    const { leftId, attempt } = request
    const { epoch, merge } = right.descriptor
    if ((await this.#deps.leaders.run(STATE, request, STEP_MS)) !== 'aborted') return 'refused'
    // Wait for the other merge to end. Until the version rises, a late freeze could still apply.
    if (merge !== undefined && !isFrozenBy(right.descriptor, leftId, attempt)) return 'running'
    const isThawed = await propose(right, { kind: 'thaw', version: epoch.version, leftId, attempt })
    return isThawed ? 'thawed' : 'running'
  }

  async #abort(left: Replica, attempt: number): Promise<AttemptState | Undecided> {
    const state = stateOf(left.descriptor, attempt)
    if (state !== 'absorbing') return this.#deps.leaders.confirmed(left, state)
    await propose(left, { kind: 'abort', attempt })
    return 'running'
  }

  /** Aborts an attempt that the left range has never seen. See `refuseMerge`. */
  async #refuse(left: Replica, { rightId, attempt }: Attempt): Promise<AttemptState | Undecided> {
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
    `a node with a replica of range ${rightId} cannot be reached; a merge needs all of them`,
  busy: ({ leftId }) => `range ${leftId} is already being merged`,
} satisfies Record<Exclude<MergeOutcome, 'done'>, (goal: MergeGoal) => string>
