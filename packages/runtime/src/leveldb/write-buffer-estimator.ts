import { readdir } from 'node:fs/promises'
import type { Span } from '@cordillera/ranges'
import { SpanSizeSample } from '@cordillera/storage'

/**
 * Estimates the contents of LevelDB's write buffers, which its own sizes leave out. Each buffer has
 * a log file, which LevelDB deletes when the buffer has become a table.
 */
export class WriteBufferEstimator {
  readonly #directory: string
  /** By the number of the log file. */
  readonly #samples = new Map<number, SpanSizeSample>()

  constructor(directory: string) {
    this.#directory = directory
  }

  /** The number of the log that takes new writes. */
  get logNumber(): number {
    return Math.max(...this.#samples.keys())
  }

  async onWritten(batch: SpanSizeSample): Promise<void> {
    await this.refresh()
    this.#samples.get(this.logNumber)?.addAll(batch)
  }

  async bytesIn(span: Span): Promise<number> {
    await this.#refreshIfDraining()
    return [...this.#samples.values()].reduce((sum, sample) => sum + sample.bytesIn(span), 0)
  }

  /** The number of the oldest buffer's log. It rises whenever a buffer has become a table. */
  async oldestLogNumber(): Promise<number> {
    await this.#refreshIfDraining()
    return this.#samples.size === 0 ? 0 : Math.min(...this.#samples.keys())
  }

  /** The newest buffer stays until the next write or manual compaction. */
  async #refreshIfDraining(): Promise<void> {
    if (this.#samples.size > 1) await this.refresh()
  }

  /** Never fails, because an estimate is not worth a failed write. */
  async refresh(): Promise<void> {
    const names = await readdir(this.#directory).catch(() => [])
    const logs = names.filter((name) => /^\d+\.log$/.test(name)).map((name) => Number.parseInt(name, 10))
    if (logs.length === 0) return
    for (const log of this.#samples.keys()) if (log < Math.min(...logs)) this.#samples.delete(log)
    for (const log of logs) if (!this.#samples.has(log)) this.#samples.set(log, new SpanSizeSample())
  }
}
