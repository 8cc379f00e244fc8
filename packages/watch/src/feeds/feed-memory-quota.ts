import {
  CordilleraError,
  isWithinQuota,
  type MemoryBudget,
  type MemoryPool,
  type MemoryReservation,
} from '@cordillera/base'
import type { PageRequest, WatchedSpans } from '../messages/change-page.js'
import { CALLER_EXPIRY_MS } from '../messages/watch-rpcs.js'

/** An estimate of the objects of an idle feed, besides its spans. */
const FEED_BYTES = 4 * 1024
/**
 * The most feeds on a node, however large its budget is. Every notification goes through all of
 * them.
 */
const FEEDS_MAX = 65_536
/** The part of the budget that feeds may hold. They keep it for long, and calls need the rest. */
const POOL_FRACTION = 1 / 2
/** The largest feed takes about this part of the smallest real pool. Simulated pools are smaller. */
const CHARGED_FRACTION_MAX = 1 / 128

interface Charge {
  readonly user: PageRequest['user']
  readonly memory: MemoryReservation
  readAtMs: number
}

/**
 * Holds memory for each feed until it closes, which is well after its last read. The user who
 * started a feed pays for it. Once that user has stopped reading, the next reader does.
 */
export class FeedMemoryQuota {
  readonly #pool: MemoryPool
  /** By the name of the feed. */
  readonly #charges = new Map<string, Charge>()

  constructor(budget: MemoryBudget) {
    this.#pool = budget.pool('watch-feeds', Math.min(POOL_FRACTION, (FEEDS_MAX * FEED_BYTES) / budget.bytesMax))
  }

  /**
   * Must succeed before each read of a feed. Returns false while other pools use up the budget.
   * Throws OVERLOADED if the user has too many feeds.
   */
  tryHold(name: string, { user, spans }: PageRequest): boolean {
    const pool = this.#pool
    const nowMs = pool.node.clock.now()
    const known = this.#charges.get(name)
    if (known !== undefined) {
      if (known.user === user) known.readAtMs = nowMs
      if (nowMs - known.readAtMs < CALLER_EXPIRY_MS) return true
    }
    const bytes = Math.min(bytesOf(spans), Math.ceil(pool.bytesMax * CHARGED_FRACTION_MAX))
    if (!isWithinQuota((pool.users.get(user)?.bytes ?? 0) + bytes, pool.bytesMax - pool.bytes - bytes)) {
      pool.stats.refused++
      const detail = 'this node has no memory left for more watches; close some, or watch a common prefix'
      throw new CordilleraError('OVERLOADED', { detail })
    }
    const memory = pool.open(user)
    if (!memory.tryHold(bytes)) {
      pool.stats.delayed++
      return false
    }
    known?.memory.close()
    this.#charges.set(name, { user, memory, readAtMs: nowMs })
    return true
  }

  release(name: string): void {
    this.#charges.get(name)?.memory.close()
    this.#charges.delete(name)
  }
}

/** The feed's name, its frontier and its queries each have a copy of the bounds. */
function bytesOf(spans: WatchedSpans['spans']): number {
  return spans.reduce((sum, { start, end }) => sum + 256 + 4 * (start.length + end.length), FEED_BYTES)
}
