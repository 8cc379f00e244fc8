import type { Term, Version } from '@cordillera/base'
import { ENTRY_HEADER_BYTES, type RaftGroup } from '@cordillera/raft-core'
import { joinBlocks } from '@cordillera/ranges'
import type { RefusedReply } from '@cordillera/rpc'
import type { TimestampClaim, TimestampWaiter } from '@cordillera/timestamps'
import type { PendingBlock, Proposals } from './proposals.js'
import type { ReplicaHost } from './replica-host.js'
import type { TimestampOrder } from './timestamp-order.js'

/**
 * A leader's writes on their way into the log: they gather, are claimed when a request for timestamps leaves, and are
 * proposed with its answer, unless the answer came too late for `TimestampOrder`; then they gather again, in front. Those that
 * came with timestamps are proposed at once, under the same condition.
 *
 * Blocks that share a claim become one entry, up to `entryBytesMax`. Every block ends in `proposals`, or is refused.
 */
export interface LeaderWritesParts {
  readonly core: RaftGroup
  readonly order: TimestampOrder
  readonly proposals: Proposals
  readonly entryBytesMax: number
  readonly host: Pick<ReplicaHost, 'askTimestampsForWrites' | 'isHoldingWrites' | 'aged'>
  /** Something was proposed. */
  readonly wake: () => void
  readonly refused: (reason: RefusedReply['reason']) => RefusedReply
}

export class LeaderWrites implements TimestampWaiter {
  readonly #parts: LeaderWritesParts
  #gathering: PendingBlock[] = []
  /** Of requests under way. */
  #claims: Claim[] = []
  #bytes = 0
  /** The last block whose timestamps came too late. */
  #late: PendingBlock | undefined
  #isAsking = false

  constructor(parts: LeaderWritesParts) {
    this.#parts = parts
  }

  get isEmpty(): boolean {
    return this.#gathering.length === 0 && this.#claims.length === 0
  }

  /** Of blocks that wait. */
  get bytes(): number {
    return this.#bytes
  }

  add(block: PendingBlock): void {
    this.#gathering.push(block)
    this.#bytes += block.block.length
    this.#ask()
  }

  /**
   * Takes a block that came with its own timestamps, from `first` on, and proposes it at once. The
   * block joins the waiting ones instead if its timestamps are too old for `TimestampOrder`, if
   * writes are held back, or if another such block is waiting.
   */
  addWithTimestamps(block: PendingBlock, first: Version): void {
    const { order, core, host } = this.#parts
    if (this.#late === undefined && !host.isHoldingWrites && order.admitsOlder(first, core.term)) {
      this.propose(first, block.count, [block])
      return
    }
    this.#late = block
    this.add(block)
  }

  claim(): TimestampClaim | undefined {
    this.#isAsking = false
    const { role, term } = this.#parts.core
    if (role !== 'leader' || this.#gathering.length === 0) return undefined
    const claim = new Claim(this, this.#gathering, term)
    this.#gathering = []
    this.#claims.push(claim)
    return claim
  }

  /** The claim's timestamps have come. */
  onGranted(claim: Claim, first: Version): void {
    if (!this.#tryDrop(claim)) return
    const { order, core } = this.#parts
    if (order.admits(first, claim.term, core.term)) {
      for (const { block } of claim.blocks) this.#bytes -= block.length
      this.#proposeFrom(first, claim.blocks)
    } else {
      this.#gatherAgain(claim)
      this.#ask()
    }
  }

  /** The claim's request brings nothing; the waiter is asked again by whoever sends it anew. */
  onReleased(claim: Claim): void {
    if (this.#tryDrop(claim)) this.#gatherAgain(claim)
  }

  /** Proposes one entry with a timestamp that the caller vouches for. */
  propose(first: Version, count: number, blocks: readonly PendingBlock[]): void {
    const { core, order, proposals, host, refused } = this.#parts
    const bytes = joinBlocks(
      ENTRY_HEADER_BYTES,
      first,
      blocks.map((waiting) => waiting.block),
      host.aged.note(first),
    )
    const result = core.propose(bytes)
    if (result.kind === 'proposed') {
      order.onProposed(first, first + count - 1, result.term)
      proposals.add(result.index, result.term, blocks)
      this.#parts.wake()
      return
    }
    const refusal = refused(result.reason === 'overloaded' ? 'overloaded' : 'not-leader')
    for (const waiting of blocks) waiting.reply(refusal)
  }

  /** What was not proposed has no effect: it is refused. */
  refuseAll(reason: RefusedReply['reason']): void {
    if (this.isEmpty) return
    const blocks = this.#claims.flatMap((claim) => claim.blocks).concat(this.#gathering)
    this.#claims = []
    this.#gathering = []
    this.#late = undefined
    this.#bytes = 0
    const refusal = this.#parts.refused(reason)
    for (const waiting of blocks) waiting.reply(refusal)
  }

  /** False: it is none of ours any more. There are one or two at a time. */
  #tryDrop(claim: Claim): boolean {
    const at = this.#claims.indexOf(claim)
    if (at >= 0) this.#claims.splice(at, 1)
    return at >= 0
  }

  #gatherAgain(claim: Claim): void {
    this.#gathering = claim.blocks.concat(this.#gathering)
  }

  #ask(): void {
    if (this.#isAsking || this.#gathering.length === 0) return
    this.#isAsking = this.#parts.host.askTimestampsForWrites(this)
    if (!this.#isAsking) this.refuseAll('no-timestamps')
  }

  #proposeFrom(timestamp: Version, blocks: readonly PendingBlock[]): void {
    if (this.#late !== undefined && blocks.includes(this.#late)) this.#late = undefined
    const { entryBytesMax } = this.#parts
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

/** The writes that share a request for timestamps, and the term in which it left. */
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
