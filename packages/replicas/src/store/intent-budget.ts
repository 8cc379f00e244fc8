import type { Clock, NodeId } from '@cordillera/base'
import { type Descriptor, intentMemoryOf, type RangeMetadata, SYSTEM_RANGE_ID } from '@cordillera/ranges'
import type { WriteRequest } from '@cordillera/rpc'
import type { ReplyTo } from '../pending-proposals.js'

/** Adding up the tables of thousands of ranges for each step would be slow. */
const COUNT_MS = 100
/** Other leaders cannot see the steps in flight, so these get only a fraction of the budget. */
const IN_FLIGHT_FRACTION = 1 / 4
/** The last part of the budget is kept for users who hold less than {@link MODEST_FRACTION}. */
const RESERVE_FRACTION = 1 / 8
/** The reserve has room for eight such users. */
const MODEST_FRACTION = 1 / 64

export interface BudgetedReplica {
  readonly descriptor: Descriptor
  readonly core: { readonly role: string }
  readonly state: { readonly metadata: RangeMetadata }
}

/** A node's budget, as it reports it to one peer. */
export interface IntentReport {
  readonly bytesMax: number
  /** The memory in use for ranges that the peer has no replica of, and so cannot count itself. */
  readonly unsharedBytes: number
}

export interface IntentBudgetDeps {
  readonly clock: Pick<Clock, 'now'>
  readonly bytesMax: number
  replicas(): Iterable<BudgetedReplica>
}

interface InFlight {
  readonly replica: BudgetedReplica
  readonly coordinator: NodeId
  readonly bytes: number
}

/**
 * Limits the memory of unfinished transactions. Leaders decide before they propose, because all
 * replicas must apply an entry alike, whatever memory they have. Steps that end a transaction are
 * never refused.
 */
export class IntentBudget {
  readonly peers = new Map<NodeId, IntentReport>()
  readonly #deps: IntentBudgetDeps
  readonly #inFlight = new Set<InFlight>()
  /** The sum of the bytes in `#inFlight`. */
  #inFlightBytes = 0
  /** The last count, plus all steps answered since. It falls only at the next count. */
  #heldBytes = 0
  #countedAtMs = Number.NEGATIVE_INFINITY
  /** The memory that each coordinator held or had in flight at the last count. */
  readonly #usage = new Map<NodeId, number>()
  /** The users of the clients that hold memory. Any other coordinator counts as its own user. */
  readonly #users = new Map<NodeId, string>()

  constructor(deps: IntentBudgetDeps) {
    this.#deps = deps
  }

  get bytesMax(): number {
    return this.#deps.bytesMax
  }

  /** The smallest budget among the range's nodes. */
  limitOf({ replicas }: Descriptor): number {
    const { bytesMax } = this
    return Math.min(bytesMax, ...replicas.map(({ nodeId }) => this.peers.get(nodeId)?.bytesMax ?? bytesMax))
  }

  /** Returns the callback for an admitted write. Otherwise it refuses, and returns undefined. */
  admit(replica: BudgetedReplica, request: WriteRequest, reply: ReplyTo, user?: string): ReplyTo | undefined {
    const { descriptor } = replica
    const isLimited = descriptor.rangeId !== SYSTEM_RANGE_ID && Number.isFinite(this.bytesMax)
    const needed = isLimited ? intentMemoryOf(request.block) : undefined
    if (needed === undefined) return reply
    const { bytes, rows, coordinator } = needed
    const limitBytes = this.limitOf(descriptor)
    const reserveBytes = Math.floor(limitBytes * RESERVE_FRACTION)
    const isTight = (): boolean => this.#freeBytes(descriptor) - bytes < reserveBytes
    const isBusy = (): boolean => this.#inFlightBytes > limitBytes * IN_FLIGHT_FRACTION
    if (this.#deps.clock.now() - this.#countedAtMs >= COUNT_MS || isTight() || isBusy()) this.#count()

    const refusal = { kind: 'refused', leader: 0, descriptors: [] } as const
    const mayUseReserve = (): boolean =>
      bytes <= this.#freeBytes(descriptor) && this.#usageOf(user ?? coordinator) + bytes <= limitBytes * MODEST_FRACTION
    if (isTight() && !mayUseReserve()) {
      reply({ ...refusal, reason: 'memory-full', denied: rows, limitBytes: limitBytes - reserveBytes })
      return
    }
    if (isBusy()) {
      reply({ ...refusal, reason: 'overloaded' })
      return
    }

    if (user !== undefined) this.#users.set(coordinator, user)
    const admitted = { replica, coordinator, bytes }
    this.#inFlight.add(admitted)
    this.#inFlightBytes += bytes
    return (answer) => {
      this.#release(admitted)
      this.#heldBytes += bytes
      reply(answer)
    }
  }

  /** The room on the fullest node of the range. It assumes that each holds all local intents. */
  #freeBytes({ replicas }: Descriptor): number {
    let room = this.bytesMax
    for (const { nodeId } of replicas) {
      const peer = this.peers.get(nodeId)
      if (peer !== undefined) room = Math.min(room, peer.bytesMax - peer.unsharedBytes)
    }
    return room - this.#heldBytes - this.#inFlightBytes
  }

  #usageOf(user: string | NodeId): number {
    let sum = 0
    for (const [coordinator, bytes] of this.#usage)
      if ((this.#users.get(coordinator) ?? coordinator) === user) sum += bytes
    return sum
  }

  #count(): void {
    const usage = this.#usage
    usage.clear()
    this.#heldBytes = 0
    for (const { state } of this.#deps.replicas()) {
      for (const [coordinator, bytes] of state.metadata.transactions.memory) {
        usage.set(coordinator, (usage.get(coordinator) ?? 0) + bytes)
        this.#heldBytes += bytes
      }
    }
    for (const admitted of this.#inFlight) {
      const { replica, coordinator, bytes } = admitted
      // A range without a quorum may never answer. It must not block the other ranges.
      if (replica.core.role !== 'leader') this.#release(admitted)
      else usage.set(coordinator, (usage.get(coordinator) ?? 0) + bytes)
    }
    for (const coordinator of this.#users.keys()) if (!usage.has(coordinator)) this.#users.delete(coordinator)
    this.#countedAtMs = this.#deps.clock.now()
  }

  #release(admitted: InFlight): void {
    if (this.#inFlight.delete(admitted)) this.#inFlightBytes -= admitted.bytes
  }
}
