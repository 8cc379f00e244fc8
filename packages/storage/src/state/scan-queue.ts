import type { MemoryBudget, MemoryPool, MemoryReservation } from '@cordillera/base'

/** Scans may take this part of the budget. The rest stays for the calls that they answer. */
const SCANS_FRACTION = 1 / 2
/**
 * The queue counts as backed up after this wait. A refused caller then has most of HTTP's default
 * timeout of 5 s left.
 */
const BACKLOG_MS = 1_000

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

  constructor(budget: MemoryBudget) {
    this.#pool = budget.pool('scans', SCANS_FRACTION)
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
