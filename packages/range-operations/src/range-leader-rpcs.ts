import { CordilleraError, type NodeId, type RangeId, sleep } from '@cordillera/base'
import type { Replica } from '@cordillera/replicas'
import type { RpcMethod } from '@cordillera/rpc'
import * as v from 'valibot'
import type { NodeContext } from './node-context.js'
import type { RangeFinder } from './range-finder.js'
import type { ReplicaIds } from './replica-ids.js'

/**
 * `running` means that the leader is still at work, so the caller must ask again. So does
 * `copying`, but the work waits for data that is on its way.
 */
export const UNDECIDED = ['running', 'copying', 'not-leader'] as const
export type UndecidedStatus = (typeof UNDECIDED)[number]

/** How long a caller waits for the reply to one step. */
export const STEP_TIMEOUT_MS = 5_000

/**
 * A call that advances an operation on a range by one step, or reports its outcome. All progress
 * is stored in the range, so both the caller and the leader may change between two steps.
 */
export interface LeaderStep<Request, Outcome> extends RpcMethod<Request, Outcome | UndecidedStatus> {
  /** The range whose leader handles the request. */
  rangeOf(request: Request): RangeId
}

export function defineStep<Request, const Outcome extends string>(step: {
  readonly name: string
  readonly request: v.GenericSchema<unknown, Request>
  readonly outcomes: readonly Outcome[]
  rangeOf(request: NoInfer<Request>): RangeId
}): LeaderStep<Request, Outcome> {
  return { ...step, reply: v.picklist([...step.outcomes, ...UNDECIDED]), timeoutMs: STEP_TIMEOUT_MS }
}

interface LeaderSearch<Reply> {
  readonly rangeId: RangeId
  readonly timeoutMs: number
  /** The pause after each pass over the range's nodes. */
  readonly pauseMs: number
  callNode(node: NodeId): Promise<Reply | UndecidedStatus>
  timeoutDetail(last: UndecidedStatus): string
}

interface RangeLeaderRpcsDeps extends NodeContext {
  readonly finder: Pick<RangeFinder, 'nodesOf' | 'onLost'>
}

export interface OperationDeps extends NodeContext {
  readonly finder: RangeFinder
  readonly leaders: RangeLeaderRpcs
  readonly replicaIds: ReplicaIds
}

/** Short, because a merge keeps a range frozen while its steps wait for a leader. */
const STEP_PAUSE_MS = 50

export const noLeaderAnswers = (rangeId: RangeId): string => `no leader of range ${rangeId} answers`

/** Carries calls to the leader of a range, whichever node that is. */
export class RangeLeaderRpcs {
  readonly #deps: RangeLeaderRpcsDeps
  #isClosed = false

  constructor(deps: RangeLeaderRpcsDeps) {
    this.#deps = deps
  }

  get isClosed(): boolean {
    return this.#isClosed
  }

  /** The handler runs only on a leader that has applied the entries of all earlier terms. */
  handle<Request, Outcome>(
    step: LeaderStep<Request, Outcome>,
    handler: NoInfer<(leader: Replica, request: Request) => Promise<Outcome | UndecidedStatus>>,
  ): void {
    this.#deps.rpc.handle(step, (request) => {
      const replica = this.#deps.replicas.replica(step.rangeOf(request))
      if (replica?.core.role !== 'leader') return 'not-leader'
      return replica.isReadyLeader ? handler(replica, request) : 'running'
    })
  }

  /** Returns the outcome only if the replica still leads, since a deposed leader may be stale. */
  async confirmed<Outcome extends string>(leader: Replica, outcome: Outcome): Promise<Outcome | 'running'> {
    return (await this.#deps.replicas.confirm(leader.descriptor.rangeId)) ? outcome : 'running'
  }

  /** Repeats the step until it has an outcome. Rejects like {@link search}. */
  run<Request, Outcome>(
    step: LeaderStep<Request, Outcome>,
    request: NoInfer<Request>,
    timeoutMs: number,
  ): Promise<Outcome> {
    const rangeId = step.rangeOf(request)
    return this.search<Outcome>({
      rangeId,
      timeoutMs,
      pauseMs: STEP_PAUSE_MS,
      callNode: async (node) => (await this.#deps.rpc.tryCall(node, step, request)) ?? 'not-leader',
      timeoutDetail: (last) => {
        if (last === 'copying') return `range ${rangeId} is being copied to its new replica`
        return last === 'running' ? `range ${rangeId} has not finished "${step.name}" yet` : noLeaderAnswers(rangeId)
      },
    })
  }

  /**
   * Asks the last known leader, then each other replica, until one replies. Rejects with
   * `UNAVAILABLE` after the timeout. The request may still take effect after that. The error has
   * `details.isCopying` if that was the leader's last reply.
   */
  async search<Reply>({ rangeId, timeoutMs, pauseMs, callNode, timeoutDetail }: LeaderSearch<Reply>): Promise<Reply> {
    const { rpc, finder, clock } = this.#deps
    const deadlineMs = clock.now() + timeoutMs
    for (;;) {
      let status: UndecidedStatus = 'not-leader'
      for (const node of finder.nodesOf(rangeId)) {
        if (!rpc.canReach(node)) continue
        const reply = await callNode(node)
        if (reply !== 'running' && reply !== 'copying' && reply !== 'not-leader') return reply
        status = reply as UndecidedStatus
        if (status !== 'not-leader') break
      }
      if (status === 'not-leader') finder.onLost(rangeId)
      if (this.#isClosed) throw new CordilleraError('CLOSED')
      if (clock.now() >= deadlineMs) {
        const copying = status === 'copying' && { details: { isCopying: true } }
        throw new CordilleraError('UNAVAILABLE', { detail: timeoutDetail(status), ...copying })
      }
      await sleep(clock, pauseMs)
    }
  }

  /** Running searches reject with `CLOSED` at the end of their next pass. */
  close(): void {
    this.#isClosed = true
  }
}
