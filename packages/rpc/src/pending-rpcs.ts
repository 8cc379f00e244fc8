import { type Clock, CordilleraError, NONE, type Timer } from '@cordillera/base'

interface PendingRpc {
  readonly resolve: (body: Uint8Array) => void
  readonly reject: (error: Error) => void
  timer: Timer | undefined
}

/**
 * A connection's outstanding RPCs. Each is answered, times out, or fails with the link. The
 * timeout is for the peer's handler, so a call does not time out while it waits for a slow link.
 */
export class PendingRpcs {
  readonly #clock: Clock
  /** A client could withhold its echoes or its answer, and so keep a call waiting for ever. */
  readonly #isTrusted: boolean
  readonly #rpcs = new Map<number, PendingRpc>()
  #lastId = NONE

  constructor(clock: Clock, isTrusted: boolean) {
    this.#isTrusted = isTrusted
    this.#clock = clock
  }

  get size(): number {
    return this.#rpcs.size
  }

  add(timeoutMs: number, send: (id: number) => void, isUnsent: () => boolean): Promise<Uint8Array> {
    const id = ++this.#lastId
    return new Promise((resolve, reject) => {
      const rpc: PendingRpc = { resolve, reject, timer: undefined }
      const startTimer = (): void => {
        const wasUnsent = this.#isTrusted && isUnsent()
        rpc.timer = this.#clock.after(timeoutMs, () => {
          if (wasUnsent) startTimer()
          else this.fail(id, outcomeUnknown(`no answer within ${timeoutMs} ms`))
        })
      }
      this.#rpcs.set(id, rpc)
      send(id)
      startTimer()
    })
  }

  /** The answer is on its way, so it will arrive unless the link fails. */
  stopTimer(id: number): void {
    if (this.#isTrusted) this.#rpcs.get(id)?.timer?.cancel()
  }

  answer(id: number, body: Uint8Array): void {
    this.#take(id)?.resolve(body)
  }

  fail(id: number, error: Error): void {
    this.#take(id)?.reject(error)
  }

  failAll(): void {
    for (const id of [...this.#rpcs.keys()])
      this.fail(id, outcomeUnknown('the connection was lost before the reply arrived'))
  }

  #take(id: number): PendingRpc | undefined {
    const rpc = this.#rpcs.get(id)
    if (rpc === undefined) return undefined
    this.#rpcs.delete(id)
    rpc.timer?.cancel()
    return rpc
  }
}

function outcomeUnknown(detail: string): CordilleraError {
  return new CordilleraError('OUTCOME_UNKNOWN', { detail })
}
