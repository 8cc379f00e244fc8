import type { Term, Version } from '@cordillera/base'
import { ENTRY_HEADER_BYTES } from '@cordillera/raft-core'
import { joinBlocks } from '@cordillera/ranges'
import type { RefusedReply } from '@cordillera/rpc'
import type { TimestampClaim, TimestampWaiter } from '@cordillera/timestamps'
import type { ReplicaContext } from './context.js'
import type { PendingBlock } from './proposals.js'

/**
 * Gets timestamps for a leader's writes and proposes them.
 *
 * Blocks queue up until the next request to the oracle claims them. The blocks of one claim become
 * one entry, up to `entryBytesMax`. If `TimestampOrder` rejects their timestamps, they return to
 * the front of the queue. Every block is either proposed or refused.
 */
export class LeaderWrites implements TimestampWaiter {
  readonly #replica: ReplicaContext
  #queued: PendingBlock[] = []
  #claims: Claim[] = []
  #bytes = 0
  /** The last waiting block whose piggybacked timestamps went unused. No block may overtake it. */
  #late: PendingBlock | undefined
  #isAsking = false

  constructor(replica: ReplicaContext) {
    this.#replica = replica
  }

  get isEmpty(): boolean {
    return this.#queued.length === 0 && this.#claims.length === 0
  }

  get bytes(): number {
    return this.#bytes
  }

  add(block: PendingBlock): void {
    this.#queued.push(block)
    this.#bytes += block.block.length
    this.#ask()
  }

  /**
   * Proposes a block that arrived with its own timestamps. Queues it instead if they are too old,
   * if writes are held back, or if an earlier such block is still queued.
   */
  addWithTimestamps(block: PendingBlock, first: Version): void {
    const { order, core, shared } = this.#replica
    if (this.#late === undefined && !shared.gate.isHoldingWrites && order.admitsOlder(first, core.term)) {
      this.propose(first, block.count, [block])
      return
    }
    this.#late = block
    this.add(block)
  }

  claim(): TimestampClaim | undefined {
    this.#isAsking = false
    const { role, term } = this.#replica.core
    if (role !== 'leader' || this.#queued.length === 0) return undefined
    const claim = new Claim(this, this.#queued, term)
    this.#queued = []
    this.#claims.push(claim)
    return claim
  }

  onGranted(claim: Claim, first: Version): void {
    if (!this.#tryDrop(claim)) return
    const { order, core } = this.#replica
    if (order.admits(first, claim.term, core.term)) {
      for (const { block } of claim.blocks) this.#bytes -= block.length
      this.#proposeFrom(first, claim.blocks)
    } else {
      this.#requeue(claim)
      this.#ask()
    }
  }

  /** The request failed. The timestamp client asks for a new claim when it retries. */
  onReleased(claim: Claim): void {
    if (this.#tryDrop(claim)) this.#requeue(claim)
  }

  /** Proposes one entry. The caller guarantees that its timestamps are admissible. */
  propose(first: Version, count: number, blocks: readonly PendingBlock[]): void {
    const { core, order, proposals, shared } = this.#replica
    const payloads = blocks.map(({ block }) => block)
    const result = core.propose(joinBlocks(ENTRY_HEADER_BYTES, first, payloads, shared.aged.note(first)))
    if (result.kind === 'proposed') {
      order.onProposed(first, first + count - 1, result.term)
      proposals.add(result.index, result.term, blocks)
      this.#replica.markDirty()
      return
    }
    const refusal = this.#replica.refused(result.reason === 'overloaded' ? 'overloaded' : 'not-leader')
    for (const waiting of blocks) waiting.reply(refusal)
  }

  /** Refuses every block that has not been proposed. */
  refuseAll(reason: RefusedReply['reason']): void {
    if (this.isEmpty) return
    const blocks = this.#claims.flatMap((claim) => claim.blocks).concat(this.#queued)
    this.#claims = []
    this.#queued = []
    this.#late = undefined
    this.#bytes = 0
    const refusal = this.#replica.refused(reason)
    for (const waiting of blocks) waiting.reply(refusal)
  }

  /** Returns false if the claim has already ended. */
  #tryDrop(claim: Claim): boolean {
    const at = this.#claims.indexOf(claim)
    if (at >= 0) this.#claims.splice(at, 1)
    return at >= 0
  }

  #requeue(claim: Claim): void {
    this.#queued = claim.blocks.concat(this.#queued)
  }

  #ask(): void {
    if (this.#isAsking || this.#queued.length === 0) return
    this.#isAsking = this.#replica.shared.gate.askForWrites(this)
    if (!this.#isAsking) this.refuseAll('no-timestamps')
  }

  #proposeFrom(timestamp: Version, blocks: readonly PendingBlock[]): void {
    if (this.#late !== undefined && blocks.includes(this.#late)) this.#late = undefined
    const { entryBytesMax } = this.#replica.shared.limits
    let first = timestamp
    let from = 0
    while (from < blocks.length) {
      let to = from
      let bytes = 0
      let count = 0
      while (to < blocks.length && (to === from || bytes + blocks[to]!.block.length <= entryBytesMax)) {
        count += blocks[to]!.count
        bytes += blocks[to++]!.block.length
      }
      this.propose(first, count, from === 0 && to === blocks.length ? blocks : blocks.slice(from, to))
      first += count
      from = to
    }
  }
}

/** The writes that share a timestamp request, and the term in which it was sent. */
class Claim implements TimestampClaim {
  readonly count: number
  readonly #writes: LeaderWrites

  constructor(
    writes: LeaderWrites,
    readonly blocks: readonly PendingBlock[],
    readonly term: Term,
  ) {
    this.#writes = writes
    let count = 0
    for (const block of blocks) count += block.count
    this.count = count
  }

  grant(first: Version): void {
    this.#writes.onGranted(this, first)
  }

  release(): void {
    this.#writes.onReleased(this)
  }
}
