import type { Clock, NodeId } from '@cordillera/base'
import type { Descriptor } from '@cordillera/ranges'
import type { RangeReply, RangeSender } from '@cordillera/rpc'

/**
 * How long a verdict holds. It is well below an election timeout, so a new leader is noticed soon,
 * and spares each request a check.
 */
const VERDICT_MS = 250
/** No range has this epoch, so every replica refuses at once and names its leader. */
const NO_EPOCH = 0

/**
 * Asks a range's other replicas whether a node that is slow to reply still leads (decision 0006).
 * The first replica that names a leader decides. The verdict is `lost` if none can name one.
 */
export class SlowLeaderCheck {
  verdict: 'asking' | 'leads' | 'lost' = 'asking'
  readonly #clock: Clock
  readonly #node: NodeId
  #unanswered: number
  #decidedAtMs = Number.POSITIVE_INFINITY

  constructor(rangeSender: RangeSender, clock: Clock, { rangeId, replicas }: Descriptor, node: NodeId) {
    this.#clock = clock
    this.#node = node
    const others = replicas.filter(({ nodeId }) => nodeId !== node)
    this.#unanswered = others.length
    if (others.length === 0) this.#decide('leads')
    const request = { kind: 'read', rangeId, epochVersion: NO_EPOCH, at: 0, byFollower: false, keys: [] } as const
    for (const { nodeId } of others) {
      if (!rangeSender.send(nodeId, request, (reply) => this.#onReply(reply))) this.#onReply(undefined)
    }
  }

  get isOutdated(): boolean {
    return this.#clock.now() - this.#decidedAtMs >= VERDICT_MS
  }

  #onReply(reply: RangeReply | undefined): void {
    if (this.verdict !== 'asking') return
    const leader = reply?.kind === 'refused' ? reply.leader : 0
    if (leader === this.#node) this.#decide('leads')
    else if (leader !== 0 || --this.#unanswered === 0) this.#decide('lost')
  }

  #decide(verdict: 'leads' | 'lost'): void {
    this.verdict = verdict
    this.#decidedAtMs = this.#clock.now()
  }
}
