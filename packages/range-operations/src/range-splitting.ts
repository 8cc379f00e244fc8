import { CordilleraError, type Key, type Logger, type RangeId } from '@cordillera/base'
import { type SplitCommand, splitDescriptor } from '@cordillera/ranges'
import type { Replica, Replicas } from '@cordillera/replicas'
import type { IdAllocator } from '@cordillera/router'
import { type Calls, defineCall, type Infer, schema } from '@cordillera/rpc'
import type { StateStore } from '@cordillera/storage'
import * as v from 'valibot'
import { defineStep, type LeaderCalls, type Undecided } from './leader-calls.js'
import type { RangeFinder } from './range-finder.js'

/**
 * Cuts ranges in two. A split is named by the range, the version that it cuts, the key and the right half's id, which is used for
 * no other: however often it is asked for, it happens once at most, because it raises the version.
 */
export type SplitGoal = Infer<typeof SPLIT.request>

export interface RangeSplittingDeps {
  readonly replicas: Replicas
  readonly state: StateStore
  readonly calls: Calls
  readonly leaders: LeaderCalls
  readonly finder: RangeFinder
  readonly logger: Logger
  readonly replicaIds: Pick<IdAllocator, 'allocate'>
}

/** `changed`: the range is not of that version any more. `impossible`: the key is not inside of it. */
type Answer = 'done' | 'changed' | 'impossible'

const SPLIT = defineStep({
  name: 'split',
  // `version` is the range's epoch version. `key` becomes the first key of the right half.
  request: v.object({ rangeId: schema.rangeId, version: schema.id, key: v.string(), rightId: schema.rangeId }),
  outcomes: ['done', 'changed', 'impossible'],
  rangeOf: ({ rangeId }) => rangeId,
})

const MIDDLE_KEY = defineCall({ name: 'middle', request: schema.id, reply: v.nullish(v.string()), timeoutMs: 10_000 })

export class RangeSplitting {
  readonly #deps: RangeSplittingDeps
  /** Being proposed. */
  readonly #splitting = new Set<RangeId>()

  constructor(deps: RangeSplittingDeps) {
    this.#deps = deps
    deps.leaders.handle(SPLIT, (leader, goal) => this.#step(leader, goal))
    deps.calls.handle(MIDDLE_KEY, (rangeId) => {
      const replica = deps.replicas.replica(rangeId)
      return replica?.core.role === 'leader' ? deps.state.middleKey(replica.descriptor) : null
    })
  }

  /**
   * Resolves when the range is cut. Rejects with `CONFLICT` when it is another one by now, with `BAD_REQUEST` when the key is not
   * inside of it, with `UNAVAILABLE` when it is not done after `timeoutMs`: it may be all the same, and may be asked for again.
   */
  async split(goal: SplitGoal, timeoutMs: number): Promise<void> {
    const { rangeId, version, rightId } = goal
    const answer = await this.#deps.leaders.run(SPLIT, goal, timeoutMs)
    if (answer === 'impossible') {
      throw new CordilleraError('BAD_REQUEST', {
        detail: `the key is outside range ${rangeId}, or already its first key`,
      })
    }
    if (answer === 'done' || (await this.#deps.finder.find(rightId)) !== undefined) return
    throw new CordilleraError('CONFLICT', {
      detail: `range ${rangeId} has changed and no longer has version ${version}`,
    })
  }

  /** A key that splits the range's bytes about in half, if its leader can name one. */
  async middleKey(rangeId: RangeId): Promise<Key | undefined> {
    const { calls, finder } = this.#deps
    for (const node of finder.nodesOf(rangeId)) {
      const key = await calls.tryAsk(node, MIDDLE_KEY, rangeId)
      if (typeof key === 'string') return key
    }
    return undefined
  }

  async #step(replica: Replica, goal: SplitGoal): Promise<Answer | Undecided> {
    if (this.#splitting.has(goal.rangeId)) return 'running'
    const refusal = refusalOf(replica, goal)
    if (refusal !== undefined) {
      // A deposed leader may know of less.
      return refusal !== 'running' && (await this.#deps.replicas.confirm(goal.rangeId)) ? refusal : 'running'
    }
    this.#splitting.add(goal.rangeId)
    try {
      return await this.#propose(replica, goal)
    } finally {
      this.#splitting.delete(goal.rangeId)
    }
  }

  async #propose(replica: Replica, goal: SplitGoal): Promise<Answer | Undecided> {
    const { replicas: places, epoch } = replica.descriptor
    const first = await this.#deps.replicaIds.allocate(places.length)
    if (refusalOf(replica, goal) !== undefined) return 'running'
    const replicaIds = places.map((_, i) => first + i)
    const command: SplitCommand = { kind: 'split', epoch, key: goal.key, rangeId: goal.rightId, replicaIds }
    const reply = await new Promise<{ kind: string }>((resolve) => replica.proposeAdmin(command, resolve))
    const { rangeId, rightId } = goal
    this.#deps.logger.info('split-proposed', { rangeId, rightId, outcome: reply.kind })
    return reply.kind === 'written' ? 'done' : 'running'
  }
}

function refusalOf({ descriptor }: Replica, { version, key, rightId }: SplitGoal): Answer | 'running' | undefined {
  const { epoch, replicas } = descriptor
  if (epoch.version !== version) return 'changed'
  const replicaIds = replicas.map((_, i) => i)
  const halves = splitDescriptor(descriptor, { kind: 'split', epoch, key, rangeId: rightId, replicaIds })
  if (typeof halves !== 'string') return undefined
  return halves === 'key' ? 'impossible' : 'running'
}
