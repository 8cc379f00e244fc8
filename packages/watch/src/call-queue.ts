import { type Clock, Deferred } from '@cordillera/base'

interface QueueLimits {
  readonly callsMax: number
  readonly requestsPerCallMax: number
}

/** Combines the requests of one turn into one call. A request never joins a call that has begun. */
export class CallQueue<Request, Reply> {
  readonly #clock: Clock
  readonly #limits: QueueLimits
  readonly #call: (requests: Request[]) => Promise<readonly Reply[] | undefined>
  /** The calls that have not begun, oldest first. Only the last one takes more requests. */
  readonly #queued: { requests: Request[]; replies: Deferred<readonly Reply[] | undefined> }[] = []
  /** The calls in flight. Invariant: `0 <= #calls <= callsMax`. */
  #calls = 0

  constructor(clock: Clock, limits: QueueLimits, call: (requests: Request[]) => Promise<readonly Reply[] | undefined>) {
    this.#clock = clock
    this.#limits = limits
    this.#call = call
  }

  /** Resolves to undefined if the call does. */
  async ask(request: Request): Promise<Reply | undefined> {
    let batch = this.#queued.at(-1)
    if (batch === undefined || batch.requests.length >= this.#limits.requestsPerCallMax) {
      batch = { requests: [], replies: new Deferred() }
      this.#queued.push(batch)
      this.#clock.defer(() => this.#trySend())
    }
    const index = batch.requests.push(request) - 1
    return (await batch.replies.promise)?.[index]
  }

  #trySend(): void {
    const batch = this.#calls < this.#limits.callsMax ? this.#queued.shift() : undefined
    if (batch === undefined) return
    this.#calls++
    void this.#call(batch.requests)
      .then(batch.replies.resolve, batch.replies.reject)
      .then(() => {
        this.#calls--
        if (this.#queued.length > 0) this.#clock.defer(() => this.#trySend())
      })
  }
}
