import { type Clock, CordilleraError, NONE, type Timer } from '@cordillera/base'

interface PendingAsk {
  readonly resolve: (body: Uint8Array) => void
  readonly reject: (error: Error) => void
  timer: Timer | undefined
}

/**
 * A connection's outstanding typed calls. Each is answered, times out, or fails with the link. The
 * timeout is for the peer's handler, so a call does not time out while it waits for a slow link.
 */
export class PendingAsks {
  readonly #clock: Clock
  /** A client could withhold its echoes or its answer, and so keep a call waiting for ever. */
  readonly #isTrusted: boolean
  readonly #asks = new Map<number, PendingAsk>()
  #lastId = NONE

  constructor(clock: Clock, isTrusted: boolean) {
    this.#isTrusted = isTrusted
    this.#clock = clock
  }

  get size(): number {
    return this.#asks.size
  }

  add(timeoutMs: number, send: (id: number) => void, isUnsent: () => boolean): Promise<Uint8Array> {
    const id = ++this.#lastId
    return new Promise((resolve, reject) => {
      const ask: PendingAsk = { resolve, reject, timer: undefined }
      const startTimer = (): void => {
        const wasUnsent = this.#isTrusted && isUnsent()
        ask.timer = this.#clock.after(timeoutMs, () => {
          if (wasUnsent) startTimer()
          else this.fail(id, outcomeUnknown(`no answer within ${timeoutMs} ms`))
        })
      }
      this.#asks.set(id, ask)
      send(id)
      startTimer()
    })
  }

  /** The answer is on its way, so it will arrive unless the link fails. */
  stopTimer(id: number): void {
    if (this.#isTrusted) this.#asks.get(id)?.timer?.cancel()
  }

  answer(id: number, body: Uint8Array): void {
    this.#take(id)?.resolve(body)
  }

  fail(id: number, error: Error): void {
    this.#take(id)?.reject(error)
  }

  failAll(): void {
    for (const id of [...this.#asks.keys()])
      this.fail(id, outcomeUnknown('the connection was lost before the reply arrived'))
  }

  #take(id: number): PendingAsk | undefined {
    const ask = this.#asks.get(id)
    if (ask === undefined) return undefined
    this.#asks.delete(id)
    ask.timer?.cancel()
    return ask
  }
}

function outcomeUnknown(detail: string): CordilleraError {
  return new CordilleraError('OUTCOME_UNKNOWN', { detail })
}
