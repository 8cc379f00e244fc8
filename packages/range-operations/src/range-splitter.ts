import { badRequest, conflict, type Key, keyPhrase, type RangeId, SPLIT_LEADER_SEARCH_MS } from '@cordillera/base'
import { type Descriptor, type SplitCommand, splitDescriptor } from '@cordillera/ranges'
import type { Replica } from '@cordillera/replicas'
import { defineRpc, type Infer, schema } from '@cordillera/rpc'
import * as v from 'valibot'
import { PerKeyTryLock } from './per-key-try-lock.js'
import { defineStep, noLeaderAnswers, type OperationDeps, type UndecidedStatus } from './range-leader-rpcs.js'

type SplitGoal = Infer<typeof SPLIT.request>

type Outcome = 'done' | 'changed' | 'impossible'

const SPLIT = defineStep({
  name: 'split',
  // `version` is the range's epoch version. `key` becomes the first key of the right half.
  request: v.object({ rangeId: schema.rangeId, version: schema.id, key: v.string(), rightId: schema.rangeId }),
  outcomes: ['done', 'changed', 'impossible'],
  rangeOf: ({ rangeId }) => rangeId,
})

/** Only the leader replies with an object. Its `key` is null if the range has too little data. */
const MIDDLE_KEY = defineRpc({
  name: 'middle',
  request: schema.id,
  reply: v.nullable(v.object({ key: v.nullable(v.string()) })),
  timeoutMs: 10_000,
})
const LEADER_SEARCH = { timeoutMs: SPLIT_LEADER_SEARCH_MS, pauseMs: 100 }

/**
 * Splits ranges. A split names an epoch version and raises it, so it happens at most once. The id
 * of the right half must be unique to the split.
 */
export class RangeSplitter {
  readonly #deps: OperationDeps
  readonly #splitting = new PerKeyTryLock<RangeId>()
  readonly #searches = new WeakMap<Descriptor, Promise<Key | undefined>>()

  constructor(deps: OperationDeps) {
    this.#deps = deps
    deps.leaders.handle(SPLIT, (leader, goal) => this.#step(leader, goal))
    deps.rpc.handle(MIDDLE_KEY, async (rangeId) => {
      const replica = deps.replicas.replica(rangeId)
      // A new leader may not have applied the range's data yet.
      if (replica?.core.role !== 'leader' || !replica.isReadyLeader) return null
      return { key: (await this.#findMiddleKey(replica)) ?? null }
    })
  }

  /**
   * Rejects with `CONFLICT` if the range has changed, or `BAD_REQUEST` if the key is not inside.
   */
  async split(goal: SplitGoal, timeoutMs: number): Promise<void> {
    const { rangeId, version, rightId } = goal
    const outcome = await this.#deps.leaders.run(SPLIT, goal, timeoutMs)
    if (outcome === 'impossible') {
      throw badRequest(`${keyPhrase(goal.key)} is outside range ${rangeId}, or already its first key`)
    }
    if (outcome === 'done' || (await this.#deps.finder.find(rightId)) !== undefined) return
    throw conflict(`range ${rangeId} has changed and no longer has version ${version}`)
  }

  /**
   * A key that splits the range's bytes about in half, or undefined if it has too little data.
   * Rejects with `UNAVAILABLE` if no leader answers.
   */
  async middleKey(rangeId: RangeId): Promise<Key | undefined> {
    const { rpc, leaders } = this.#deps
    const { key } = await leaders.search<{ key: Key | null }>({
      rangeId,
      ...LEADER_SEARCH,
      callNode: async (node) => (await rpc.tryCall(node, MIDDLE_KEY, rangeId)) ?? 'not-leader',
      timeoutDetail: () => noLeaderAnswers(rangeId),
    })
    return key ?? undefined
  }

  /** A caller that timed out asks again. It must join the search, or searches would pile up. */
  #findMiddleKey({ descriptor }: Replica): Promise<Key | undefined> {
    const search =
      this.#searches.get(descriptor) ??
      this.#deps.stateStore.sizes.middleKey(descriptor).finally(() => this.#searches.delete(descriptor))
    this.#searches.set(descriptor, search)
    return search
  }

  async #step(replica: Replica, goal: SplitGoal): Promise<Outcome | UndecidedStatus> {
    if (this.#splitting.has(goal.rangeId)) return 'running'
    const refusal = refusalOf(replica, goal)
    if (refusal === undefined) return this.#splitting.run(goal.rangeId, () => this.#propose(replica, goal))
    return refusal === 'running' ? refusal : this.#deps.leaders.confirmed(replica, refusal)
  }

  async #propose(replica: Replica, goal: SplitGoal): Promise<Outcome | UndecidedStatus> {
    const { replicas: members, epoch } = replica.descriptor
    const first = await this.#deps.replicaIds.allocate(members.length)
    if (refusalOf(replica, goal) !== undefined) return 'running'
    const replicaIds = members.map((_, i) => first + i)
    const command: SplitCommand = { kind: 'split', epoch, key: goal.key, rangeId: goal.rightId, replicaIds }
    const reply = await new Promise<{ kind: string }>((resolve) => replica.proposeAdmin(command, resolve))
    const { rangeId, rightId } = goal
    this.#deps.logger.info('split-proposed', { rangeId, rightId, outcome: reply.kind })
    return reply.kind === 'written' ? 'done' : 'running'
  }
}

function refusalOf({ descriptor }: Replica, { version, key, rightId }: SplitGoal): Outcome | 'running' | undefined {
  const { epoch, replicas } = descriptor
  if (epoch.version !== version) return 'changed'
  const replicaIds = replicas.map((_, i) => i)
  const halves = splitDescriptor(descriptor, { kind: 'split', epoch, key, rangeId: rightId, replicaIds })
  if (typeof halves !== 'string') return undefined
  return halves === 'key' ? 'impossible' : 'running'
}
