import type { MemoryBudget, MemoryPool, MemoryReservation } from '@cordillera/base'

/** Scans may take this part of the budget. The rest stays for the calls that they answer. */
const SCANS_FRACTION = 1 / 2
/**
 * The queue counts as backed up after this wait. A refused caller then has most of HTTP's default
 * timeout of 5 s left.
 */
const BACKLOG_MS = 1_000
/** The most memory that the answers from the row cache may take in one turn. */
const HIT_BYTES_MAX = 16 << 20

interface WaitingScan {
  readonly bytes: number
  readonly sinceMs: number
  start(memory: MemoryReservation): void
}

/**
 * Starts scans in order of arrival, as the node's budget has room for them.
 *
 * One scan may always run, even if it cannot be counted. Its caller already holds memory for the
 * answer, so callers could otherwise use up the budget and wait for their scans for ever.
 */
export class ScanQueue {
  readonly #pool: MemoryPool
  readonly #waiting = new Set<WaitingScan>()
  #running = 0
  readonly #hitBytesMax: number
  /** The memory of recent answers from the row cache, including all of this turn. */
  #hitBytes = 0

  constructor(budget: MemoryBudget) {
    this.#pool = budget.pool('scans', SCANS_FRACTION)
    this.#hitBytesMax = Math.min(HIT_BYTES_MAX, this.#pool.callBytesMax)
  }

  /**
   * A scan of the row cache has no iterators, so it need not queue. But callers count an answer only
   * once they have it. So after too many in one turn, further scans queue for the engine.
   */
  get allowsHit(): boolean {
    return this.#hitBytes < this.#hitBytesMax
  }

  onHit(bytes: number): void {
    // The count starts again only once it matters, so that most turns need no callback.
    const resetAt = this.#hitBytesMax / 8
    if (this.#hitBytes < resetAt && this.#hitBytes + bytes >= resetAt) {
      this.#pool.node.clock.defer(() => {
        this.#hitBytes = 0
      })
    }
    this.#hitBytes += bytes
  }

  get hasBacklog(): boolean {
    // Other pools may have released memory since the last scan ended.
    this.#startWaiting()
    const [oldest] = this.#waiting
    return oldest !== undefined && this.#pool.node.clock.now() - oldest.sinceMs >= BACKLOG_MS
  }

  /** Returns a promise only if the scan must wait. Pass the result to {@link release}. */
  take(bytes: number): MemoryReservation | Promise<MemoryReservation> {
    const memory = this.#waiting.size === 0 ? this.#tryStart(bytes) : undefined
    if (memory !== undefined) return memory
    this.#pool.stats.delayed++
    return new Promise((start) => this.#waiting.add({ bytes, sinceMs: this.#pool.node.clock.now(), start }))
  }

  release(memory: MemoryReservation): void {
    this.#running--
    memory.close()
    this.#startWaiting()
  }

  #startWaiting(): void {
    for (const next of this.#waiting) {
      const memory = this.#tryStart(next.bytes)
      if (memory === undefined) return
      this.#waiting.delete(next)
      next.start(memory)
    }
  }

  #tryStart(bytes: number): MemoryReservation | undefined {
    const memory = this.#pool.open(undefined)
    if (!memory.tryHold(Math.min(bytes, this.#pool.callBytesMax)) && this.#running > 0) return undefined
    this.#running++
    return memory
  }
}
