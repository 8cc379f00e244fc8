import { hasCode, type Key } from '@cordillera/base'
import type { Put } from './parse-record.js'

/** With these limits, a batch is written in one part, and suits the smallest node. */
const BATCH_ENTRIES_MAX = 1_000
const BATCH_CHARS_MAX = 1_000_000
/** Lets the node parse some batches while others wait for the disk or for peers. */
const IN_FLIGHT_MAX = 4

export interface NumberedPut extends Put {
  /** The number of its line, or of its object if the input is not JSON Lines. */
  readonly number: number
}

interface SentBatch {
  readonly keys: ReadonlySet<Key>
  readonly isOversized: boolean
  /** Never rejects. */
  readonly ended: Promise<void>
}

/**
 * Cuts puts into batches, and keeps a few of them in flight. A batch waits for earlier ones that
 * share a key with it, so the last put of each key wins. No batch starts after one has failed.
 */
export class ImportBatchQueue {
  /** The earliest batch that has failed. After {@link finish}, all puts before it are written. */
  failure: { readonly cause: unknown; readonly first: number; readonly last: number } | undefined
  readonly #send: (puts: readonly NumberedPut[]) => Promise<void>
  readonly #sent: SentBatch[] = []
  #puts: NumberedPut[] = []
  #chars = 0

  constructor(send: (puts: readonly NumberedPut[]) => Promise<void>) {
    this.#send = send
  }

  /** If this is false, call {@link flush} before adding the put. */
  hasRoomFor({ json }: Put): boolean {
    return this.#puts.length < BATCH_ENTRIES_MAX && this.#chars + json.length <= BATCH_CHARS_MAX
  }

  add(put: NumberedPut): void {
    this.#puts.push(put)
    this.#chars += put.json.length
  }

  /** Resolves when the collected puts are on their way. */
  async flush(): Promise<void> {
    const puts = this.#puts
    // A batch with one large value is the last in flight, which bounds the memory.
    const isOversized = this.#chars > BATCH_CHARS_MAX
    this.#puts = []
    this.#chars = 0
    const mustEndFirst = (sent: SentBatch) => sent.isOversized || puts.some(({ key }) => sent.keys.has(key))
    while (this.#sent.length >= IN_FLIGHT_MAX || this.#sent.some(mustEndFirst)) await this.#sent.shift()!.ended
    if (puts.length === 0 || this.failure !== undefined) return
    this.#sent.push({ keys: new Set(puts.map(({ key }) => key)), isOversized, ended: this.#write(puts) })
  }

  async finish(): Promise<void> {
    await this.flush()
    for (const { ended } of this.#sent) await ended
  }

  async #write(puts: readonly NumberedPut[]): Promise<void> {
    const first = puts[0]!.number
    if (this.#hasFailedBefore(first)) return
    try {
      await this.#send(puts)
    } catch (cause) {
      if (hasCode(cause, 'PERMISSION_DENIED') && puts.length > 1) {
        // Halving finds the first put that the user's grants do not cover.
        await this.#write(puts.slice(0, puts.length >> 1))
        await this.#write(puts.slice(puts.length >> 1))
      } else if (!this.#hasFailedBefore(first)) this.failure = { cause, first, last: puts.at(-1)!.number }
    }
  }

  #hasFailedBefore(number: number): boolean {
    return this.failure !== undefined && this.failure.first < number
  }
}
