import type { EngineWriteQueue } from './engine/engine-write-queue.js'
import { readFailure } from './engine/read-failure.js'

/** The running reads and compactions. The engine must not close before they end. */
export class InFlightReadTracker {
  readonly #writer: EngineWriteQueue
  readonly #stats: { slowReads: number }
  readonly #running = new Set<Promise<unknown>>()

  constructor(writer: EngineWriteQueue, stats: { slowReads: number }) {
    this.#writer = writer
    this.#stats = stats
  }

  /** Makes the store's `close` wait for the read, and classifies its errors. */
  async track<T>(read: Promise<T>): Promise<T> {
    this.#running.add(read)
    try {
      return await read
    } catch (error) {
      throw this.#writer.refusal() ?? readFailure(error)
    } finally {
      this.#running.delete(read)
    }
  }

  /** Tracks and counts a point read that a slow engine did not answer at once. */
  trackSlow<T>(read: Promise<T>): Promise<T> {
    this.#stats.slowReads++
    return this.track(read)
  }

  /** Waits for the reads that are running now. Never rejects. */
  settled(): Promise<unknown> {
    return Promise.allSettled(this.#running)
  }
}
