import { Semaphore, type Version } from '@cordillera/base'
import type { WatchResponse } from '../messages.js'
import { METHODS } from '../wire/methods.js'

/** The server's side of a `Watch` call. Its methods must not throw. */
export interface WatchSink {
  /** Always takes the message. After false, the server calls `WatchStream.onDrain` once it has room. */
  send(response: WatchResponse): boolean
  /** Ends the call. The stream is already closed. */
  fail(error: unknown): void
}

/** The watches of a stream that may prepare a message at the same time. */
const TURNS = 8

/** Shares one sink among the watches of a stream. */
export class WatchResponseSender {
  readonly #turns = new Semaphore(TURNS)
  readonly #waiting: (() => void)[] = []
  /** Undefined once closed. */
  #sink: WatchSink | undefined
  #isFull = false

  constructor(sink: WatchSink) {
    this.#sink = sink
  }

  get isClosed(): boolean {
    return this.#sink === undefined
  }

  /** True if a turn would begin at once. */
  get isReady(): boolean {
    return !this.#isFull && this.#turns.isFree
  }

  /** Runs `task` after those that came earlier, once the sink has room or is closed. */
  inTurn<Result>(task: () => Promise<Result>): Promise<Result> {
    return this.#turns.run(async () => {
      while (this.#isFull) await new Promise<void>((resolve) => this.#waiting.push(resolve))
      return task()
    })
  }

  /** Without `fields`, the message reports progress. */
  send(watchId: bigint, revision: Version, fields?: Partial<WatchResponse>): void {
    const hasRoom = this.#sink?.send({ ...METHODS.watch.response.empty, header: { revision }, watchId, ...fields })
    if (!hasRoom && !this.isClosed) this.#isFull = true
  }

  onDrain(): void {
    this.#isFull = false
    for (const resume of this.#waiting.splice(0)) resume()
  }

  close(): void {
    this.#sink = undefined
    this.onDrain()
  }
}
