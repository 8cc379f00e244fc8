import type { Clock, NodeId } from '@cordillera/base'
import { type Descriptor, intentMemoryOf, SYSTEM_RANGE_ID } from '@cordillera/ranges'
import type { WriteRequest } from '@cordillera/rpc'
import type { ReplyTo } from '../proposals.js'

/** Adding up the tables of thousands of ranges for each step would be slow. */
const COUNT_MS = 100
/** Other leaders cannot see the steps in flight, so these get only a share of the budget. */
const IN_FLIGHT_SHARE = 1 / 4

export interface IntentBudgetDeps {
  readonly clock: Pick<Clock, 'now'>
  readonly bytesMax: number
  /** The memory of the intents and records in all replicas of this store. */
  countBytes(): number
}

/**
 * Limits the memory of unfinished transactions. Leaders decide before they propose, because all
 * replicas must apply an entry alike, whatever memory they have. Steps that end a transaction are
 * never refused.
 */
export class IntentBudget {
  /** The budgets that other nodes have reported. */
  readonly peers = new Map<NodeId, number>()
  readonly #deps: IntentBudgetDeps
  #heldBytes = 0
  #countedAtMs = Number.NEGATIVE_INFINITY
  #inFlightBytes = 0

  constructor(deps: IntentBudgetDeps) {
    this.#deps = deps
  }

  /** Returns the callback for an admitted write. Otherwise it refuses, and returns undefined. */
  admit({ rangeId, replicas }: Descriptor, request: WriteRequest, reply: ReplyTo): ReplyTo | undefined {
    const needed = rangeId === SYSTEM_RANGE_ID ? undefined : intentMemoryOf(request.block)
    if (needed === undefined) return reply
    const { bytes, rows } = needed
    const { clock, bytesMax, countBytes } = this.#deps
    const limitBytes = Math.min(bytesMax, ...replicas.map(({ nodeId }) => this.peers.get(nodeId) ?? bytesMax))
    const inFlightBytes = this.#inFlightBytes + bytes
    if (clock.now() - this.#countedAtMs >= COUNT_MS || this.#heldBytes + inFlightBytes > limitBytes) {
      this.#heldBytes = countBytes()
      this.#countedAtMs = clock.now()
    }
    const refusal = { kind: 'refused', leader: 0, descriptors: [] } as const
    if (this.#heldBytes + inFlightBytes > limitBytes)
      return void reply({ ...refusal, reason: 'memory-full', denied: rows, limitBytes })
    if (this.#inFlightBytes > limitBytes * IN_FLIGHT_SHARE) return void reply({ ...refusal, reason: 'overloaded' })
    this.#inFlightBytes = inFlightBytes
    return (answer) => {
      this.#inFlightBytes -= bytes
      this.#heldBytes += bytes
      reply(answer)
    }
  }
}
